//! Lets the disk of a leader hang for a while. Its heartbeats need no disk, so the followers don't replace it on their own.
//!
//! The nodes have the production timers, because with slow ones they would tolerate these delays.

use std::time::Duration;

use palisade_proto::v1::node::Role;
use palisade_server::Timing;
use palisade_testkit::live::{Live, eventually, hold};

use super::trace::run_under_strace;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_disk_hangs_hands_over() {
    let mut live = Live::prepare_with_timing(3, Timing::default());
    // The 60th flush takes 10 s.
    run_under_strace(&mut live.cluster, 0, &["-e", "inject=fdatasync,pwritev2:delay_enter=10000000:when=60"]);
    live.cluster.start_all().unwrap();
    live.init().await;
    let client = live.client(Duration::from_secs(60));
    client.move_leader("n1").await.unwrap();
    let session = client.open_session().await.unwrap();
    eventually("n1 hands over", async || {
        hold(&session, "orders").await.release().await.unwrap();
        live.cluster.log(0).contains("transferring the leadership waits_for_disk=true").then_some(())
    })
    .await;
    eventually("another node leads", async || live.leader_now().await.filter(|(node, _)| *node != 0)).await;
    let status = eventually("a node responds", async || client.status(false).await.ok()).await;
    let leaders = status.nodes.iter().filter(|node| node.role() == Role::Leader);
    assert!(leaders.count() <= 1 && status.leader != "n1", "{status:?}");
    drop(hold(&session, "after").await);
    live.node_ready(0).await;
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_node_notices_that_its_disk_hangs() {
    let mut live = Live::prepare_with_timing(1, Timing::default());
    // The start needs fewer flushes, and no client causes any.
    run_under_strace(&mut live.cluster, 0, &["-e", "inject=fdatasync,pwritev2:delay_enter=4000000:when=9+"]);
    live.cluster.start_all().unwrap();
    live.init().await;
    let waits = async || live.http(0).get("/readyz").await?.body.find("waits for its disk");
    eventually("the node isn't ready", waits).await;
}
