//! Grows a cluster from one node to three. The first node then loses its disk, and starts with its old command, which lists only
//! itself. The two others have the only good data, and must keep serving.

use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold, holder, init, name};

async fn grown_cluster() -> Live {
    let mut live = Live::start(1).await;
    live.join_node().await;
    live.join_node().await;
    live.wait_for_members(&[0, 1, 2], &[]).await;
    live
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_joins_the_cluster_that_calls_it() {
    let mut live = grown_cluster().await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "payout").await;
    let (_, term) = live.leader_and_term().await;
    live.cluster.kill(0);
    live.cluster.wipe(0).unwrap();
    live.leader_after(term).await;
    live.cluster.start_node(0).unwrap();
    live.node_ready(0).await;
    assert_eq!(live.cluster.log(0).matches("created the cluster").count(), 1, "{}", live.cluster.log(0));
    let lock = live.client_of(0).get_lock(&name("payout")).await.unwrap();
    assert_eq!(holder(&lock).unwrap().1, guard.token().get());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_waits_for_a_cluster_that_is_down() {
    let mut live = grown_cluster().await;
    let base = live.status(1).await.unwrap().token_base;
    live.cluster.kill_all();
    live.cluster.wipe(0).unwrap();
    live.cluster.start_node(0).unwrap();
    eventually("the node waits", async || live.http(0).get("/health").await?.body.find("palisade init"))
        .await;
    live.cluster.start_node(1).unwrap();
    live.cluster.start_node(2).unwrap();
    eventually("the node joins", async || live.status(0).await.filter(|status| status.token_base == base))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_cluster_of_one_node_gives_way() {
    let mut live = grown_cluster().await;
    let base = live.status(1).await.unwrap().token_base;
    // The others are down, so nothing keeps an admin from initializing the empty node by mistake.
    live.cluster.kill_all();
    live.cluster.wipe(0).unwrap();
    live.cluster.start_node(0).unwrap();
    init(&live.cluster, 0).await;
    live.cluster.start_all().unwrap();
    live.wait_for_refusal(0, "has created a second cluster").await;
    for node in [1, 2] {
        let status =
            eventually("the node serves", async || live.status(node).await.filter(|status| status.serving))
                .await;
        assert_eq!(status.token_base, base);
    }
}
