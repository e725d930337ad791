//! Stops, kills, pauses and disconnects the leader.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::cluster::{Cluster, NODES};
use crate::docker::docker;
use crate::grants::Grants;
use crate::wait_until;

/// How long the leader stays paused. It is longer than the default lease of 10 s, which the client uses.
const LONGER_THAN_LEASE: Duration = Duration::from_secs(11);

/// On SIGTERM, the leader first transfers its leadership, and then exits.
pub(crate) async fn a_stopped_leader_transfers_its_leadership(cluster: &Cluster, grants: &Grants) {
    let (leader, term) = cluster.leader().await;
    let fault = Instant::now();
    cluster.compose(&["stop", leader]).await;
    let container = cluster.container(leader).await;
    assert_eq!(docker(&["inspect", "--format", "{{.State.ExitCode}}", &container]).await, "0");
    let log = cluster.compose(&["logs", leader]).await;
    assert!(log.contains("transferred the leadership"), "{log}");
    wait_for_new_leader(cluster, leader, term).await;
    grants.wait_for_grants().await;
    grants.assert_no_long_gap_since(fault, "the leader is stopped");
    start_again(cluster, leader).await;
}

pub(crate) async fn a_leader_is_killed(cluster: &Cluster, grants: &Grants) {
    let (leader, term) = cluster.leader().await;
    let fault = Instant::now();
    docker(&["kill", &cluster.container(leader).await]).await;
    wait_for_new_leader(cluster, leader, term).await;
    grants.wait_for_grants().await;
    grants.assert_no_long_gap_since(fault, "the leader is killed");
    start_again(cluster, leader).await;
}

/// Pauses the leader for longer than a lease. After the pause, it must notice that it was replaced, and catch up.
pub(crate) async fn a_leader_is_paused(cluster: &Cluster, grants: &Grants) {
    let (leader, term) = cluster.leader().await;
    let container = cluster.container(leader).await;
    let fault = Instant::now();
    docker(&["pause", &container]).await;
    wait_for_new_leader(cluster, leader, term).await;
    sleep(LONGER_THAN_LEASE).await;
    docker(&["unpause", &container]).await;
    grants.wait_for_grants().await;
    cluster.wait_for_all_nodes(leader).await;
    grants.wait_for_grants().await;
    grants.assert_no_long_gap_since(fault, "the leader is paused");
    cluster.wait_until_healthy(leader).await;
}

/// Disconnects the leader from both networks. It must report that it has no quorum, and rejoin when it is connected again.
pub(crate) async fn a_leader_is_disconnected(cluster: &Cluster, grants: &Grants) {
    let (leader, term) = cluster.leader().await;
    let (container, network) = (cluster.container(leader).await, cluster.network());
    let fault = Instant::now();
    docker(&["network", "disconnect", &cluster.peer_network(), &container]).await;
    docker(&["network", "disconnect", &network, &container]).await;
    wait_for_new_leader(cluster, leader, term).await;
    wait_until("the disconnected node has no quorum", async || {
        let arguments =
            ["exec", container.as_str(), "palisade", "status", "--local", "--endpoints", "127.0.0.1:7170"];
        let status = crate::docker::run("docker", &arguments, &[]).await;
        status.status.code() == Some(1) && String::from_utf8_lossy(&status.stdout).starts_with("No quorum")
    })
    .await;
    grants.wait_for_grants().await;
    docker(&["network", "connect", "--alias", leader, &network, &container]).await;
    docker(&[
        "network",
        "connect",
        "--alias",
        &format!("{leader}-peer"),
        &cluster.peer_network(),
        &container,
    ])
    .await;
    cluster.wait_for_all_nodes(&other_node(leader)).await;
    grants.wait_for_grants().await;
    grants.assert_no_long_gap_since(fault, "the leader is disconnected");
    cluster.wait_until_healthy(leader).await;
}

/// Waits until another node leads in a later term.
async fn wait_for_new_leader(cluster: &Cluster, leader: &str, term: u64) {
    wait_until("another node leads", async || {
        let (next, later) = cluster.leader().await;
        next != leader && later > term
    })
    .await;
}

/// Starts a node again, and waits until it has caught up.
async fn start_again(cluster: &Cluster, node: &str) {
    cluster.compose(&["start", node]).await;
    cluster.wait_until_healthy(node).await;
    cluster.wait_for_all_nodes(node).await;
}

/// Returns the name of any node other than `node`.
fn other_node(node: &str) -> String {
    NODES.into_iter().find(|name| *name != node).unwrap_or(node).to_owned()
}
