//! Verifies the signatures of sequencers with the public keys of the cluster, and caches the results.
//!
//! A cached result counts only while its key is still in the `KeySet`. This module checks only signatures. The lock table
//! decides whether the hold is still current.

use std::collections::BTreeMap;
use std::hash::RandomState;

use ed25519_dalek::{Signature, VerifyingKey};
use hashlink::LinkedHashMap;
use palisade_core::ids::{ClusterId, KeyId};
use palisade_core::sequencer::{ALGORITHM, SEQUENCER_TYPE, Sequencer};
use palisade_core::sequencer_text;
use parking_lot::Mutex;

use super::Signer;

/// Limits the sequencer text in the cache. Long lock and client names make a sequencer up to four times larger.
const TEXT_BYTES_MAX: usize = 32 << 20;

/// The public keys that can verify sequencers. It is empty if the node has no cluster key.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct KeySet {
    cluster: Option<ClusterId>,
    keys: BTreeMap<KeyId, [u8; 32]>,
    retired: Vec<RetiredKey>,
    /// The keys whose secrets this node has.
    signers: Vec<Signer>,
}

/// The public key of a secret that a rotation has dropped. Holders from before the rotation still send sequencers of this key.
///
/// Somebody may still have the secret, so the key is valid only for these holders. A JWKS can't express that, and leaves it out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetiredKey {
    pub(crate) id: KeyId,
    pub(crate) public: [u8; 32],
    /// The last grant index that the key is valid for.
    pub(crate) retired_at: u64,
}

impl KeySet {
    pub(crate) fn new<'a>(cluster: ClusterId, signers: impl IntoIterator<Item = &'a Signer>) -> Self {
        let signers = Vec::from_iter(signers.into_iter().cloned());
        let keys = signers.iter().map(|signer| (signer.id.clone(), signer.public)).collect();
        Self { cluster: Some(cluster), keys, retired: Vec::new(), signers }
    }

    pub(crate) fn with(mut self, more: &BTreeMap<KeyId, [u8; 32]>) -> Self {
        self.keys.extend(more.iter().map(|(id, public)| (id.clone(), *public)));
        self
    }

    pub(crate) fn with_retired(self, retired: &[RetiredKey]) -> Self {
        Self { retired: retired.to_vec(), ..self }
    }

    /// Returns the keys of this set that `remaining` lacks, as retired ones.
    pub(crate) fn retire_missing(&self, remaining: &Self, retired_at: u64) -> Vec<RetiredKey> {
        let missing = self.keys.iter().filter(|(id, _)| !remaining.keys.contains_key(*id));
        missing.map(|(id, public)| RetiredKey { id: id.clone(), public: *public, retired_at }).collect()
    }

    /// Returns the last grant index that a key is valid for, if it is retired.
    pub(crate) fn retired_at(&self, id: &KeyId) -> Option<u64> {
        self.find_retired(id).map(|key| key.retired_at)
    }

    fn find_retired(&self, id: &KeyId) -> Option<&RetiredKey> {
        self.retired.iter().find(|key| key.id == *id)
    }

    fn public(&self, id: &KeyId) -> Option<[u8; 32]> {
        self.keys.get(id).copied().or_else(|| Some(self.find_retired(id)?.public))
    }

    /// Accepts exactly the signatures that `verify_strict` accepts, but is faster for those that this cluster has made.
    fn check_signature(
        &self,
        public: &[u8; 32],
        input: &str,
        signature: &[u8; 64],
    ) -> Result<(), SequencerError> {
        let signer = self.signers.iter().find(|signer| signer.public == *public);
        if signer.is_some_and(|signer| signer.reproduces(input, signature)) {
            return Ok(());
        }
        let verifying =
            VerifyingKey::from_bytes(public).map_err(|error| SequencerError::Forged(error.to_string()))?;
        // `verify_strict` also rejects weak keys, and variants of a valid signature that can be computed without the key.
        verifying
            .verify_strict(input.as_bytes(), &Signature::from_bytes(signature))
            .map_err(|_| SequencerError::Forged("its signature doesn't match its key".to_owned()))
    }

    /// Returns whether a key was retired before the grant that a sequencer names.
    fn is_too_old_for(&self, id: &KeyId, sequencer: &Sequencer) -> bool {
        self.retired_at(id).is_some_and(|last| sequencer.grant_index.max(sequencer.token.get()) > last)
    }

    /// Returns the keys as a JWKS document (RFC 7517).
    pub(crate) fn jwks(&self) -> String {
        sequencer_text::jwks(&self.keys)
    }
}

