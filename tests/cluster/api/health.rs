//! Tests health checks, metrics, and the published keys.

use std::time::Duration;

use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;
use palisade_testkit::live::{Live, eventually, hold, name};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// Returns the metrics that `docs/reference/metrics.md` lists.
fn documented_metrics() -> Vec<String> {
    let page = include_str!("../../../docs/reference/metrics.md");
    let of_nodes = page.split("## Resource metrics").next().unwrap();
    let rows = of_nodes.lines().filter_map(|line| line.strip_prefix("| `palisade_"));
    rows.filter_map(|row| Some(format!("palisade_{}", row.split_once('`')?.0))).collect()
}

async fn health(live: &Live, node: usize) -> Option<ServingStatus> {
    let request = HealthCheckRequest { service: String::new() };
    let answer: HealthCheckResponse =
        HealthClient::new(live.channel(node)).check(request).await.ok()?.into_inner();
    Some(answer.status())
}

async fn wait_for_health(live: &Live, node: usize, status: ServingStatus) {
    let has_status = async || (health(live, node).await? == status).then_some(());
    eventually("gRPC's health service has the status", has_status).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_serves_health_metrics_and_public_keys() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = session.lock(name("orders")).with_sequencer().acquire().await.unwrap();
    let sequencer = guard.sequencer().await.unwrap();
    for node in 0..3 {
        assert_eq!(live.http(node).get("/livez").await.unwrap().status, 200);
        wait_for_health(&live, node, ServingStatus::Serving).await;

        let metrics = live.http(node).get("/metrics").await.unwrap();
        assert_eq!(metrics.status, 200);
        assert!(metrics.head.contains("content-type: application/openmetrics-text"), "{}", metrics.head);
        assert!(metrics.body.ends_with("# EOF\n"));
        let names = documented_metrics();
        assert!(names.len() > 15, "the page names {names:?}");
        for metric in names {
            assert!(metrics.body.contains(&metric), "{metric} is not exposed:\n{}", metrics.body);
        }

        // Every node that has applied the grant publishes the key that signed the sequencer.
        let keys = eventually("the node publishes the key", async || {
            let keys = live.http(node).get("/.well-known/jwks.json").await?;
            let document: serde_json::Value = serde_json::from_str(&keys.body).unwrap();
            (keys.status == 200 && !document["keys"].as_array()?.is_empty()).then_some(document)
        })
        .await;
        for key in keys["keys"].as_array().unwrap() {
            assert_eq!((key["kty"].as_str(), key["crv"].as_str()), (Some("OKP"), Some("Ed25519")), "{key}");
            assert!(key["kid"].is_string() && key["x"].is_string(), "{key}");
        }
    }
    let keys = KeySet::from_jwks(&client.keys().await.unwrap()).unwrap();
    let cluster = client.status(false).await.unwrap().cluster_id.parse().unwrap();
    let presented = Verifier::new(cluster, keys).verify(&sequencer).unwrap();
    assert_eq!(
        presented.statement().token,
        guard.token(),
        "the resource must read the token from the sequencer"
    );

    // A node without the others is alive, but not ready.
    let [other, _] = live.followers().await;
    let leader = live.leader().await;
    // Kill the follower first. If the leader died first, the two followers could elect the remaining node in the meantime.
    live.cluster.kill(other);
    live.cluster.kill(leader);
    let last = (0..3).find(|node| live.cluster.pid(*node).is_some()).unwrap();
    eventually("the node is not ready", async || {
        (live.http(last).get("/readyz").await?.status == 503).then_some(())
    })
    .await;
    assert_eq!(live.http(last).get("/livez").await.unwrap().status, 200);
    wait_for_health(&live, last, ServingStatus::NotServing).await;
    live.cluster.start_all().unwrap();
    live.ready().await;
    let again = client.open_session().await.unwrap();
    hold(&again, "another").await.release().await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_health_watch_reports_an_unknown_service() {
    let live = Live::start(1).await;
    wait_for_health(&live, 0, ServingStatus::Serving).await;
    let mut client = HealthClient::new(live.channel(0));
    let request = |service: &str| HealthCheckRequest { service: service.to_owned() };
    for (service, expected) in [("", ServingStatus::Serving), ("other", ServingStatus::ServiceUnknown)] {
        let mut updates = client.watch(request(service)).await.unwrap().into_inner();
        assert_eq!(updates.message().await.unwrap().unwrap().status(), expected);
    }
    assert_eq!(client.check(request("other")).await.unwrap_err().code(), tonic::Code::NotFound);
}
