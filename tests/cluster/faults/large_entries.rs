//! Writes far more bytes than the log may keep, in far fewer entries than would cause a snapshot.

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use palisade_client::Session;
use palisade_testkit::live::{Live, eventually, hold};

/// Starts nodes with these environment variables.
pub(super) async fn start_with(count: usize, variables: &[&str], flags: &[&str]) -> Live {
    let mut live = Live::prepare(count);
    live.cluster = live.cluster.with_arguments(flags);
    for node in 0..count {
        live.cluster.wrap(node, ["env"].iter().chain(variables).map(|word| word.to_string()).collect());
    }
    live.started().await
}

/// Adds about 4 kB to the log, 16 times per round.
pub(super) async fn write_metadata(session: &Session, text: &str, rounds: usize) {
    let metadata = text.repeat(4_000 / text.len());
    join_all((0..16).map(async |number| {
        let guard = hold(session, &format!("import/{number}")).await;
        for _ in 0..rounds {
            guard.set_metadata(&metadata).await.unwrap();
        }
        guard.release().await.unwrap();
    }))
    .await;
}

const SMALL_LOG: &[&str] = &["PALISADE_TEST_LOG_BYTES=131072", "PALISADE_TEST_SEGMENT_BYTES=131072"];

fn bytes_in(live: &Live, node: usize, folder: &str) -> u64 {
    let files = fs::read_dir(live.cluster.data_directory(node).join(folder)).unwrap();
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_small_while_a_follower_is_frozen() {
    let live = start_with(3, SMALL_LOG, &[]).await;
    let (leader, [frozen, other]) = (live.leader().await, live.followers().await);
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    live.pause(frozen).await;
    write_metadata(&session, "x", 100).await;
    for node in [leader, other] {
        assert!(bytes_in(&live, node, "log") < 3 << 20, "the log has most of the 6 MiB");
    }
    live.cluster.wake(frozen);
    let has_snapshot = async || (live.status(frozen).await?.nodes[0].snapshots_installed > 0).then_some(());
    eventually("the follower gets a snapshot", has_snapshot).await;
    live.node_ready(frozen).await;
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explicit_option_keeps_its_meaning() {
    for (flag, has_snapshots) in
        [("--snapshot-count=500000", false), ("--snapshot-catchup-entries=200000", true)]
    {
        let live = start_with(1, SMALL_LOG, &[flag]).await;
        let client = live.client(Duration::from_secs(60));
        write_metadata(&client.open_session().await.unwrap(), "x", 60).await;
        let is_done = async || ((bytes_in(&live, 0, "snapshots") > 0) == has_snapshots).then_some(());
        eventually("only the default count allows early snapshots", is_done).await;
        assert!(bytes_in(&live, 0, "log") > 60 * 16 * 4_000, "{flag} has lost entries");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_grew_without_a_limit_shrinks_after_a_restart() {
    for engine in ["--storage=segments", "--storage=sled"] {
        let mut live = start_with(1, &SMALL_LOG[1..], &[engine]).await;
        let client = live.client(Duration::from_secs(60));
        let session = client.open_session().await.unwrap();
        let guard = hold(&session, "orders").await;
        write_metadata(&session, "x", 20).await;
        live.cluster.kill(0);
        live.cluster.wrap(0, ["env"].iter().chain(SMALL_LOG).map(|word| word.to_string()).collect());
        live.cluster.start_node(0).unwrap();
        eventually("the node takes a snapshot", async || (bytes_in(&live, 0, "snapshots") > 0).then_some(()))
            .await;
        guard.release().await.unwrap();
    }
}
