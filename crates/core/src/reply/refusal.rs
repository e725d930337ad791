//! Reasons why a command is refused.

use serde::{Deserialize, Serialize};

use super::{EndReason, HolderView};
use crate::access::Denial;
use crate::command::ClusterVersion;
use crate::ids::{
    AcquisitionId, ClientName, LockName, LockPrefix, Millis, Principal, RequestNumber, TaskName,
};
use crate::rights::Rights;
use crate::token::Token;

/// Why a command had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// No session with this ID or key is known.
    SessionUnknown,
    /// The session has ended.
    SessionEnded {
        ended: EndReason,
        /// For a release or checkpoint that names a lock, the client that holds this lock now. `None` if
        /// nobody holds it, and for other requests.
        superseded: Option<Box<HolderView>>,
    },
    /// The session, or its key, belongs to another principal.
    KeyInUse,
    /// The request number is below `first_incomplete`, so its result is forgotten.
    RequestTooOld {
        first_incomplete: RequestNumber,
    },
    /// The acquisition has ended. It is never granted again.
    AlreadyEnded {
        ended: EndReason,
        /// The client that holds the slot now, if it is held.
        superseded: Option<Box<HolderView>>,
    },
    BadArgument(BadArgument),
    /// Another acquisition holds the lock, possibly of the same session, and the request doesn't wait.
    Held {
        holder: Box<HolderView>,
        /// The number of waiters in the lock's queue.
        waiting: u32,
    },
    /// Others are waiting for the lock, and the request doesn't wait.
    ///
    /// The lock itself can be free, if its first waiter is still waiting for other locks.
    Queue {
        /// The number of waiters in the lock's queue.
        waiting: u32,
    },
    /// The lock is in lock-delay, and the request doesn't wait.
    InLockDelay {
        /// The index of the entry that started the delay, plus the token base.
        began: u64,
        delay: Millis,
        /// The token of the last hold.
        ended: Token,
    },
    /// The lock is in use with another capacity.
    CapacityMismatch {
        /// The current capacity.
        current: u32,
        /// The capacity in the request.
        requested: u32,
    },
    /// The acquisition doesn't hold the lock under this token.
    NotHeld {
        /// The client that holds the slot now, if it is held.
        superseded: Option<Box<HolderView>>,
    },
    LimitReached {
        limit: LimitName,
        max: u64,
    },
    /// The cluster hasn't been bootstrapped yet, or is closed until its backups are restored.
    NotBootstrapped,
    /// Waiting would complete a deadlock.
    WouldDeadlock(Deadlock),
    /// The requested lock-delay is outside the range for this prefix.
    LockDelayOutOfRange {
        prefix: LockPrefix,
        least: Millis,
        most: Millis,
    },
    /// The request needs more slots than the lock has, because an admin has reduced the capacity.
    TooManySlots {
        capacity: u32,
        slots: u32,
    },
    /// The lock is neither held, nor in lock-delay, nor waited for.
    NotInUse,
    /// The requested cluster version is lower than the current one, or isn't supported.
    Version {
        present: ClusterVersion,
        /// The newest version that this build supports.
        newest: ClusterVersion,
    },
    /// The caller's credential is no longer valid.
    Unauthenticated,
    /// The caller lacks a right.
    Denied(Box<Denial>),
    PrincipalUnknown(Principal),
    PrincipalExists(Principal),
}

/// A deadlock: each task waits for the next one, and the last task waits for the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadlock {
    /// Never empty.
    pub steps: Vec<DeadlockStep>,
}

/// One task of a deadlock, and the lock that it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockStep {
    pub task: TaskName,
    pub client: ClientName,
    pub acquisition: AcquisitionId,
    /// The next task holds this lock, or waits for it further ahead in the queue.
    pub lock: LockName,
}

impl Deadlock {
    /// Hides the lock, task and client names of each step whose lock the caller may not observe. `rights` are the
    /// caller's rights.
    pub fn redact(&mut self, rights: &Rights) {
        const HIDDEN: &str = "(hidden)";
        for step in self.steps.iter_mut().filter(|step| !rights.may_observe(step.lock.as_str())) {
            step.lock = LockName::new(HIDDEN).expect("the constant is a valid name");
            step.task = TaskName::new(HIDDEN).expect("the constant is a valid name");
            step.client = ClientName::unnamed();
        }
    }
}

