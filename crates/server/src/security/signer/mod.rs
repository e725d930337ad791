//! Signs sequencers and token floors as JWTs, so that a resource can verify them offline (`docs/internals/spec.md`, sections 7, 8 and 13).
//!
//! All nodes derive the same signing key from the cluster key. The key is never in the log or in a snapshot.

mod key;
mod later;
mod queue;
mod verifier;

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use palisade_core::ids::{AcquisitionId, KeyId};
use palisade_core::reply::{Grant, GrantedPart};
use palisade_core::sequencer::{
    ALGORITHM, FLOOR_TYPE, SEQUENCER_TYPE, Sequencer, SequencerClaims, SequencerHeader,
};
use palisade_core::sequencer_text::{self, EncodedHeader};
use palisade_core::signed_floor::{FloorClaims, FloorStatement};
use palisade_core::table::LockTable;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use self::key::SigningKey;
pub(crate) use self::later::{Signed, SigningThreads, Unsigned};
pub(crate) use self::queue::{Verification, VerificationQueue};
pub(crate) use self::verifier::{KeySet, RetiredKey, SequencerError, SequencerVerifier, Verified};

/// One Ed25519 signing key.
#[derive(Clone)]
pub(crate) struct Signer {
    key: Arc<SigningKey>,
    public: [u8; 32],
    /// The thumbprint of the public key (RFC 7638). It is the `kid` in the header of each JWT.
    id: KeyId,
    /// The header of all sequencers.
    header: EncodedHeader,
}

impl Signer {
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        Self::with_key(SigningKey::new(secret))
    }

    fn with_key(key: SigningKey) -> Self {
        let public = key.public();
        let digest = Sha256::digest(sequencer_text::thumbprint_input(&public));
        let id = KeyId::new(&URL_SAFE_NO_PAD.encode(digest)).expect("43 base64 characters are a valid ID");
        let header = EncodedHeader::new(&header(SEQUENCER_TYPE, &id));
        Self { key: Arc::new(key), public, id, header }
    }

    /// Returns whether this key makes exactly this signature. Ed25519 is deterministic, and signing takes a quarter of the time
    /// of verifying. A different signature can still be valid.
    fn reproduces(&self, input: &str, signature: &[u8; 64]) -> bool {
        // This is a valid signature over the caller's text, so neither it nor the position of a difference may get out.
        let own = Zeroizing::new(self.key.sign(input.as_bytes()));
        own.ct_eq(signature).into()
    }

    /// Returns a signed sequencer, as a compact JWS.
    pub(crate) fn sign(&self, sequencer: &Sequencer) -> String {
        self.append_signature(&self.header.unsigned(&SequencerClaims::from(sequencer)))
    }

    /// Returns a signed floor, as a compact JWS.
    pub(crate) fn sign_floor(&self, floor: &FloorStatement) -> String {
        let header = header(FLOOR_TYPE, &self.id);
        self.append_signature(&sequencer_text::unsigned_floor(&header, &FloorClaims::from(floor)))
    }

    fn append_signature(&self, input: &str) -> String {
        sequencer_text::attach(input, &self.key.sign(input.as_bytes()))
    }
}

impl PartialEq for Signer {
    fn eq(&self, other: &Self) -> bool {
        self.public == other.public
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Signer").field(&self.id).finish()
    }
}

fn header(purpose: &str, key: &KeyId) -> SequencerHeader {
    SequencerHeader { alg: ALGORITHM.to_owned(), typ: purpose.to_owned(), kid: key.as_str().to_owned() }
}

/// Returns a sequencer for each slot that an acquisition holds, in the order of its grant.
pub(crate) fn sequencers(table: &LockTable, acquisition: AcquisitionId) -> Vec<Sequencer> {
    let Some(grant) = table.grant(acquisition) else { return Vec::new() };
    grant.parts.iter().filter_map(|part| sequencer(table, &grant, part)).collect()
}

/// Returns the sequencer for one part of a grant, if that part is still held.
pub(crate) fn sequencer(table: &LockTable, grant: &Grant, part: &GrantedPart) -> Option<Sequencer> {
    let identity = table.header().identity.as_ref()?;
    let session = table.session(grant.acquisition.session)?;
    let tenure = table.lock(&part.lock)?.slots.get(&part.slot)?.tenure()?;
    let holder = tenure.holders.get(&grant.acquisition)?;
    Some(Sequencer {
        cluster: identity.cluster,
        incarnation: identity.incarnation,
        lock: part.lock.clone(),
        slot: part.slot,
        mode: part.mode,
        token: part.token,
        grant_index: grant.grant_index,
        acquisition: grant.acquisition,
        client: session.client.clone(),
        granted_at: holder.granted_at,
    })
}

/// Returns whether a hold is too new for a key that was retired at this grant index. It asks the table, because somebody who
/// still has the key can write any grant index into a sequencer.
pub(crate) fn is_granted_after(table: &LockTable, acquisition: AcquisitionId, retired_at: u64) -> bool {
    table.grant(acquisition).is_some_and(|grant| grant.grant_index > retired_at)
}

#[cfg(test)]
mod agreement_tests;
#[cfg(test)]
mod tests;
