//! Deprecated names of the release 6f68d71 (crates/migrate/README.md). Each module re-exports its part.
#![allow(
    deprecated,
    non_upper_case_globals,
    reason = "earlier names refer to each other, and constants stand for variants"
)]

pub(crate) mod adapters;
#[deprecated = "use fence"]
pub mod guard;
mod servers;

use std::time::Duration;

use palisade_core::aliases;

use crate::adapters::file::FileResource;
use crate::error::FenceError;
use crate::error_response::ErrorResponse;

/// The earlier name of `stats`.
#[deprecated = "use stats"]
pub mod tally {
    use palisade_core::ids::ResourceName;

    pub use crate::stats::{CLIENTS_MAX, Counts, Gap};
    use crate::stats::{ClientStats, FenceStats};

    palisade_core::aliases! {
        type Tally = FenceStats;
        type Counted = ClientStats;
    }

    impl FenceStats {
        palisade_core::aliases! {
            fn named(resource: ResourceName) -> Self = Self::for_resource(resource);
            fn guard[&self]() -> Option<&ResourceName> = self.resource();
        }
    }
}

/// The earlier name of `error_response`.
#[deprecated = "use error_response"]
pub mod refusal {
    palisade_core::aliases! { type Refusal = crate::error_response::ErrorResponse; }
}

impl FenceError {
    aliases! { fn refusal[&self]() -> ErrorResponse = self.response(); }
}

impl FileResource {
    aliases! { fn patience[self](time: Duration) -> Self = self.busy_timeout(time); }
}

pub(crate) mod admit {
    use palisade_core::token::Token;

    use crate::admit::{Change, HighWaterMark, MarkKey, Step, admit};
    use crate::error::FenceError;

    /// Like `admit`, but the error names the lock.
    #[deprecated = "use Step::next"]
    pub fn decide(
        key: &MarkKey,
        mark: Option<HighWaterMark>,
        floor: Option<Token>,
        token: Token,
    ) -> Result<HighWaterMark, FenceError> {
        admit(mark, floor, token)
            .map_err(|lowest| Step { key: key.clone(), change: Change::Read }.stale(token, lowest))
    }
}

pub(crate) mod keys {
    use crate::keys::{KeyRefresh, RefreshTiming};

    palisade_core::aliases! { type Pace = RefreshTiming; }

    impl KeyRefresh {
        /// The earlier name of `request_refresh`.
        #[deprecated = "use request_refresh"]
        pub fn ask(&self) {
            self.request_refresh();
        }
    }
}

pub(crate) mod verifier {
    use palisade_core::ids::LockName;

    use crate::error::FenceError;
    use crate::verifier::{CACHE_MAX, VerifiedSequencer};

    palisade_core::aliases! {
        type Presented = VerifiedSequencer;
        const REMEMBERED_MAX: usize = CACHE_MAX;
    }

    impl VerifiedSequencer {
        /// Fails if the sequencer is for another lock.
        #[deprecated = "a Fence checks the lock"]
        pub fn expect_lock(&self, lock: &LockName) -> Result<(), FenceError> {
            match &self.statement().lock {
                presented if presented == lock => Ok(()),
                presented => {
                    Err(FenceError::WrongLock { presented: presented.clone(), expected: lock.to_string() })
                }
            }
        }
    }
}

#[cfg(feature = "sled")]
pub(crate) mod sled {
    /// The trees of a `SledResource` in a transaction.
    #[deprecated = "use a slice of TransactionalTree"]
    pub type SledTrees<'a> = <crate::adapters::sled::SledResource as crate::adapters::FenceStore>::Data<'a>;
}

#[cfg(feature = "tower")]
pub(crate) mod service {
    use std::sync::Arc;

    use crate::service::{ResponseFuture, SequencerLayer};
    pub use crate::service::{grpc_response as grpc_refusal, http_response as http_refusal};
    use crate::stats::FenceStats;

    palisade_core::aliases! { type Answer<F, A> = ResponseFuture<F, A>; }

    impl<P> SequencerLayer<P> {
        palisade_core::aliases! {
            fn counted_in[self](stats: Arc<FenceStats>) -> Self = self.with_stats(stats);
            fn reads_need_none[self]() -> Self = self.allow_unfenced_reads();
        }
    }
}

#[cfg(any(test, feature = "conformance"))]
pub(crate) mod conformance {
    use palisade_core::mode::Mode;
    use palisade_core::sequencer::Sequencer;

    use crate::conformance::SigningCluster;
    use crate::conformance::runs::Path;
    pub use crate::conformance::{
        concurrent_writers as concurrent_racers, crash_before_commit as crash_before_the_commit,
        forged_sequencer as forged_moves_no_mark,
        rejected_holder_stays_rejected as refused_once_refused_always, semaphore as slots_of_a_semaphore,
        several_locks as locks_of_one_resource, signed_floor as raised_by_a_signed_floor,
        without_fence as past_the_guard, wrong_clock as clock_wrong_by_a_year,
    };
    use crate::verifier::VerifiedSequencer;

    impl SigningCluster {
        palisade_core::aliases! {
            fn present[&self](sequencer: &Sequencer) -> VerifiedSequencer = self.issue(sequencer);
            fn presented[&self](lock: &str, slot: u32, mode: Mode, token: u64) -> VerifiedSequencer =
                self.sequencer(lock, slot, mode, token);
        }
    }

    impl Path {
        palisade_core::aliases! {
            const Guarded: Self = Self::Fenced;
            const PastTheGuard: Self = Self::Unfenced;
        }
    }
}

#[cfg(any(test, feature = "conformance"))]
pub(crate) mod runs {
    palisade_core::aliases! { type Tally = crate::conformance::runs::RunStats; }
}
