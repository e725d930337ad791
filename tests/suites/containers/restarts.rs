//! Tests that a cluster continues after its containers were restarted, got a new address, or were replaced.

use std::time::Instant;

use crate::cluster::{Cluster, NODES};
use crate::docker::docker;
use crate::grants::Grants;
use crate::wait_until;

/// Restarts each node after the previous one is healthy again.
pub(crate) async fn all_nodes_are_restarted_in_turn(cluster: &Cluster, grants: &Grants) {
    let began = Instant::now();
    for node in NODES {
        cluster.compose(&["restart", node]).await;
        cluster.wait_until_healthy(node).await;
        cluster.wait_for_all_nodes(node).await;
    }
    grants.wait_for_grants().await;
    grants.assert_no_long_gap_since(began, "all nodes are restarted in turn");
}

/// While a node is down, another container takes its IP address. Afterwards, the other nodes must find the node by its name.
pub(crate) async fn a_node_gets_a_new_address(cluster: &Cluster, grants: &Grants) {
    let began = Instant::now();
    let (node, other) = ("n3", "n1");
    let before = cluster.peer_address(node).await;
    cluster.compose(&["stop", node]).await;
    let network = cluster.peer_network();
    // This container doesn't join the cluster. It only takes the address.
    let occupant =
        docker(&["run", "--detach", "--rm", "--network", &network, &cluster.image.name, "dev"]).await;
    cluster.compose(&["start", node]).await;
    let after = cluster.peer_address(node).await;
    assert_ne!(before, after, "the address must have changed");
    cluster.wait_until_healthy(node).await;
    // n1 reports all nodes as reachable only after the cluster has connected to the new address of n3.
    cluster.wait_for_all_nodes(other).await;
    docker(&["rm", "--force", &occupant]).await;
    grants.wait_for_grants().await;
    grants.assert_no_long_gap_since(began, "a node gets a new address");
}

/// Removes all containers and networks, but not the volumes, and creates them again. The cluster must continue with its data.
pub(crate) async fn new_containers_use_the_old_volumes(cluster: &Cluster) {
    let (leader, _) = cluster.leader().await;
    let before = cluster.status(leader).await.unwrap();
    cluster.compose(&["down"]).await;
    cluster.up().await;
    wait_until("the cluster has its data", async || {
        let after = cluster.status("n1").await.unwrap_or_default();
        after.serving && after.cluster_id == before.cluster_id && after.term > before.term
    })
    .await;
    crate::service::each_node_grants(cluster).await;
}
