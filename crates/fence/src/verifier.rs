//! Verifies sequencers and signed floors without calling the cluster (docs/internals/spec.md, section 7). Both are JWTs. A sequencer
//! names the lock, slot, mode and token of a grant. A floor is the lowest token that can still be valid.
//!
//! A valid signature proves that the cluster granted this token. It doesn't prove that the token is the newest one. For that,
//! the [`Fence`](crate::fence::Fence) compares it with the high-water mark, in one step with the write. Clocks aren't used.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::{fmt, mem};

use ed25519_dalek::{Signature, VerifyingKey};
use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{AcquisitionId, ClientName, ClusterId, LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::sequencer::{ALGORITHM, FLOOR_TYPE, SEQUENCER_TYPE, Sequencer, SequencerHeader, issuer};
use palisade_core::sequencer_text::{self, Compact};
use palisade_core::signed_floor::FloorStatement;
use palisade_core::token::Token;
use sha2::{Digest, Sha256};

use crate::error::FenceError;
use crate::keys::KeySet;

/// Maximum number of verified sequencers in the cache. A holder sends the same sequencer with every write, so the cache saves
/// most signature checks.
pub const CACHE_MAX: usize = 8_192;

/// Verifies the sequencers of one cluster. Threads can share it.
#[derive(Debug)]
pub struct Verifier {
    issuer: String,
    keys: RwLock<Arc<KeySet>>,
    cache: Mutex<Cache>,
}

impl Verifier {
    /// Creates a verifier that accepts only sequencers of `cluster`.
    pub fn new(cluster: ClusterId, keys: KeySet) -> Self {
        Self { issuer: issuer(cluster), keys: RwLock::new(Arc::new(keys)), cache: Mutex::default() }
    }

    /// Replaces all keys. Sequencers that were signed with a removed key are rejected from now on.
    pub fn replace_keys(&self, keys: KeySet) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
    }

    /// Returns the current keys.
    pub fn keys(&self) -> Arc<KeySet> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Verifies a sequencer that was sent with a request.
    ///
    /// The [`Fence`](crate::fence::Fence) checks lock, slot, mode and token when you pass the result to it.
    pub fn verify(&self, text: &str) -> Result<VerifiedSequencer, FenceError> {
        let keys = self.keys();
        let digest = Sha256::digest(text).into();
        if let Some(verified) = self.cache().find(&digest, &keys) {
            return Ok(VerifiedSequencer::new(verified));
        }
        let (compact, key) = verify_signature(text, &keys, SEQUENCER_TYPE)?;
        let claims = compact.sequencer_claims().map_err(malformed)?;
        self.expect_issuer(&claims.iss)?;
        let sequencer = claims.try_into().map_err(malformed)?;
        let verified = Arc::new(CachedSequencer {
            issuer: self.issuer.clone(),
            text: text.to_owned(),
            signer: Some((compact.header.kid, key)),
            sequencer,
        });
        self.cache().insert(digest, Arc::clone(&verified));
        Ok(VerifiedSequencer::new(verified))
    }

    /// Verifies a token floor that the cluster signed. A resource can raise its high-water mark to this floor, and so reject
    /// earlier holders before the next holder has written (docs/internals/spec.md, section 8).
    ///
    /// # Errors
    ///
    /// Returns [`FenceError::WrongPurpose`] for a sequencer, and for any other text that the cluster signed.
    pub fn floor(&self, text: &str) -> Result<SignedFloor, FenceError> {
        let keys = self.keys();
        let (compact, _) = verify_signature(text, &keys, FLOOR_TYPE)?;
        let claims = compact.floor_claims().map_err(malformed)?;
        self.expect_issuer(&claims.iss)?;
        Ok(SignedFloor { statement: claims.try_into().map_err(malformed)? })
    }

    fn expect_issuer(&self, presented: &str) -> Result<(), FenceError> {
        if presented == self.issuer {
            return Ok(());
        }
        let presented = presented.to_owned();
        Err(FenceError::WrongCluster { presented, expected: self.issuer.clone() })
    }

    /// Returns the number of cached sequencers.
    #[cfg(test)]
    pub(crate) fn cached_count(&self) -> usize {
        let cache = self.cache();
        cache.new.len() + cache.old.len()
    }

    fn cache(&self) -> std::sync::MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Parses a JWT, verifies its signature, and checks that its type is `purpose`. Also returns the key that signed it.
fn verify_signature<'a>(
    text: &'a str,
    keys: &KeySet,
    purpose: &'static str,
) -> Result<(Compact<'a>, VerifyingKey), FenceError> {
    let compact = sequencer_text::parse(text).map_err(malformed)?;
    let unknown = || FenceError::UnknownKey { kid: compact.header.kid.clone() };
    let key = *keys.get(&compact.header.kid).ok_or_else(unknown)?;
    // `verify_strict` rejects weak keys and accepts only one encoding of a signature (docs/internals/spec.md, section 7).
    key.verify_strict(compact.signing_input.as_bytes(), &Signature::from_bytes(&compact.signature))
        .map_err(|_| FenceError::Forged)?;
    // The signature is valid, so the cluster has signed this text, but maybe for another purpose.
    if compact.header.alg != ALGORITHM || compact.header.typ != purpose {
        let SequencerHeader { typ, alg, .. } = compact.header;
        return Err(FenceError::WrongPurpose { expected: purpose, typ, alg });
    }
    Ok((compact, key))
}