impl Refusal {
    /// Returns whether the refusal says that the session isn't live, or that the caller isn't authenticated as its
    /// owner. Such a command renews no lease. With any other refusal, the command still renews the lease of its
    /// session (docs/internals/spec.md, section 3).
    pub fn is_for_session(&self) -> bool {
        match self {
            Self::SessionUnknown
            | Self::SessionEnded { .. }
            | Self::KeyInUse
            | Self::NotBootstrapped
            | Self::Unauthenticated => true,
            Self::RequestTooOld { .. }
            | Self::AlreadyEnded { .. }
            | Self::BadArgument(_)
            | Self::Held { .. }
            | Self::Queue { .. }
            | Self::InLockDelay { .. }
            | Self::CapacityMismatch { .. }
            | Self::NotHeld { .. }
            | Self::LimitReached { .. }
            | Self::WouldDeadlock(_)
            | Self::LockDelayOutOfRange { .. }
            | Self::TooManySlots { .. }
            | Self::NotInUse
            | Self::Denied(_)
            | Self::PrincipalUnknown(_)
            | Self::PrincipalExists(_)
            | Self::Version { .. } => false,
        }
    }
}

/// The reason why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BadArgument {
    /// The request number was used for a request with other content.
    NumberReused,
    /// The request number is 0.
    NumberZero,
    /// The request names no lock, or more than `PARTS_MAX` locks.
    Parts,
    /// The request names a lock twice.
    LockTwice,
    /// The capacity is 0, or more than `CAPACITY_MAX`.
    Capacity,
    /// The number of requested slots is 0, or more than the capacity.
    Slots,
    /// The lock-delay is longer than `LOCK_DELAY_MAX`.
    LockDelay,
    /// The TTL isn't between `TTL_MIN` and `TTL_MAX`.
    Ttl,
    /// The timeout of the wait is 0, or longer than `WAIT_MAX`.
    Wait,
    /// `fenced_by` names more than `RESOURCES_MAX` resources.
    Resources,
    /// `root` and `anonymous` can't be added or changed.
    BuiltInPrincipal,
    /// The requested number of ended holds to remember is more than `HISTORY_MAX`.
    HistorySize,
    /// Shared mode for a lock with a capacity above 1.
    Mode,
    /// A maximum hold time or progress timeout that isn't between `DEADLINE_MIN` and `DEADLINE_MAX`.
    Deadline,
    /// The minimum of a lock-delay rule is higher than its maximum, or a value is higher than `LOCK_DELAY_MAX`.
    DelayRule,
    /// A limit that is 0 or outside its range.
    Limits,
    /// An admin's lock-delay of more than `ADMIN_LOCK_DELAY_MAX`.
    AdminLockDelay,
    /// The token floor that a resource confirms is too low to end the lock-delay, or higher than `TOKEN_MAX`.
    Floor,
    /// A `RecordKeepalives` command names more than `KEEPALIVE_BATCH_MAX` sessions.
    Sessions,
    /// The overlap of a renewed credential is longer than `OVERLAP_MAX`.
    Overlap,
    /// A limit of a principal is more than half of the cluster's limit.
    PrincipalLimits,
    /// Principals can't be added or restored while the cluster runs with `--insecure`.
    Insecure,
    /// The limits in a backup are so low that restoring them would drop checkpoints that holders have saved in this
    /// incarnation.
    DropsCheckpoints,
    /// A job can't be restored before its checkpoint, or below cluster version 7.
    JobWithoutRecord,
    /// The backup has a later version of the item than the cluster, from entries that the cluster doesn't have.
    ErasedVersion,
}

/// The limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LimitName {
    /// `Limits::sessions_max`
    Sessions,
    /// `Limits::locks_max`
    Locks,
    /// `Limits::acquisitions_per_session_max`
    AcquisitionsPerSession,
    /// `Limits::waiters_per_lock_max`
    WaitersPerLock,
    /// `Limits::outcomes_per_session_max`
    OutcomesPerSession,
    /// `Limits::principals_max`
    Principals,
    /// `Limits::delay_rules_max`
    DelayRules,
    /// `RIGHTS_MAX`
    Rights,
    /// The principal's limit for `Usage::sessions`
    PrincipalSessions,
    /// The principal's limit for `Usage::locks`
    PrincipalLocks,
    /// The principal's limit for `Usage::bytes`
    PrincipalBytes,
    /// Half of `Limits::checkpoint_bytes_max`
    PrincipalCheckpointBytes,
    /// `Limits::checkpoint_bytes_max`
    CheckpointBytes,
    /// `Limits::slot_memories_max`, or half of it for one principal
    SlotMemories,
    /// `REMOVALS_MAX`
    Removals,
}
