//! A stand-in for a cluster in tests. It has no nodes and no locks, and signs any sequencer or token floor that a test asks for.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::{Signer, SigningKey};
use palisade_core::ids::{AcquisitionId, ClientName, ClusterId, Incarnation, LockName, RequestNumber};
use palisade_core::ids::{SessionId, Slot, WallTime};
use palisade_core::mode::Mode;
use palisade_core::sequencer::{ALGORITHM, FLOOR_TYPE, SEQUENCER_TYPE, Sequencer, SequencerHeader};
use palisade_core::sequencer_text::{attach, unsigned, unsigned_floor};
use palisade_core::signed_floor::FloorStatement;
use palisade_core::token::Token;

use crate::keys::{KeySet, key_id};
use crate::verifier::{VerifiedSequencer, Verifier};

/// A cluster with a fixed ID and key. It needs no nodes.
#[derive(Debug)]
pub struct SigningCluster {
    id: ClusterId,
    incarnation: Incarnation,
    key: SigningKey,
    verifier: Verifier,
}

impl SigningCluster {
    /// Creates a cluster. ID and key depend only on `seed`.
    pub fn new(seed: u8) -> Self {
        let key = SigningKey::from_bytes(&[seed; 32]);
        let keys = KeySet::of([key.verifying_key().as_bytes()]).expect("a generated key is valid");
        let id = ClusterId([seed; 16]);
        Self { id, incarnation: Incarnation([seed; 16]), key, verifier: Verifier::new(id, keys) }
    }

    /// Returns the cluster after it lost all data and was bootstrapped again: with the same ID and a new incarnation.
    #[must_use]
    pub fn restored(mut self) -> Self {
        self.incarnation = Incarnation(self.incarnation.0.map(|byte| byte.wrapping_add(1)));
        self
    }

    /// Returns the same cluster with another signing key. Its verifier accepts only that key.
    #[must_use]
    pub fn with_key_of(self, seed: u8) -> Self {
        let Self { key, verifier, .. } = Self::new(seed);
        let keys = KeySet::clone(&verifier.keys());
        Self { verifier: Verifier::new(self.id, keys), key, ..self }
    }

    /// Returns the cluster ID.
    pub fn id(&self) -> ClusterId {
        self.id
    }

    /// Returns a verifier that accepts sequencers of this cluster.
    pub fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    /// Returns the JWT claims of a sequencer, without a signature.
    pub fn statement(&self, lock: &str, slot: u32, mode: Mode, token: u64) -> Sequencer {
        Sequencer {
            cluster: self.id,
            incarnation: self.incarnation,
            lock: LockName::new(lock).expect("a scenario's lock has a valid name"),
            slot: Slot(slot),
            mode,
            token: Token::new(token).expect("a scenario's token is valid"),
            grant_index: token,
            acquisition: AcquisitionId { session: SessionId(7), number: RequestNumber(1) },
            client: ClientName::unnamed(),
            granted_at: WallTime(0),
        }
    }

    /// Returns the header of this cluster's sequencers.
    pub fn header(&self) -> SequencerHeader {
        SequencerHeader {
            alg: ALGORITHM.to_owned(),
            typ: SEQUENCER_TYPE.to_owned(),
            kid: key_id(self.key.verifying_key().as_bytes()),
        }
    }

    /// Signs the JWT claims and returns the sequencer as text.
    pub fn sign(&self, header: &SequencerHeader, statement: &Sequencer) -> String {
        self.sign_text(&unsigned(header, &statement.into()))
    }

    /// Like [`sign`](Self::sign), but `alter` changes the JSON of the JWT claims first.
    pub fn sign_altered(&self, statement: &Sequencer, alter: impl FnOnce(String) -> String) -> String {
        let input = unsigned(&self.header(), &statement.into());
        let (header, claims) = input.split_once('.').expect("a signing input has two parts");
        let claims = URL_SAFE_NO_PAD.decode(claims).expect("a signing input is base64url");
        let claims = alter(String::from_utf8(claims).expect("JSON is text"));
        self.sign_text(&format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims)))
    }

    /// Returns the JWT claims of a token floor, without a signature.
    pub fn floor_statement(&self, lock: &str, slot: u32, floor: u64) -> FloorStatement {
        FloorStatement {
            cluster: self.id,
            incarnation: self.incarnation,
            lock: LockName::new(lock).expect("a scenario's lock has a valid name"),
            slot: Slot(slot),
            floor: Token::new(floor).expect("a scenario's floor is valid"),
        }
    }

    /// Signs the JWT claims of a token floor.
    pub fn sign_floor(&self, statement: &FloorStatement) -> String {
        let header = SequencerHeader { typ: FLOOR_TYPE.to_owned(), ..self.header() };
        self.sign_text(&unsigned_floor(&header, &statement.into()))
    }

    /// Returns a signed token floor as text.
    pub fn floor(&self, lock: &str, slot: u32, floor: u64) -> String {
        self.sign_floor(&self.floor_statement(lock, slot, floor))
    }

    /// Signs any text and appends the signature.
    pub fn sign_text(&self, input: &str) -> String {
        attach(input, &self.key.sign(input.as_bytes()).to_bytes())
    }

    /// Signs the JWT claims and verifies the result.
    pub fn issue(&self, statement: &Sequencer) -> VerifiedSequencer {
        let text = self.sign(&self.header(), statement);
        self.verifier.verify(&text).expect("a cluster verifies its own sequencers")
    }

    /// Returns the sequencer of an exclusive holder of slot 0.
    pub fn exclusive(&self, lock: &str, token: u64) -> VerifiedSequencer {
        self.sequencer(lock, 0, Mode::Exclusive, token)
    }

    /// Returns the sequencer of any holder.
    pub fn sequencer(&self, lock: &str, slot: u32, mode: Mode, token: u64) -> VerifiedSequencer {
        self.issue(&self.statement(lock, slot, mode, token))
    }
}
