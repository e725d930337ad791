//! Throttles the leader: its process runs for only a sixth of the time, or its snapshots hang until its log is full. It must
//! transfer the leadership to a node that runs normally.

use std::time::{Duration, Instant};

use palisade_server::Timing;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, hold, time_limit};

use super::large_entries::write_metadata;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_snapshot_hangs_reports_it_and_hands_over() {
    let mut live = Live::prepare(3);
    for node in 0..3 {
        let hangs = format!("PALISADE_TEST_SNAPSHOTS_HANG={}", u8::from(node == 0));
        live.cluster.wrap(node, vec!["env".into(), "PALISADE_TEST_LOG_BYTES=131072".into(), hangs]);
    }
    let live = live.started().await;
    let (client, hung) = (live.client(Duration::from_secs(60)), &live.cluster.nodes()[0].name);
    eventually("the first node leads", async || client.move_leader(hung).await.ok()).await;
    let session = client.open_session().await.unwrap();
    // These 460 kB are between the two limits, so the leader refuses acquires, but lets the holders finish.
    write_metadata(&session, "x", 7).await;

    let is_reported = async || {
        let problems = live.client_of(1).status(false).await.ok()?.problems;
        problems.into_iter().find(|problem| problem.code == "snapshot_failed" && problem.node == *hung)
    };
    let problem = eventually("another node reports the full log", is_reported).await;
    assert!(problem.text.contains("size limit"), "{}", problem.text);
    assert!(live.cluster.log(0).contains("size limit"), "{}", live.cluster.log(0));
    eventually("another node leads", async || live.leader_now().await.filter(|(leader, _)| *leader != 0))
        .await;
    hold(&session, "orders").await.release().await.unwrap();
}
