//! The reasons why sessions, holds and waits end.

use serde::{Deserialize, Serialize};

/// How a session, a hold or a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndReason {
    /// The holder released the lock.
    Released,
    /// The client cancelled the request.
    Cancelled,
    /// The client closed the session.
    Closed,
    /// The lease of the session ended.
    Expired,
    /// An admin ended the session.
    ByAdmin,
    /// An admin broke the lock.
    Broken,
    /// The holder missed a deadline that it had set itself.
    Overdue,
    /// The timeout of the wait passed.
    TimedOut,
    /// The request was refused.
    Refused,
    /// The cluster no longer remembers how it ended.
    Forgotten,
    /// The wait was ended to break a deadlock.
    Deadlocked,
}

impl EndReason {
    /// Returns whether a lock-delay follows if a hold ended in this way (docs/internals/spec.md, section 5).
    pub fn starts_lock_delay(self) -> bool {
        match self {
            Self::Expired | Self::ByAdmin | Self::Broken | Self::Overdue => true,
            Self::Released
            | Self::Cancelled
            | Self::Closed
            | Self::TimedOut
            | Self::Refused
            | Self::Forgotten
            | Self::Deadlocked => false,
        }
    }

    /// Returns whether the holder itself has ended the hold. Its open transactions may then still commit.
    pub fn is_release(self) -> bool {
        matches!(self, Self::Released | Self::Cancelled | Self::Closed)
    }

    /// Returns the words that describe this reason in messages for people.
    pub fn words(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Cancelled => "cancelled",
            Self::Closed => "closed",
            Self::Expired => "expired",
            Self::ByAdmin => "ended by an admin",
            Self::Broken => "broken",
            Self::Overdue => "overdue",
            Self::TimedOut => "timed out",
            Self::Refused => "refused",
            Self::Forgotten => "ended",
            Self::Deadlocked => "ended to break a deadlock",
        }
    }
}
