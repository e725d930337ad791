//! Tests that only `palisade init` creates a cluster, and that it creates exactly one.

use std::time::Duration;

use palisade_client::{CredentialKind, Principal};
use palisade_core::command::ClusterVersion;
use palisade_testkit::live::{Live, eventually, new_key};
use serde_json::json;

use super::mistakes::create_cluster_of_one;
use super::status::{run, wait_for_output};

/// Long enough for several calls between nodes to time out.
const PAUSE: Duration = Duration::from_secs(3);

fn start_nodes(live: &mut Live, nodes: &[usize]) {
    nodes.iter().for_each(|&node| live.cluster.start_node(node).unwrap());
}

/// Asks one node for the lock `orders` in a new session, and returns whether it is granted.
async fn grants(live: &Live, node: usize) -> bool {
    let response = live.http(node).post("/v1/lock", &json!({ "key": new_key(), "lock": "orders" })).await;
    response.unwrap().status == 200
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_disks_grant_nothing_until_root_runs_init() {
    let mut live = Live::prepare(1);
    start_nodes(&mut live, &[0]);
    eventually("the log says it", async || live.cluster.log(0).find("waiting for `palisade init`")).await;
    for command in ["status", "doctor"] {
        wait_for_output(&live, command, 1, &["palisade init"]).await;
    }
    let refused = live.http_as(0, None).post("/v1/init", &json!({ "request_id": 1 })).await.unwrap();
    assert_eq!(refused.status, 401, "{refused:?}");
    let health = live.http(0).get("/health").await.unwrap();
    assert!(health.status == 503 && health.body.contains("palisade init"), "{health:?}");
    let refused =
        live.http(0).post("/v1/lock", &json!({ "key": new_key(), "lock": "orders" })).await.unwrap();
    assert!(refused.status == 503 && refused.body.contains("palisade init"), "{refused:?}");

    let (code, text) = run(&live, "init").await;
    assert_eq!(code, 0, "{text}");
    assert!(grants(&live, 0).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_fails_on_an_existing_cluster_and_for_a_worker() {
    let live = Live::start(1).await;
    let (code, text) = run(&live, "init").await;
    assert!(code == 1 && text.contains("already exists"), "{code}: {text}");

    let (root, worker) = (live.client(Duration::from_secs(60)), Principal::new("worker").unwrap());
    let added =
        root.add_principal(&worker, &["acquire x".parse().unwrap()], CredentialKind::AccessToken).await;
    let context = live.context_file(&added.unwrap().access_token);
    let output = live.palisade_as(&context).arg("init").output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_inits_create_one_cluster_that_a_node_rejoins() {
    let mut live = Live::prepare(3);
    start_nodes(&mut live, &[0, 1, 2]);
    let [at_n2, at_n3] = [1, 2].map(|node| format!("init --endpoints {}", live.address(node)));
    let mut results: [_; 2] = tokio::join!(run(&live, &at_n2), run(&live, &at_n3)).into();
    results.sort();
    assert!(matches!(&results, [(0, _), (1, text)] if text.contains("already exists")), "{results:?}");
    live.ready().await;
    let base = live.status(0).await.unwrap().token_base;

    live.cluster.wipe(0).unwrap();
    start_nodes(&mut live, &[0]);
    live.ready().await;
    for node in 0..3 {
        assert_eq!(eventually("the node responds", async || live.status(node).await).await.token_base, base);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_and_pausing_member_only_delays_init() {
    let mut live = Live::prepare(3);
    start_nodes(&mut live, &[0, 1]);
    let mut init =
        tokio::process::Command::from(live.palisade()).arg("init").kill_on_drop(true).spawn().unwrap();
    wait_for_output(&live, "status", 1, &["waiting for all initial members"]).await;
    assert!(!grants(&live, 0).await && init.try_wait().unwrap().is_none());

    start_nodes(&mut live, &[2]);
    eventually("n1 creates the cluster", async || live.cluster.log(0).find("created the cluster")).await;
    live.pause(2).await;
    tokio::time::sleep(PAUSE).await;
    live.cluster.wake(2);
    assert!(init.wait().await.unwrap().success());
    live.ready().await;
    assert_eq!(live.status(0).await.unwrap().cluster_version, u32::from(ClusterVersion::CURRENT.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn separate_clusters_stop_granting_until_one_is_left() {
    let mut live = Live::prepare(3);
    for node in 0..3 {
        create_cluster_of_one(&live, node).await;
    }
    start_nodes(&mut live, &[0, 1, 2]);
    for node in 0..3 {
        eventually("the node notices", async || live.cluster.log(node).find("separate cluster")).await;
        assert!(!grants(&live, node).await, "n{} must not grant", node + 1);
    }

    for node in [1, 2] {
        live.cluster.wipe(node).unwrap();
    }
    start_nodes(&mut live, &[1, 2]);
    live.ready().await;
    eventually("the survivor grants", async || grants(&live, 0).await.then_some(())).await;
}
