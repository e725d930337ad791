//! The errors of claims and writes. Each message says what to do next.

use std::error::Error;
use std::path::PathBuf;

use palisade_core::held_lock::NotHolding;
use palisade_core::ids::{LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::sequencer_check::CheckError;
use palisade_core::token::Token;

/// The reason why a claim or a write failed.
///
/// The data is unchanged, with two exceptions. After [`Storage`](Self::Storage), it is unknown whether the write took effect. After
/// `Effect`, a store without rollback keeps what the write did before it failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The token is below the high-water mark or the cluster's token floor. The holder must stop. Retrying can't succeed.
    #[error(
        "stale: token {presented} of {lock} (slot {slot}) is below {lowest_accepted}, the lowest that is still accepted; \
         stop working, then acquire the lock again"
    )]
    Stale {
        /// The lock.
        lock: LockName,
        /// The slot.
        slot: Slot,
        /// The rejected token.
        presented: Token,
        /// The lowest token that is still accepted.
        lowest_accepted: Token,
    },
    /// The sequencer names a key of the cluster, but the signature is not from this key.
    #[error("the signature of the sequencer is invalid; reject the caller")]
    Forged,
    /// The sequencer names a signing key that this resource doesn't have. The key may be new, it may have been removed in a key
    /// rotation, or the caller may have invented it.
    #[error(
        "unknown key {kid:?}; the resource should fetch the cluster's keys again, though not for every request; \
         the holder can get a new sequencer and retry once"
    )]
    UnknownKey {
        /// The key ID from the sequencer.
        kid: String,
    },
    /// The signature is valid, but the JWT has the wrong type or algorithm. For example, a signed floor was sent as a sequencer.
    #[error(
        "expected a {expected:?}, but got a {typ:?} signed with {alg:?}; send the sequencer of the grant"
    )]
    WrongPurpose {
        /// The expected type: that of a sequencer or of a signed floor.
        expected: &'static str,
        /// The type in the header.
        typ: String,
        /// The algorithm in the header.
        alg: String,
    },
    /// The lock was granted by another cluster.
    #[error(
        "the lock was granted by {presented:?}, but this resource belongs to {expected:?}; \
         check to which cluster the holder connects"
    )]
    WrongCluster {
        /// The cluster that granted the lock, as the JWT claim `iss` names it.
        presented: String,
        /// The cluster that this resource accepts, in the same form.
        expected: String,
    },
    /// The lock doesn't protect this resource.
    #[error("{presented} does not protect this resource; acquire {expected}")]
    WrongLock {
        /// The lock that the caller holds.
        presented: LockName,
        /// The names of the locks that protect this resource.
        expected: String,
    },
    /// The slot is outside the capacity that was configured at this resource.
    #[error(
        "slot {presented} of {lock} does not exist here, because the capacity is set to {slots}; \
         increase the capacity at the resource first"
    )]
    WrongSlot {
        /// The lock.
        lock: LockName,
        /// The slot that the caller holds.
        presented: Slot,
        /// The configured capacity.
        slots: u32,
    },
    /// The caller holds the lock in shared mode, and only exclusive holders can write.
    #[error("{lock} is held in {mode:?} mode, but writing needs exclusive mode; acquire it exclusively")]
    WrongMode {
        /// The lock.
        lock: LockName,
        /// The mode in which the caller holds it.
        mode: Mode,
    },
    /// The text is not a sequencer, or its JWT claims are invalid.
    #[error("malformed sequencer: {0}; send it exactly as you got it from the cluster")]
    Malformed(String),
    /// The holder itself has noticed that it lost the lock, so the store wasn't called.
    #[error(transparent)]
    NotHolding(#[from] NotHolding),
    /// The token floor of the lock is unknown at the moment, and this fence requires it: see `Floor::Required`.
    #[error(
        "the token floors of {lock} are unknown at the moment, and this resource requires them; try again later"
    )]
    NoFloor {
        /// The lock.
        lock: LockName,
    },
    /// A check that a holder's transactions share came before the holder's claim.
    #[error("the token has not claimed in this store; claim and commit before the first shared check")]
    NotClaimed,
    /// The store has no high-water marks. It may be new, or it may have lost them.
    #[error(
        "there are no high-water marks in {store}; if the data is new, create the marks; otherwise they are lost, and \
         you have to set them to the tokens of the current holders first"
    )]
    NoMarks {
        /// The place where the marks should be.
        store: String,
    },
    /// The adapter's `create` was called for a store that already has high-water marks.
    #[error("{store} already has high-water marks; open it instead of creating it")]
    MarksExist {
        /// The place of the marks.
        store: String,
    },
    /// The high-water marks can't be read. Nothing is accepted, because a guess could accept a stale holder.
    #[error(
        "{store} is damaged ({reason}); nothing can be written until its high-water marks are restored or reset"
    )]
    Damaged {
        /// The place of the marks.
        store: String,
        /// The detected damage.
        reason: String,
    },
    /// Another process has kept the resource locked for too long. It may be suspended.
    #[error("{} is still locked by another process, which may be suspended; end this process, then try again; never delete the file", .path.display())]
    Busy {
        /// The lock file.
        path: PathBuf,
    },
    /// The store can't reject stale holders reliably. For example, its settings allow a crash to lose a raised high-water mark,
    /// or it ignores the condition of a conditional write.
    #[error("{store} is not safe for fencing: {reason}; change its settings, or use another store")]
    Unfit {
        /// The store.
        store: String,
        /// The reason why the store is unsafe.
        reason: String,
    },
    /// Another write happened at the same time, and this one had no effect.
    #[error("another write to {store} happened at the same time; try again with the same token")]
    Contended {
        /// The store.
        store: String,
    },
    /// The request has no sequencer.
    #[error("only the holder of a lock can write here; send the sequencer of the grant with the request")]
    NoSequencer,
    /// The store failed. It is unknown whether the write took effect.
    #[error(
        "{what} failed: {source}; the write may have taken effect, so read the data, \
         then retry the write with the same token"
    )]
    Storage {
        /// The operation that failed.
        what: String,
        /// The error of the store.
        source: Box<dyn Error + Send + Sync>,
    },
    /// An earlier write panicked, so the data may be incomplete.
    #[error(
        "an earlier write panicked, so the data may be incomplete; create the resource again from intact data"
    )]
    Poisoned,
    /// The token was accepted, but the caller's own write returned an error.
    #[error("the write failed: {0}")]
    Effect(#[source] Box<dyn Error + Send + Sync>),
    /// A check by RPC found that the hold has ended, and named no newer holder. Like `Stale`, this is final.
    #[error(
        "stale: {lock} (slot {slot}) is no longer held under token {presented}; stop working, then acquire the lock again"
    )]
    HoldEnded {
        /// The lock.
        lock: LockName,
        /// The slot.
        slot: Slot,
        /// The rejected token.
        presented: Token,
    },
    /// A check by RPC got no verdict from the cluster. The caller may still hold its lock.
    #[error("could not check the sequencer: {0}")]
    CheckFailed(#[source] Box<dyn Error + Send + Sync>),
}

