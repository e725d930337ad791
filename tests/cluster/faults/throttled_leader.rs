//! Lets the leader's process run for only a sixth of the time. It must transfer the leadership to a node that runs normally.

use std::time::{Duration, Instant};

use palisade_server::Timing;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, time_limit};

/// How long the leader runs between two pauses.
const RUN_TIME: Duration = Duration::from_millis(40);
/// How long each pause takes. It is shorter than an election timeout, so the followers still get heartbeats often enough and
/// start no election.
const PAUSE_TIME: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_leader_transfers_the_leadership() {
    // With these election timeouts, the followers just tolerate the pauses.
    let (election_min, election_max) = (Duration::from_millis(320), Duration::from_millis(333));
    let timing = Timing { election_min, election_max, ..Timing::default() };
    let live = Live::prepare_with_timing(3, timing).started().await;
    // On a busy machine, the followers respond unevenly too, and the leader stays until that ends.
    let deadline = Instant::now() + time_limit(2 * WAIT_TIMEOUT);
    let (mut leader, mut term) = live.leader_and_term().await;
    while !live.cluster.log(leader).contains("transferring the leadership") {
        assert!(Instant::now() < deadline, "node {leader} still leads:\n{}", live.cluster.log(leader));
        for _ in 0..20 {
            live.cluster.pause(leader);
            tokio::time::sleep(PAUSE_TIME).await;
            live.cluster.wake(leader);
            tokio::time::sleep(RUN_TIME).await;
        }
        // On a busy machine, the followers may elect a new leader before the transfer. Then throttle that one.
        if let Some((now, newer)) = live.leader_now().await
            && newer > term
            && !live.cluster.log(leader).contains("transferring the leadership")
        {
            (leader, term) = (now, newer);
        }
    }
    assert_ne!(live.leader_after(term).await, leader);
}
