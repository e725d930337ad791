//! Deprecated names of the release 6f68d71 (crates/migrate/README.md). Each module re-exports its part.
#![allow(
    deprecated,
    non_upper_case_globals,
    reason = "earlier names refer to each other, and constants stand for variants"
)]

/// The messages that the methods of the Rust client take and return.
pub(crate) mod v1 {
    use crate::v1;

    palisade_core::aliases! {
        type StatusAnswer = v1::GetStatusResponse;
        type NodeStatus = v1::Node;
        type LockView = v1::Lock;
        type LockList = v1::ListLocksResponse;
        type SessionView = v1::Session;
        type SessionList = v1::ListSessionsResponse;
        type HistoryPage = v1::GetHistoryResponse;
        type GetAudit = v1::ListIncidentsRequest;
        type AuditPage = v1::ListIncidentsResponse;
        type ListRejections = v1::ListRejectionsRequest;
        type RejectionList = v1::ListRejectionsResponse;
        type Verdict = v1::CheckResult;
        type WatchEntry = v1::LockEntry;
        type SetSettings = v1::Settings;
        type Broken = v1::BreakLockResponse;
        type Stopped = v1::EndSessionResponse;
        type SignedFloor = v1::GetFloorResponse;
        type Ended = v1::EndReason;
    }
}

pub(crate) mod convert {
    use crate::convert::{BadArgument, ErrorName};

    /// The earlier name of `common`.
    #[deprecated = "use common"]
    pub mod words {
        pub use crate::convert::common::*;
    }

    impl BadArgument {
        palisade_core::aliases! { fn over(text: impl Into<String>, limit: u64) -> Self = Self::out_of_range(text, limit); }
    }

    impl ErrorName {
        palisade_core::aliases! {
            const SecretTaken: Self = Self::KeyInUse;
            const BelowMark: Self = Self::RequestTooOld;
            const QueuedAhead: Self = Self::LockHasWaiters;
            const LockClosed: Self = Self::InLockDelay;
            const CapacityDiffers: Self = Self::CapacityMismatch;
            const NotFounded: Self = Self::NotBootstrapped;
            const Forged: Self = Self::InvalidSignature;
            const DelayOutOfBounds: Self = Self::LockDelayOutOfRange;
            const VersionDiffers: Self = Self::InvalidClusterVersion;
            const Broken: Self = Self::LockBroken;
            const NoSuchCall: Self = Self::UnknownCall;
            const Defect: Self = Self::Internal;
            fn may_have_taken_effect[self]() -> bool = matches!(self, Self::OutcomeUnknown | Self::Internal);
        }
    }
}