impl From<CheckError> for FenceError {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Missing => Self::NoSequencer,
            CheckError::Malformed(why) => Self::Malformed(why),
            CheckError::Forged => Self::Forged,
            CheckError::UnknownKey { kid } => Self::UnknownKey { kid },
            CheckError::WrongLock { presented, expected } => {
                Self::WrongLock { presented, expected: expected.to_string() }
            }
            CheckError::Stale { lock, slot, token: presented, superseded_by } => match superseded_by {
                Some(lowest_accepted) => Self::Stale { lock, slot, presented, lowest_accepted },
                None => Self::HoldEnded { lock, slot, presented },
            },
            CheckError::NeverGranted { lock, token } => NotHolding::Lost { lock, token }.into(),
            CheckError::Undecided(source) => Self::CheckFailed(source),
            other => Self::CheckFailed(other.into()),
        }
    }
}

impl FenceError {
    /// Wraps an error of your own. Use it in the closure that writes.
    pub fn effect(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Effect(error.into())
    }

    /// Returns the error of a store that failed during `what`. It is unknown whether the write took effect.
    pub fn storage(what: impl Into<String>, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Storage { what: what.into(), source: source.into() }
    }

    /// Returns whether the error is `Stale` or `HoldEnded`. The caller must then stop, and acquire the lock again. It must also
    /// stop after `NotHolding`, for which this returns false.
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Stale { .. } | Self::HoldEnded { .. })
    }
}
