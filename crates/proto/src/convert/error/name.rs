//! The names of errors. They are stable and the same in every protocol.

/// Every error that a client can get. Each one is explained in [`ErrorName::row`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ErrorName {
    SessionUnknown,
    SessionExpired,
    SessionClosed,
    SessionEnded,
    KeyInUse,
    RequestTooOld,
    AlreadyEnded,
    BadArgument,
    LockHeld,
    LockHasWaiters,
    InLockDelay,
    CapacityMismatch,
    NotHeld,
    LimitReached,
    NotBootstrapped,
    WaitTimedOut,
    NotLeader,
    NoQuorum,
    OutcomeUnknown,
    Overloaded,
    Unauthenticated,
    PermissionDenied,
    PrincipalUnknown,
    PrincipalExists,
    NodeBehind,
    WatchTooSlow,
    NoClusterKey,
    UnknownKey,
    InvalidSignature,
    TooLarge,
    RateLimited,
    WouldDeadlock,
    LockDelayOutOfRange,
    NotInUse,
    NodeChangeRefused,
    InvalidClusterVersion,
    Overdue,
    LockBroken,
    Cancelled,
    UnknownCall,
    Internal,
}

impl ErrorName {
    pub const ALL: [Self; 41] = [
        Self::SessionUnknown,
        Self::SessionExpired,
        Self::SessionClosed,
        Self::SessionEnded,
        Self::KeyInUse,
        Self::RequestTooOld,
        Self::AlreadyEnded,
        Self::BadArgument,
        Self::LockHeld,
        Self::LockHasWaiters,
        Self::InLockDelay,
        Self::CapacityMismatch,
        Self::NotHeld,
        Self::LimitReached,
        Self::NotBootstrapped,
        Self::WaitTimedOut,
        Self::NotLeader,
        Self::NoQuorum,
        Self::OutcomeUnknown,
        Self::Overloaded,
        Self::Unauthenticated,
        Self::PermissionDenied,
        Self::PrincipalUnknown,
        Self::PrincipalExists,
        Self::NodeBehind,
        Self::WatchTooSlow,
        Self::NoClusterKey,
        Self::UnknownKey,
        Self::InvalidSignature,
        Self::TooLarge,
        Self::RateLimited,
        Self::WouldDeadlock,
        Self::LockDelayOutOfRange,
        Self::NotInUse,
        Self::NodeChangeRefused,
        Self::InvalidClusterVersion,
        Self::Overdue,
        Self::LockBroken,
        Self::Cancelled,
        Self::UnknownCall,
        Self::Internal,
    ];

    pub const fn as_str(self) -> &'static str {
        self.row().name
    }

    /// Returns the error with this name, or `None` if the name is unknown. A node of a later release can send new names.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.as_str() == name)
    }
}
