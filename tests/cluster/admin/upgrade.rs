//! Upgrades clusters to an artificial next release, which supports cluster version 9 (see `crates/raft/src/version.rs`).

use std::time::Duration;

use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually};

use super::status::{wait_for_output, wait_ready};
use crate::cluster::faults::load::Load;

/// The words to put before `palisade serve` so that it runs as the current release, which supports only cluster version 8.
const OLD: &[&str] = &[];
/// The words to put before `palisade serve` so that it acts as the next release.
const NEXT: &[&str] = &["env", "PALISADE_TEST_NEXT_VERSION=1"];

/// Stops a node if it runs, and starts it as `release`, which is `OLD` or `NEXT`.
fn restart(live: &mut Live, node: usize, release: &[&str]) {
    live.cluster.terminate(node, WAIT_TIMEOUT);
    live.cluster.wrap(node, release.iter().map(|&word| word.to_owned()).collect());
    live.cluster.start_node(node).unwrap();
}

/// Restarts the nodes as `release`, one after another. Waits after each one until the cluster is healthy.
async fn rolling_restart(live: &mut Live, nodes: &[usize], release: &[&str]) {
    for &node in nodes {
        restart(live, node, release);
        wait_ready(live).await;
    }
}

/// Waits until a node reports this cluster version. The version never falls, so a wait for version 8 checks that it hasn't risen.
async fn wait_for_version(live: &Live, node: usize, version: u32) {
    let check = async || live.status(node).await.filter(|status| status.cluster_version == version);
    eventually(&format!("the cluster version is {version}"), check).await;
}

/// Waits until a snapshot covers all that is committed now.
async fn wait_for_snapshot(live: &Live, node: usize) {
    let node_status = async || live.status(node).await?.nodes.pop();
    let committed = eventually("the node responds", node_status).await.committed;
    eventually("the node takes a snapshot", async || {
        node_status().await.filter(|node_status| node_status.snapshot > committed)
    })
    .await;
}

/// Waits until a node exits, and checks that the reason is a cluster version that its release doesn't support.
async fn assert_exits_as_too_old(live: &mut Live, node: usize) {
    let code = eventually("the old program ends", async || live.cluster.ended(node)).await;
    let log = live.cluster.log(node);
    let message = log.lines().rfind(|line| line.starts_with("palisade: ")).unwrap();
    eprintln!("{message}");
    let expected = concat!(
        "the cluster uses version 9, but this binary (",
        env!("CARGO_PKG_VERSION"),
        ") knows only version 8"
    );
    assert!(code == Some(2) && message.contains(expected), "{code:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_raises_the_version_without_loss() {
    let mut live = Live::start_with(3, &["--upgrade-after=2s", "--snapshot-count=50"]).await;
    let load = Load::start(&live, 2, 2).await;
    rolling_restart(&mut live, &[0, 1, 2], NEXT).await;
    wait_for_version(&live, 2, 9).await;
    wait_for_snapshot(&live, 2).await;
    load.finish().await;

    // n3 starts alone with the old release. No other node can tell it the cluster version, so it must find it in its own
    // snapshot.
    live.cluster.kill_all();
    restart(&mut live, 2, OLD);
    assert_exits_as_too_old(&mut live, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_member_blocks_the_upgrade_until_it_starts() {
    let mut live = Live::start_with(3, &["--upgrade-after=0s"]).await;
    rolling_restart(&mut live, &[0, 1], NEXT).await;
    live.cluster.kill(2);
    wait_for_output(&live, "status", 0, &["The cluster version stays 8, because n3 could not be reached"])
        .await;
    wait_for_output(&live, "admin upgrade", 1, &["n3 is unreachable"]).await;
    // In this time, the leader checks twice whether it can raise the version.
    tokio::time::sleep(Duration::from_secs(1)).await;
    wait_for_version(&live, 0, 8).await;
    restart(&mut live, 2, NEXT);
    wait_for_version(&live, 0, 9).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_can_go_back_until_the_admin_upgrades() {
    let mut live = Live::start(3).await;
    rolling_restart(&mut live, &[0, 1, 2], NEXT).await;
    wait_for_output(
        &live,
        "status",
        0,
        &["Healthy", "Cluster version 8 becomes 9 in", "palisade admin upgrade"],
    )
    .await;
    rolling_restart(&mut live, &[2], OLD).await;
    wait_for_output(&live, "status", 0, &["Healthy", "different releases"]).await;
    wait_for_output(&live, "admin upgrade", 1, &["n3 runs", "upgrade it first"]).await;
    rolling_restart(&mut live, &[2], NEXT).await;
    wait_for_output(&live, "admin upgrade", 0, &[]).await;
    wait_for_version(&live, 2, 9).await;
    wait_for_output(&live, "admin upgrade", 0, &["already has version 9"]).await;
    restart(&mut live, 2, OLD);
    assert_exits_as_too_old(&mut live, 2).await;
    rolling_restart(&mut live, &[2], NEXT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_version_ends_a_running_old_node() {
    let mut live = Live::start(3).await;
    rolling_restart(&mut live, &[0, 1], NEXT).await;
    // Unlike `admin upgrade`, `admin settings` raises the version although a node doesn't support it.
    // n3 still runs the old release, and would refuse version 9 if it were the leader. The pause makes another node the leader.
    live.pause(2).await;
    wait_for_output(&live, "admin settings cluster_version=9", 0, &[]).await;
    live.cluster.wake(2);
    assert_exits_as_too_old(&mut live, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_node_that_needs_a_newer_snapshot_ends() {
    let mut live = Live::start_with(3, &["--snapshot-count=20", "--snapshot-catchup-entries=0"]).await;
    rolling_restart(&mut live, &[0, 1], NEXT).await;
    live.cluster.kill(2);
    wait_for_output(&live, "admin settings cluster_version=9", 0, &[]).await;
    let load = Load::start(&live, 2, 0).await;
    wait_for_snapshot(&live, 0).await;
    wait_for_snapshot(&live, 1).await;
    load.finish().await;
    // n3 can learn of version 9 from the leader's snapshot, or from the response to its `Join` call. This test is about the
    // snapshot. Before n3 calls `Join`, it contacts all nodes. The paused follower delays that, so the snapshot usually
    // arrives first.
    live.pause(1 - live.leader().await).await;
    restart(&mut live, 2, OLD);
    assert_exits_as_too_old(&mut live, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_dead_member_unblocks_the_upgrade() {
    let mut live = Live::start_with(3, &["--upgrade-after=0s"]).await;
    rolling_restart(&mut live, &[0, 1], NEXT).await;
    live.cluster.kill(2);
    let learner = live.add_node();
    restart(&mut live, learner, NEXT);
    let hint = [
        "Degraded: n3 has been unreachable for ",
        "n4 is a learner and replaces n3 in ",
        "learner      no",
        "stays 8",
    ];
    wait_for_output(&live, "status", 0, &hint).await;
    wait_for_output(&live, "admin remove-node n3", 0, &[]).await;
    wait_for_version(&live, learner, 9).await;

    let old = live.add_node();
    restart(&mut live, old, OLD);
    assert_exits_as_too_old(&mut live, old).await;
    let members = eventually("the node responds", async || live.members_at(0).await).await;
    assert!(members.iter().all(|member| member.name != "n5"), "the old program must not join: {members:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_releases_bootstrap_with_the_older_version() {
    let mut live = Live::prepare(3);
    restart(&mut live, 0, NEXT);
    let live = live.started().await;
    wait_ready(&live).await;
    wait_for_version(&live, 0, 8).await;
}
