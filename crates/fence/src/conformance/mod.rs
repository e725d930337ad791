//! Tests that every adapter must pass.
//!
//! To test an adapter, implement [`Subject`] and call [`check`]. It runs all scenarios, which are functions that panic if the
//! adapter is wrong. Finally, it repeats the scenarios with writes that bypass the fence, and expects them to fail. This proves
//! that they can detect a stale write in this store.
//!
//! Also call [`large_values`], [`concurrent_setup`] and [`lost_response`], which need more from the test than a `Subject`.
//!
//! [`runs`] has randomized tests for the same [`Subject`]: holders are paused or disconnected, and their clocks jump.

mod cluster;
mod failures;
mod hazards;
pub mod runs;
mod scenarios;

use palisade_core::held_lock::HeldLock;

pub use self::cluster::SigningCluster;
pub use self::failures::{concurrent_setup, large_values, lost_response};
pub use self::hazards::{crash_before_commit, lost_marks, missing_token, without_fence, wrong_clock};
pub use self::scenarios::{
    claim_then_stale, concurrent_writers, equal_token, forged_sequencer, identical_bytes, impossible_tokens,
    marks_survive_reopening, other_cluster, rejected_holder_stays_rejected, restored_cluster, semaphore,
    several_locks, shared_claim_and_write, signed_floor, stale_after_newer, wrong_lock,
};
use crate::admit::HighWaterMark;
use crate::error::FenceError;
use crate::fence::Scope;
use crate::verifier::SignedFloor;

/// A resource under test. Its data is a list of lines.
///
/// The methods with a default implementation don't apply to every store. If such a method returns `None`, the scenario that
/// needs it is skipped.
pub trait Subject: Send + Sync + Sized {
    /// Raises the high-water mark and changes no data.
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError>;

    /// Appends a line, in one atomic step with the check of the token.
    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError>;

    /// Raises the high-water mark to a floor that the cluster signed, and returns the new mark.
    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError>;

    /// Returns the lines of all successful writes, in order.
    fn lines(&self) -> Vec<String>;

    /// Opens the store again, as after a restart. The default is for data that doesn't outlive its process.
    #[must_use]
    fn reopen(self) -> Self {
        self
    }

    /// Appends a line without a fence. This shows that the scenarios can fail.
    fn append_without_fence(&self, line: &str);

    /// Tries to append a line without a token. The default is for adapters whose types don't allow that.
    fn append_without_token(&self, _line: &str) -> Option<Result<(), FenceError>> {
        None
    }

    /// Starts to append a line, crashes after the check of the token but before the commit, and opens the store again.
    fn crash_before_commit(self, _held: &dyn HeldLock, _line: &str) -> Option<Self> {
        None
    }

    /// Deletes the high-water marks but not the data. The default is for stores that can't lose one without the other.
    fn lose_marks(self) -> Option<Self> {
        None
    }
}

/// Runs all scenarios. `make` creates an empty resource with the given scope.
pub fn check<S: Subject>(make: impl Fn(Scope) -> S) {
    check_with(make, 1_000);
}

/// Like [`check`], but with `writers` instead of 1,000 concurrent writers.
pub fn check_with<S: Subject>(make: impl Fn(Scope) -> S, writers: u64) {
    stale_after_newer(&make);
    equal_token(&make);
    claim_then_stale(&make);
    several_locks(&make);
    wrong_lock(&make);
    semaphore(&make);
    shared_claim_and_write(&make);
    other_cluster(&make);
    restored_cluster(&make);
    lost_marks(&make);
    missing_token(&make);
    impossible_tokens(&make);
    crash_before_commit(&make);
    marks_survive_reopening(&make);
    signed_floor(&make);
    concurrent_writers(&make, writers);
    rejected_holder_stays_rejected(&make);
    forged_sequencer(&make);
    wrong_clock(&make);
    identical_bytes(&make);
    without_fence(&make);
}

#[cfg(test)]
mod tests;