fn malformed(error: impl ToString) -> FenceError {
    FenceError::Malformed(error.to_string())
}

/// A token floor with a verified signature. Only a [`Verifier`] can create it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedFloor {
    statement: FloorStatement,
}

impl SignedFloor {
    /// Returns the signed JWT claims.
    pub fn statement(&self) -> &FloorStatement {
        &self.statement
    }
}

struct CachedSequencer {
    issuer: String,
    text: String,
    /// The key that signed the sequencer, and its ID. `None` if the cluster verified the signature.
    signer: Option<(String, VerifyingKey)>,
    sequencer: Sequencer,
}

/// Omits the text, which is a bearer credential.
impl fmt::Debug for CachedSequencer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sequencer.fmt(f)
    }
}

/// The sequencers that were verified recently, by their SHA-256 digest.
///
/// This approximates an LRU cache with two maps. Sequencers are inserted into `new`, and move there from `old` when they are
/// used. When `new` is full, `old` is dropped and `new` takes its place. Only valid sequencers are cached, so forged ones can't
/// displace them.
#[derive(Debug, Default)]
struct Cache {
    new: BTreeMap<[u8; 32], Arc<CachedSequencer>>,
    old: BTreeMap<[u8; 32], Arc<CachedSequencer>>,
}

impl Cache {
    /// Returns `None` if the sequencer isn't cached, or if its key has been removed since.
    fn find(&mut self, digest: &[u8; 32], keys: &KeySet) -> Option<Arc<CachedSequencer>> {
        // Compare the keys as well, because a new key can have the ID of a removed one.
        let is_valid = |cached: &Arc<CachedSequencer>| {
            cached.signer.as_ref().is_some_and(|(kid, key)| keys.get(kid) == Some(key))
        };
        if let Some(cached) = self.new.get(digest) {
            return is_valid(cached).then(|| Arc::clone(cached));
        }
        let cached = self.old.remove(digest).filter(is_valid)?;
        self.insert(*digest, Arc::clone(&cached));
        Some(cached)
    }

    fn insert(&mut self, digest: [u8; 32], verified: Arc<CachedSequencer>) {
        if self.new.len() >= CACHE_MAX / 2 {
            self.old = mem::take(&mut self.new);
        }
        self.new.insert(digest, verified);
    }
}

/// A sequencer with a verified signature. If a fence rejects it, all its clones count as rejected.
#[derive(Clone, Debug)]
pub struct VerifiedSequencer {
    verified: Arc<CachedSequencer>,
    /// After a fence has rejected this sequencer, the lowest token that the fence still accepted. 0 until then.
    lowest_accepted: Arc<AtomicU64>,
}

impl VerifiedSequencer {
    fn new(verified: Arc<CachedSequencer>) -> Self {
        Self { verified, lowest_accepted: Arc::default() }
    }

    /// Wraps a sequencer that the cluster has verified by RPC.
    #[cfg(feature = "tower")]
    pub(crate) fn confirmed(text: String, sequencer: Sequencer) -> Self {
        Self::new(Arc::new(CachedSequencer {
            issuer: issuer(sequencer.cluster),
            text,
            signer: None,
            sequencer,
        }))
    }

    /// Returns the signed JWT claims.
    pub fn statement(&self) -> &Sequencer {
        &self.verified.sequencer
    }
}

impl HeldLock for VerifiedSequencer {
    fn issuer(&self) -> Option<&str> {
        Some(&self.verified.issuer)
    }

    fn lock(&self) -> &LockName {
        &self.verified.sequencer.lock
    }

    fn slot(&self) -> Slot {
        self.verified.sequencer.slot
    }

    fn mode(&self) -> Mode {
        self.verified.sequencer.mode
    }

    fn token(&self) -> Token {
        self.verified.sequencer.token
    }

    fn sequencer(&self) -> Option<&str> {
        Some(&self.verified.text)
    }

    fn client(&self) -> Option<&ClientName> {
        Some(&self.verified.sequencer.client)
    }

    fn acquisition(&self) -> Option<AcquisitionId> {
        Some(self.verified.sequencer.acquisition)
    }

    fn check(&self) -> Result<(), NotHolding> {
        match Token::new(self.lowest_accepted.load(Ordering::Acquire)) {
            None => Ok(()),
            Some(lowest_accepted) => {
                Err(NotHolding::Rejected { lock: self.lock().clone(), token: self.token(), lowest_accepted })
            }
        }
    }

    fn rejected(&self, lowest_accepted: Token) {
        self.lowest_accepted.fetch_max(lowest_accepted.get(), Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests;
