//! Runs the three nodes of `docker-compose.yml` as containers, with an image from `scripts/image.sh`.
//!
//! Needs: docker with a running daemon, and docker-compose.
//!
//! The single test runs all scenarios one after another on the same cluster, so each scenario must leave three healthy nodes.
//! During the outages and restarts, a client acquires a lock again and again (`grants.rs`). A fault of one node must not
//! interrupt this client for long. At the end, the test removes its image, containers, networks and volumes, even if it has
//! failed.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod cluster;
mod docker;
mod grants;
mod image;
mod outages;
mod paused_worker;
#[path = "../../support/ports.rs"]
mod ports;
mod restarts;
mod service;

use std::time::Duration;

use tokio::time::{Instant, sleep};

use cluster::Cluster;
use grants::Grants;
use image::Image;

/// Maximum time of each wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_containers_survive_the_loss_of_any_one() {
    let image = Image::build().await;
    image.check_size_and_user().await;
    let cluster = Cluster::new(image).await;
    cluster.check_compose_file().await;
    cluster.up().await;
    cluster.create_contexts().await;

    service::each_node_grants(&cluster).await;
    service::lock_works_from_host_and_container(&cluster).await;
    service::clients_reach_neither_peer_ports_nor_the_key(&cluster).await;
    paused_worker::a_paused_workers_write_is_rejected(&cluster).await;
    paused_worker::without_a_fence_the_late_write_is_accepted(&cluster).await;

    let grants = Grants::start(&cluster);
    grants.wait_for_grants().await;
    outages::a_stopped_leader_transfers_its_leadership(&cluster, &grants).await;
    outages::a_leader_is_killed(&cluster, &grants).await;
    outages::a_leader_is_paused(&cluster, &grants).await;
    outages::a_leader_is_disconnected(&cluster, &grants).await;
    restarts::all_nodes_are_restarted_in_turn(&cluster, &grants).await;
    restarts::a_node_gets_a_new_address(&cluster, &grants).await;
    grants.end();
    restarts::new_containers_use_the_old_volumes(&cluster).await;
}

/// Waits until `condition` returns true. `what` describes the condition in the panic message of a timeout.
async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "{what}: not within {WAIT_TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
}
