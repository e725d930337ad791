//! Classifies the errors of the benchmark's requests.

use palisade_client::{AcquireError, CallError, LockLost, OpenError, ReleaseError};

use crate::exit::Exit;
use crate::failure::{Failure, exit_of_acquire};

/// A failed request.
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) failure: Failure,
}

/// How a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    NoResponse,
    /// The session or the lock was lost.
    Lost,
    /// The cluster has refused the request. That is fast, so counting its latency would flatter the result.
    Refused,
}

impl From<AcquireError> for Fault {
    fn from(error: AcquireError) -> Self {
        let kind = match error {
            AcquireError::Unavailable { .. } | AcquireError::Unreachable { .. } => FaultKind::NoResponse,
            AcquireError::SessionLost(_) | AcquireError::Ended { .. } => FaultKind::Lost,
            _ => FaultKind::Refused,
        };
        Self { kind, failure: Failure::new(exit_of_acquire(&error), error) }
    }
}

impl From<OpenError> for Fault {
    fn from(error: OpenError) -> Self {
        AcquireError::from(error).into()
    }
}

impl From<ReleaseError> for Fault {
    fn from(error: ReleaseError) -> Self {
        let kind = match error {
            ReleaseError::Unavailable => FaultKind::NoResponse,
            ReleaseError::NotHeld { .. } | ReleaseError::SessionLost(_) => FaultKind::Lost,
            _ => FaultKind::Refused,
        };
        Self { kind, failure: Failure::new(Exit::UNAVAILABLE, error) }
    }
}

impl From<CallError> for Fault {
    fn from(error: CallError) -> Self {
        let kind = match error {
            CallError::Unavailable { .. } => FaultKind::NoResponse,
            CallError::SessionLost(_) => FaultKind::Lost,
            _ => FaultKind::Refused,
        };
        Self { kind, failure: error.into() }
    }
}

impl From<LockLost> for Fault {
    fn from(error: LockLost) -> Self {
        Self { kind: FaultKind::Lost, failure: Failure::new(Exit::UNAVAILABLE, error) }
    }
}

impl From<anyhow::Error> for Fault {
    fn from(error: anyhow::Error) -> Self {
        Self { kind: FaultKind::Refused, failure: error.into() }
    }
}
