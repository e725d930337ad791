//! Runs the conformance tests (fixed scenarios and random runs, see `palisade_fence::conformance`) for all adapters that need no
//! server. `tests/suites/stores` tests the other adapters.
//!
//! `PALISADE_FENCE_RUNS` sets the number of random runs per store. The default is 200, and `.ci/run --long` sets 10,000.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod busy;
mod file;
mod file_failures;
mod memory;
mod pages;
mod service;
mod sled;
mod sqlite;
mod sqlite_commits;
mod sqlite_failures;

use palisade_fence::conformance::Subject;
use palisade_fence::conformance::runs::check;
use palisade_fence::fence::Scope;
use tempfile::TempDir;

/// Size of the largest value in `large_values`.
const LARGE_BYTES: usize = 4 << 20;

fn random_runs<S: Subject>(name: &str, make: impl Fn(Scope) -> S) {
    let runs = std::env::var("PALISADE_FENCE_RUNS").map_or(200, |runs| runs.parse().unwrap());
    let (fenced, unfenced) = check(make, runs);
    println!("{name}: {fenced:?}");
    println!("{name}, without a fence: {unfenced:?}");
}

/// Returns a new folder, in memory if possible, because 1,000 runs sync files 10,000 times.
fn folder() -> TempDir {
    let memory = std::path::Path::new("/dev/shm");
    if memory.is_dir() { TempDir::new_in(memory).unwrap() } else { TempDir::new().unwrap() }
}
