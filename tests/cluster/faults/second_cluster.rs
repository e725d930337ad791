//! Grows a cluster from one node to three. The first node then loses its disk, and starts with its old command, which lists only
//! itself. The two others have the only good data, and must keep serving.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use palisade_core::ids::{ClusterName, NodeName};
use palisade_host::{Host, ManualClock};
use palisade_server::{InitialMember, KeySource, Node, ServerConfig};
use palisade_testkit::live::{Live, eventually, hold, holder, name};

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

/// The guarantee allows 0.6 s. The empty node runs in this process, so that its clock can stop just before that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_joins_a_cluster_that_calls_it_after_590_ms() {
    let mut live = grown_cluster().await;
    let base = live.status(1).await.unwrap().token_base;
    live.cluster.kill_all();
    let clock = Arc::new(ManualClock::default());
    clock.advance(UNIX_EPOCH.elapsed().unwrap());
    let node =
        Node::start(empty_founder(&live), Host { clock: clock.clone(), ..Host::system() }).await.unwrap();
    clock.advance(Duration::from_millis(590));
    // The node tries several times per second to create a cluster.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(node.replica().members().is_empty());
    live.cluster.start_node(1).unwrap();
    live.cluster.start_node(2).unwrap();
    eventually("the node joins", async || live.status(0).await.filter(|status| status.token_base == base))
        .await;
}

fn empty_founder(live: &Live) -> ServerConfig {
    let first = &live.cluster.nodes()[0];
    let name = NodeName::new(&first.name).unwrap();
    let members = vec![InitialMember { name: name.clone(), peer_address: first.peer_address.clone() }];
    let mut config = ServerConfig::new(name, ClusterName::new("test").unwrap(), members);
    config.key = Some(KeySource::File(live.cluster.key_file()));
    config.listen = first.client_address.clone();
    config.peer_listen = first.peer_address.clone();
    config
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_cluster_of_one_node_gives_way() {
    let mut live = grown_cluster().await;
    let base = live.status(1).await.unwrap().token_base;
    // The others are down, so nobody calls the empty node.
    live.cluster.kill_all();
    live.cluster.wipe(0).unwrap();
    live.cluster.start_node(0).unwrap();
    live.node_ready(0).await;
    live.cluster.start_all().unwrap();
    live.wait_for_refusal(0, "has created a second cluster").await;
    for node in [1, 2] {
        let status =
            eventually("the node serves", async || live.status(node).await.filter(|status| status.serving))
                .await;
        assert_eq!(status.token_base, base);
    }
}