/// The reason why a text isn't a valid sequencer of this cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SequencerError {
    /// The key doesn't exist, was dropped, or hasn't reached this node yet.
    #[error("the key {0:?} doesn't exist on this node")]
    UnknownKey(String),
    /// The text is malformed, is another kind of JWT (such as a signed floor), belongs to another cluster, or has an invalid
    /// signature.
    #[error("invalid sequencer: {0}")]
    Forged(String),
}

/// A sequencer with a valid signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verified {
    pub(crate) sequencer: Sequencer,
    pub(crate) key: KeyId,
}

pub(crate) struct SequencerVerifier {
    cache: Mutex<Cache>,
}

/// Verified sequencers with the public key that signed them, keyed by their text. A cryptographic digest would save
/// memory, but computing it would be the most expensive step of a check.
///
/// A full cache drops one sequencer for each new one, so that it reuses the same memory.
#[derive(Default)]
struct Cache {
    /// The least recently used sequencer comes first.
    entries: LinkedHashMap<Box<str>, (Verified, [u8; 32]), RandomState>,
    entries_max: usize,
    text_bytes: usize,
}

impl SequencerVerifier {
    /// `max` is the maximum number of cached sequencers.
    pub(crate) fn new(max: usize) -> Self {
        Self { cache: Mutex::new(Cache { entries_max: max, ..Cache::default() }) }
    }

    /// Returns a cached sequencer if its key is still valid. This is much cheaper than [`Self::verify`].
    pub(crate) fn recall(&self, text: &str, keys: &KeySet) -> Option<Verified> {
        let (verified, public) = self.cache.lock().entries.to_back(text)?.clone();
        let is_valid = keys.public(&verified.key) == Some(public)
            && keys.cluster == Some(verified.sequencer.cluster)
            && !keys.is_too_old_for(&verified.key, &verified.sequencer);
        is_valid.then_some(verified)
    }

    /// Verifies a sequencer and caches the result. Checking a signature is slow, so requests go through `VerificationQueue`.
    pub(crate) fn verify(&self, text: &str, keys: &KeySet) -> Result<Verified, SequencerError> {
        // Another task may have verified it since the caller looked into the cache.
        if let Some(verified) = self.recall(text, keys) {
            return Ok(verified);
        }
        let (verified, public) = verify(text, keys)?;
        self.cache.lock().insert(text, (verified.clone(), public));
        Ok(verified)
    }
}

impl Cache {
    fn insert(&mut self, text: &str, found: (Verified, [u8; 32])) {
        if self.entries.insert(text.into(), found).is_none() {
            self.text_bytes += text.len();
        }
        while (self.entries.len() > self.entries_max || self.text_bytes > TEXT_BYTES_MAX)
            && let Some((oldest, _)) = self.entries.pop_front()
        {
            self.text_bytes -= oldest.len();
        }
    }
}

/// Verifies a sequencer without the cache. Also returns the public key that matches its signature.
fn verify(text: &str, keys: &KeySet) -> Result<(Verified, [u8; 32]), SequencerError> {
    let forged = |why: &dyn ToString| SequencerError::Forged(why.to_string());
    let compact = sequencer_text::parse(text).map_err(|error| forged(&error))?;
    if compact.header.alg != ALGORITHM {
        return Err(forged(&"its algorithm must be EdDSA"));
    }
    if compact.header.typ != SEQUENCER_TYPE {
        return Err(forged(&"it was signed for another purpose"));
    }
    let unknown = || SequencerError::UnknownKey(compact.header.kid.clone());
    let key = KeyId::new(&compact.header.kid).map_err(|_| unknown())?;
    let public = keys.public(&key).ok_or_else(unknown)?;
    keys.check_signature(&public, compact.signing_input, &compact.signature)?;
    let claims = compact.sequencer_claims().map_err(|error| forged(&error))?;
    let sequencer = Sequencer::try_from(claims).map_err(|error| forged(&error))?;
    if keys.cluster != Some(sequencer.cluster) {
        return Err(forged(&format!("it belongs to cluster {}", sequencer.cluster)));
    }
    if keys.is_too_old_for(&key, &sequencer) {
        return Err(unknown());
    }
    Ok((Verified { sequencer, key }, public))
}

#[cfg(test)]
mod tests {
    use super::super::tests::held_sequencer;
    use super::*;

    #[test]
    fn long_sequencers_fill_the_cache_earlier() {
        let key = KeyId::new("key").expect("the ID is valid");
        let found = (Verified { sequencer: held_sequencer(), key }, [0; 32]);
        let mut cache = Cache { entries_max: 100, ..Cache::default() };
        // Two threads can verify and insert the same sequencer.
        for letter in ["a", "b", "b", "c", "d", "e"] {
            cache.insert(&letter.repeat(TEXT_BYTES_MAX / 4), found.clone());
        }
        assert_eq!(String::from_iter(cache.entries.keys().map(|text| &text[..1])), "bcde");
    }
}
