//! Damages old entries in the logs of running nodes. Only their own checks, or a lagging follower, make them read these.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold, name};

use super::large_entries::{start_with, write_metadata};

const MARK: &str = "a-sector-that-goes-bad";

fn damage(live: &Live, node: usize) {
    let path = live.cluster.data_directory(node).join("log/segment-000000");
    let at = fs::read(&path).unwrap().windows(MARK.len()).position(|text| text == MARK.as_bytes()).unwrap();
    fs::File::options().write(true).open(path).unwrap().write_all_at(b"?", at as u64).unwrap();
}

async fn wait_for_repair(live: &Live, node: usize) {
    let has_repaired = async || {
        live.http(node).get("/metrics").await?.body.contains("palisade_log_repairs_total 1").then_some(())
    };
    eventually("the node counts its repair", has_repaired).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_repairs_its_logs_and_survives_a_power_failure() {
    let mut live =
        start_with(3, &["PALISADE_TEST_CHECK_MS=1000", "PALISADE_TEST_SEGMENT_BYTES=262144"], &[]).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    write_metadata(&session, MARK, 2).await;
    let (leader, [follower, intact]) = (live.leader().await, live.followers().await);
    let applied = live.status(leader).await.unwrap().nodes[0].applied;
    eventually("the follower has the entries", async || {
        (live.status(follower).await?.nodes[0].applied >= applied).then_some(())
    })
    .await;
    for node in [leader, follower] {
        damage(&live, node);
        wait_for_repair(&live, node).await;
    }
    let count_repairs = async || {
        let problems = live.client_of(intact).status(false).await.ok()?.problems;
        (problems.iter().filter(|problem| problem.code == "log_repaired").count() == 2).then_some(())
    };
    eventually("the third node reports both repairs", count_repairs).await;
    live.cluster.kill_all();
    live.cluster.start_all().unwrap();
    live.ready().await;
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_sends_a_snapshot_in_place_of_a_damaged_entry() {
    let mut live = Live::start(3).await;
    let (leader, [behind, other]) = (live.leader().await, live.followers().await);
    live.cluster.kill(behind);
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    // Nodes keep their last MiB of entries in memory.
    write_metadata(&session, MARK, 30).await;
    [leader, other].into_iter().for_each(|node| damage(&live, node));
    live.cluster.start_node(behind).unwrap();
    live.node_ready(behind).await;
    wait_for_repair(&live, live.leader().await).await;
    assert_eq!([leader, other].map(|node| live.cluster.ended(node)), [None, None]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_does_not_wait_for_a_follower_that_needs_it() {
    let mut live = Live::start(3).await;
    let (leader, [behind, other]) = (live.leader().await, live.followers().await);
    live.cluster.kill(behind);
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    write_metadata(&session, MARK, 30).await;
    live.cluster.kill(other);
    // This request ends the file with an entry that only the lagging follower can commit.
    let uncommitted = session.lock(name("uncommitted")).acquire();
    assert!(!matches!(tokio::time::timeout(Duration::from_millis(500), uncommitted).await, Ok(Ok(_))));
    damage(&live, leader);
    live.cluster.start_node(behind).unwrap();
    live.node_ready(behind).await;
    hold(&session, "orders").await.release().await.unwrap();
    wait_for_repair(&live, leader).await;
}
