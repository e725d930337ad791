//! Keeps the tests independent of the machine's speed.
//!
//! With the production timers, a node that gets no CPU time for half a second starts an election that its test doesn't expect.
//! So test clusters have slow timers, and `cargo test` ignores limits on real time. The step `timing` of `.ci/run` sets
//! `PALISADE_CHECK_TIMES`, and repeats each file that calls [`assert_in_time`] or [`time_limit`] while nothing else runs.
//! There, the nodes have the production timers, and the limits apply.

use std::time::Duration;

use palisade_server::Timing;

/// With these timers, followers tolerate a leader that is silent for 2.5 s. A node's other deadlines grow by the same factor as
/// `election_max`, and must stay below [`super::WAIT_TIMEOUT`].
const SLOW: Timing = Timing {
    heartbeat: Duration::from_millis(200),
    election_min: Duration::from_millis(1_000),
    election_max: Duration::from_millis(1_500),
};

fn checks_times() -> bool {
    std::env::var_os("PALISADE_CHECK_TIMES").is_some()
}

/// Returns the timers of a test cluster that doesn't ask for others.
pub(super) fn usual_timing() -> Timing {
    if checks_times() { Timing::default() } else { SLOW }
}

/// Panics in the step `timing` if `what` has taken `limit` or longer, and does nothing elsewhere. Where you can, also
/// assert the cause, or make the slow path take an hour, so that `cargo test` notices the fault too.
#[track_caller]
pub fn assert_in_time(what: &str, took: Duration, limit: Duration) {
    assert!(took < limit || !checks_times(), "{what} took {took:?}, but the limit is {limit:?}");
}

/// Returns `limit` in the step `timing`, and ten minutes elsewhere. Use it for a limit that the product enforces, such as a TTL.
pub fn time_limit(limit: Duration) -> Duration {
    if checks_times() { limit } else { Duration::from_secs(600) }
}
