//! Signs sequencers and token floors as JWTs, so that a resource can verify them offline (`docs/internals/spec.md`, sections 7, 8 and 13).
//!
//! All nodes derive the same signing key from the cluster key. The key is never in the log or in a snapshot.

mod verifier;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use palisade_core::ids::{AcquisitionId, KeyId};
use palisade_core::lock::SlotState;
use palisade_core::sequencer::{
    ALGORITHM, FLOOR_TYPE, SEQUENCER_TYPE, Sequencer, SequencerClaims, SequencerHeader,
};
use palisade_core::sequencer_text;
use palisade_core::signed_floor::{FloorClaims, FloorStatement};
use palisade_core::table::LockTable;
use ring::signature::{Ed25519KeyPair, KeyPair};
use sha2::{Digest, Sha256};

pub(crate) use self::verifier::{KeySet, SequencerError, SequencerVerifier, Verified};

/// One Ed25519 signing key. ring signs faster than ed25519-dalek, which verifies more strictly.
pub(crate) struct Signer {
    key: Ed25519KeyPair,
    public: [u8; 32],
    /// The thumbprint of the public key (RFC 7638). It is the `kid` in the header of each JWT.
    id: KeyId,
}

impl Signer {
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        let key = Ed25519KeyPair::from_seed_unchecked(secret).expect("any 32 bytes are a valid seed");
        let public = key.public_key().as_ref().try_into().expect("a public key has 32 bytes");
        let digest = Sha256::digest(sequencer_text::thumbprint_input(&public));
        let id = KeyId::new(&URL_SAFE_NO_PAD.encode(digest)).expect("43 base64 characters are a valid ID");
        Self { key, public, id }
    }

    fn public(&self) -> [u8; 32] {
        self.public
    }

    /// Returns a signed sequencer, as a compact JWS.
    pub(crate) fn sign(&self, sequencer: &Sequencer) -> String {
        let header = self.header(SEQUENCER_TYPE);
        self.append_signature(&sequencer_text::unsigned(&header, &SequencerClaims::from(sequencer)))
    }

    /// Returns a signed floor, as a compact JWS.
    pub(crate) fn sign_floor(&self, floor: &FloorStatement) -> String {
        let header = self.header(FLOOR_TYPE);
        self.append_signature(&sequencer_text::unsigned_floor(&header, &FloorClaims::from(floor)))
    }

    fn header(&self, purpose: &str) -> SequencerHeader {
        let kid = self.id.as_str().to_owned();
        SequencerHeader { alg: ALGORITHM.to_owned(), typ: purpose.to_owned(), kid }
    }

    fn append_signature(&self, input: &str) -> String {
        let signature = self.key.sign(input.as_bytes());
        sequencer_text::attach(input, signature.as_ref().try_into().expect("a signature has 64 bytes"))
    }
}

/// Returns a sequencer for each slot that an acquisition holds, in the order of its grant.
pub(crate) fn sequencers(table: &LockTable, acquisition: AcquisitionId) -> Vec<Sequencer> {
    let Some(identity) = &table.header().identity else { return Vec::new() };
    let Some(session) = table.session(acquisition.session) else { return Vec::new() };
    let Some(grant) = table.grant(acquisition) else { return Vec::new() };
    let parts = grant.parts.into_iter().filter_map(|part| {
        let state = table.lock(&part.lock)?.slots.get(&part.slot)?;
        let SlotState::Held(tenure) = state else { return None };
        let holder = tenure.holders.get(&acquisition)?;
        Some(Sequencer {
            cluster: identity.cluster,
            incarnation: identity.incarnation,
            lock: part.lock,
            slot: part.slot,
            mode: part.mode,
            token: part.token,
            grant_index: grant.grant_index,
            acquisition,
            client: session.client.clone(),
            granted_at: holder.granted_at,
        })
    });
    parts.collect()
}

#[cfg(test)]
mod tests;
