//! Commands that lock holders send.
//!
//! Clients repeat requests, and copies can arrive late. So each command must be safe to apply twice (docs/internals/spec.md,
//! section 6). An acquire request has a request number, under which the session remembers its result. The other
//! commands name their acquisition and, except for `Cancel`, a token, so they can't affect a later hold. Commands that
//! replace a value also have a revision, which must increase, so an old copy can't overwrite a newer value.

use serde::{Deserialize, Serialize};

use crate::ids::{AcquisitionId, LockName, Millis, RequestNumber, ResourceName, SessionId, Slot, TaskName};
use crate::mode::Mode;
use crate::payload::Payload;
use crate::token::Token;

/// How long an acquire request waits for its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Wait {
    /// It doesn't wait: the request fails if the locks aren't free.
    Try,
    /// Up to this time, measured by the leader.
    Timeout(Millis),
    /// As long as the session lives.
    Unlimited,
}

/// A lock-delay, and whether the client chose it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LockDelay {
    /// Chosen by the client. The request is refused if the value is outside the range for its prefix.
    Explicit(Millis),
    /// The cluster's default, filled in by the node that proposed the request. If it is outside the range for the
    /// lock's prefix, the nearest allowed value applies.
    Default(Millis),
}

impl LockDelay {
    pub fn millis(self) -> Millis {
        match self {
            Self::Explicit(delay) | Self::Default(delay) => delay,
        }
    }
}

/// Requests one or more locks. The client gets all of them or none.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acquire {
    pub session: SessionId,
    /// The request number, which the client chooses. With `None`, the table takes the session's next number and returns
    /// it in the reply.
    pub number: Option<RequestNumber>,
    /// The client won't repeat requests with lower numbers, except those that still wait or hold.
    pub first_incomplete: RequestNumber,
    pub parts: Vec<AcquirePart>,
    pub wait: Wait,
    /// The task that waits, for deadlock detection. Deadlock detection ignores requests without a task.
    pub task: Option<TaskName>,
    pub options: HoldOptions,
}

/// One lock of an acquire request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AcquirePart {
    pub lock: LockName,
    pub mode: Mode,
    /// The number of slots that the lock has: 1 unless it is a semaphore.
    pub capacity: u32,
    /// The number of requested slots.
    pub slots: u32,
    /// The lock-delay that starts if the holder is lost.
    pub delay: LockDelay,
    /// All resources that the lock protects, if all of them check tokens. The lock-delay can end early when they
    /// have confirmed that they reject the old token. If empty, the resources of the lock-delay rule apply. If
    /// there are none either, the lock-delay can't end early.
    pub fenced_by: Vec<ResourceName>,
}

/// Releases locks of an acquisition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub acquisition: AcquisitionId,
    /// The lock and the slot to release. Without a slot, all slots of the lock are released. `None` releases
    /// everything that the acquisition holds.
    pub part: Option<(LockName, Option<Slot>)>,
    /// The token of the hold. If `part` is `None`, the token of any of the acquisition's locks is enough.
    pub token: Token,
}

impl Release {
    /// Returns whether the request includes this slot of this lock.
    pub fn includes(&self, lock: &LockName, slot: Slot) -> bool {
        self.part.as_ref().is_none_or(|(named_lock, named_slot)| {
            named_lock == lock && named_slot.is_none_or(|named| named == slot)
        })
    }
}

/// Ends an acquisition, whether it waits, holds, or hasn't arrived yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    pub acquisition: AcquisitionId,
}

/// Deadlines and metadata of a hold, for all locks of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HoldOptions {
    /// The hold ends this long after its first progress report, or after the grant if nothing is reported.
    /// The Rust client sends the first report as soon as it has the grant. `None` means no limit.
    pub hold_max: Option<Millis>,
    /// The hold ends if no progress is reported for this long. `None` means no limit.
    pub progress_timeout: Option<Millis>,
    /// Data about the holder that others can read.
    pub metadata: Payload,
}

/// Replaces the metadata of a holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMetadata {
    pub acquisition: AcquisitionId,
    /// Any token that the acquisition holds.
    pub token: Token,
    /// Must be higher than the current revision, or the command has no effect. 0 stands for the next
    /// revision.
    pub revision: u64,
    pub metadata: Payload,
}

/// Replaces the checkpoint of a slot, which the next holder gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCheckpoint {
    pub acquisition: AcquisitionId,
    pub lock: LockName,
    pub slot: Slot,
    pub token: Token,
    /// Must be higher than the current revision for this token, or the command has no effect. 0 stands for
    /// the next revision.
    pub revision: u64,
    pub checkpoint: Payload,
}

/// Reports that the holder's work is moving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportProgress {
    pub acquisition: AcquisitionId,
    /// Any token that the acquisition holds.
    pub token: Token,
    /// Must be higher than the number of the last report, or the command has no effect. 0 stands for the next
    /// number.
    pub number: u64,
}
