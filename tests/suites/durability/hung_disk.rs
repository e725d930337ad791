//! Lets the disk of a leader hang for a while. Its heartbeats need no disk, so the followers don't replace it on their own.

use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold};

use super::trace::run_under_strace;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_disk_hangs_hands_over() {
    let mut live = Live::prepare(3);
    // The 60th flush takes 10 s.
    run_under_strace(&mut live.cluster, 0, &["-e", "inject=fdatasync,pwritev2:delay_enter=10000000:when=60"]);
    live.cluster.start_all().unwrap();
    live.ready().await;
    let client = live.client(Duration::from_secs(60));
    client.move_leader("n1").await.unwrap();
    let session = client.open_session().await.unwrap();
    eventually("n1 hands over", async || {
        hold(&session, "orders").await.release().await.unwrap();
        live.cluster.log(0).contains("transferring the leadership waits_for_disk=true").then_some(())
    })
    .await;
    eventually("another node leads", async || live.leader_now().await.filter(|(node, _)| *node != 0)).await;
    drop(hold(&session, "after").await);
    live.node_ready(0).await;
    client.close().await;
}
