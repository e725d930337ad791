//! Runs the conformance tests of `palisade-fence` for PostgreSQL, Redis and object stores: fixed scenarios, and random runs.
//!
//! The tests themselves are in `palisade_fence::conformance`. For each store, a module here implements their trait `Subject`: a
//! resource to which lock holders append lines through a fence. The module also has the tests that apply only to its store.
//!
//! Needs: PostgreSQL, `redis-server` and `xz`. The tests start their own servers, each with a temporary folder and a socket in it.
//!
//! `PALISADE_STORE_RUNS` sets the number of random runs per store. The default is 50. `PALISADE_REDIS` can name `valkey-server`.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod object;
mod pages;
#[path = "../../support/ports.rs"]
mod ports;
mod postgres;
mod redis;
mod relay;
mod released;
mod server;

use palisade_fence::conformance::Subject;
use palisade_fence::conformance::runs::check;
use palisade_fence::fence::Scope;

/// Size of the largest value in `large_values`.
const LARGE_BYTES: usize = 4 << 20;

/// Runs random histories in which paused or disconnected holders write to the resource that `make` creates. Panics if the fence
/// accepts a stale write. Prints the statistics of the runs with the fence and of those without it.
fn random_runs<S: Subject>(name: &str, make: impl Fn(Scope) -> S) {
    let runs = std::env::var("PALISADE_STORE_RUNS").map_or(50, |runs| runs.parse().unwrap());
    let (fenced, unfenced) = check(make, runs);
    println!("{name}: {fenced:?}");
    println!("{name}, without a fence: {unfenced:?}");
}
