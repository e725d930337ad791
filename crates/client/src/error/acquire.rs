//! The errors of acquire requests.

use std::fmt;
use std::time::Duration;

use palisade_core::ids::{ClientName, LockName, TaskName};
use palisade_core::reply::{EndReason, HolderView};
use palisade_proto::convert::ErrorName;

use super::{Effect, LostReason, OpenError, UNAVAILABLE, by};

/// The locks of an acquire request: one, or several that are granted together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedLocks(pub(crate) Vec<LockName>);

impl RequestedLocks {
    /// The names of the locks, in the order of the request.
    pub fn locks(&self) -> &[LockName] {
        &self.0
    }
}

impl fmt::Display for RequestedLocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [lock] => lock.fmt(f),
            locks => {
                f.write_str("one of")?;
                for (at, lock) in locks.iter().enumerate() {
                    write!(f, "{}{lock}", if at == 0 { " " } else { ", " })?;
                }
                Ok(())
            }
        }
    }
}

/// One task of a deadlock. It waits for a lock that the next task holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadlockStep {
    /// The name that the client gave to the task.
    pub task: TaskName,
    /// The client of the task.
    pub client: ClientName,
    /// The lock that the task waits for.
    pub lock: LockName,
}

/// The reason why a lock was not acquired.
///
/// "No effect" means that the request leaves you with no lock and no place in a queue. `effect()` returns the same information.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// No effect: the lock is held, and the request doesn't wait.
    #[error("{lock} is held{}", by(.holder.as_deref()))]
    Held {
        /// The requested locks.
        lock: RequestedLocks,
        /// The holder. `None` if the cluster didn't name it.
        holder: Option<Box<HolderView>>,
        /// The number of waiters in the queue.
        waiting: u32,
    },
    /// No effect: the lock is free, but other clients are ahead in its queue, and the request doesn't wait.
    #[error("{lock} is free, but {waiting} other requests are waiting for it")]
    HasWaiters {
        /// The requested locks.
        lock: RequestedLocks,
        /// The number of waiters in the queue.
        waiting: u32,
    },
    /// No effect: the lock is in lock-delay, and the request doesn't wait.
    #[error("{lock} is in lock-delay for {lock_delay:?}, because its last holder lost it")]
    InLockDelay {
        /// The requested locks.
        lock: RequestedLocks,
        /// The length of the whole lock-delay.
        lock_delay: Duration,
        /// The rest of the lock-delay. `None` if the cluster doesn't know it.
        retry_after: Option<Duration>,
    },
    /// No effect: the request has waited for its maximum time. If the lock is granted later, the client releases it in the
    /// background.
    #[error("{lock} was not granted in time")]
    TimedOut {
        /// The requested locks.
        lock: RequestedLocks,
    },
    /// No effect: the session was lost, and the request ended with it.
    #[error("the session is lost ({0}); open a new one")]
    SessionLost(LostReason),
    /// No effect: waiting would complete a deadlock. The cluster can also find a deadlock later, for example after the capacity
    /// of a lock was reduced. Then the request that arrived last gets this error.
    #[error("{message}")]
    WouldDeadlock {
        /// The requested locks.
        lock: RequestedLocks,
        /// The tasks of the deadlock. The last one waits for the first one. Empty if the cluster doesn't remember them.
        deadlock: Vec<DeadlockStep>,
        /// A sentence that describes the deadlock.
        message: String,
    },
    /// No effect: the lock is in use with another capacity, or has fewer slots than requested.
    #[error("{lock}: {message}")]
    CapacityMismatch {
        /// The requested locks.
        lock: RequestedLocks,
        /// The current capacity of the lock.
        capacity: u64,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the requested lock-delay is outside of the range that an admin has set.
    #[error("{lock}: {message}")]
    LockDelayOutOfRange {
        /// The requested locks.
        lock: RequestedLocks,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the cluster has reached a limit.
    #[error("a limit of {limit} was reached: {message}")]
    Limit {
        /// The value of the limit. 0 if the cluster didn't name it.
        limit: u64,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the principal has no right to acquire one of the locks, or lost it while waiting.
    #[error("{message}")]
    PermissionDenied {
        /// An explanation for people, with the rights that the principal has.
        message: String,
    },
    /// No effect: the request is invalid.
    #[error("invalid request: {message}")]
    BadArgument {
        /// An explanation for people.
        message: String,
    },
    /// No effect: the lock was granted, but the hold ended before `acquire` returned, for example because an admin broke the
    /// lock.
    #[error("{lock} was granted, but lost before it could be used ({}); acquire it again", .ended.words())]
    Ended {
        /// The requested locks.
        lock: RequestedLocks,
        /// The reason why the hold ended.
        ended: EndReason,
    },
    /// The effect is unknown, because the cluster didn't respond in time. The client cancels the request in the background,
    /// which also releases the lock if it was granted. If the client was closed before the response, the request ends with the
    /// session.
    #[error(
        "the cluster did not respond to the request for {lock} in time, so its outcome is unknown; check whether most nodes are running"
    )]
    Unavailable {
        /// The requested locks.
        lock: RequestedLocks,
    },
    /// No effect: [`Client::lock`](crate::Client::lock) could not open a session, because the cluster didn't respond in time.
    #[error(
        "the cluster did not respond in time; check the endpoints and whether most nodes are running, or start a test cluster \
         with `palisade dev` (last error: {last})"
    )]
    Unreachable {
        /// The last error of the connection or the cluster.
        last: String,
    },
    /// No effect: the cluster refused the request for another reason.
    #[error("the cluster refused the request ({name}): {message}")]
    Refused {
        /// The stable name of the error. `docs/reference/errors.md` lists them.
        name: String,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the client was closed.
    #[error("the client is closed")]
    ClientClosed,
}

impl From<OpenError> for AcquireError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Unavailable { last } => Self::Unreachable { last },
            OpenError::Refused { name, message } if name == ErrorName::PermissionDenied.as_str() => {
                Self::PermissionDenied { message }
            }
            OpenError::Refused { name, message } => Self::Refused { name, message },
            OpenError::StateFile { .. } => Self::BadArgument { message: error.to_string() },
            OpenError::ClientClosed => Self::ClientClosed,
        }
    }
}

impl AcquireError {
    /// Returns whether the lock wasn't granted within the timeout, or wasn't free for a request that doesn't wait.
    pub fn is_timeout(&self) -> bool {
        matches!(
            self,
            Self::Held { .. } | Self::HasWaiters { .. } | Self::InLockDelay { .. } | Self::TimedOut { .. }
        )
    }

    /// Returns the stable name of the error. `docs/reference/errors.md` lists them.
    pub fn name(&self) -> &str {
        let name = match self {
            Self::Refused { name, .. } => return name,
            Self::Unavailable { .. } | Self::Unreachable { .. } => return UNAVAILABLE,
            Self::Held { .. } => ErrorName::LockHeld,
            Self::HasWaiters { .. } => ErrorName::LockHasWaiters,
            Self::InLockDelay { .. } => ErrorName::InLockDelay,
            Self::TimedOut { .. } => ErrorName::WaitTimedOut,
            Self::SessionLost(LostReason::Ended(EndReason::Expired)) => ErrorName::SessionExpired,
            Self::SessionLost(LostReason::Ended(EndReason::Closed)) | Self::ClientClosed => {
                ErrorName::SessionClosed
            }
            Self::SessionLost(LostReason::Unknown) => ErrorName::SessionUnknown,
            Self::SessionLost(_) => ErrorName::SessionEnded,
            Self::WouldDeadlock { .. } => ErrorName::WouldDeadlock,
            Self::CapacityMismatch { .. } => ErrorName::CapacityMismatch,
            Self::LockDelayOutOfRange { .. } => ErrorName::LockDelayOutOfRange,
            Self::Limit { .. } => ErrorName::LimitReached,
            Self::PermissionDenied { .. } => ErrorName::PermissionDenied,
            Self::BadArgument { .. } => ErrorName::BadArgument,
            Self::Ended { ended: EndReason::Broken, .. } => ErrorName::LockBroken,
            Self::Ended { ended: EndReason::Overdue, .. } => ErrorName::Overdue,
            Self::Ended { .. } => ErrorName::AlreadyEnded,
        };
        name.as_str()
    }

    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Unavailable { .. } => Effect::Unknown,
            Self::Held { .. }
            | Self::HasWaiters { .. }
            | Self::InLockDelay { .. }
            | Self::TimedOut { .. }
            | Self::SessionLost(_)
            | Self::WouldDeadlock { .. }
            | Self::CapacityMismatch { .. }
            | Self::LockDelayOutOfRange { .. }
            | Self::Limit { .. }
            | Self::PermissionDenied { .. }
            | Self::BadArgument { .. }
            | Self::Ended { .. }
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::ClientClosed => Effect::No,
        }
    }
}
