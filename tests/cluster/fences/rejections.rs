//! Tests the reports that resources send to the cluster about the writes that they have rejected. Every node shows the reports,
//! their rate is limited, and a stale holder that keeps writing is shown as a rejection storm.

use std::sync::Arc;
use std::time::{Duration, Instant};

use palisade_client::Client;
use palisade_core::ids::{ClientName, ClusterId, ResourceName};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::stats::FenceStats;
use palisade_fence::verifier::Verifier;
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, error_name, eventually, hold, name, status_name};
use serde_json::{Value, json};

const LOCK: &str = "reported/orders";

/// A service that checks sequencers with a fence.
struct Service {
    fence: Fence<MemoryResource<Vec<u64>>>,
    verifier: Verifier,
}

impl Service {
    async fn start(client: &Client, stats: &Arc<FenceStats>) -> Self {
        // A follower can be ready before it has applied the entry with the cluster ID.
        let id = async || client.status(true).await.unwrap().cluster_id.parse::<ClusterId>().ok();
        let cluster = eventually("the node knows the cluster ID", id).await;
        let keys = KeySet::from_jwks(&client.keys().await.unwrap()).unwrap();
        let fence = Fence::new(MemoryResource::new(Vec::new()), Scope::new(cluster, name(LOCK)));
        Self { fence: fence.with_stats(stats.clone()), verifier: Verifier::new(cluster, keys) }
    }

    /// Returns whether a write with this sequencer was accepted. Otherwise, it must have been rejected as stale.
    fn accepts(&self, sequencer: &str) -> bool {
        let presented = self.verifier.verify(sequencer).unwrap();
        let written = self.fence.write(&presented, |tokens| {
            tokens.push(presented.statement().token.get());
            Ok(())
        });
        assert!(written.as_ref().err().is_none_or(|error| error.is_stale()), "{written:?}");
        written.is_ok()
    }
}

/// Acquires and releases the lock. Returns the sequencer and the token.
async fn hold_once(live: &Live, client: &str) -> (String, u64) {
    let mut config = live.client_config();
    config.name = ClientName::new(client).unwrap();
    let client = Client::new(config).unwrap();
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, LOCK).await;
    let (sequencer, token) = (guard.sequencer().await.unwrap(), guard.token().get());
    guard.release().await.unwrap();
    client.close().await;
    (sequencer, token)
}

/// Returns the first stale holder that a node reports for the lock.
async fn first_rejection(live: &Live, node: usize) -> Option<Value> {
    let answer = live.http(node).get(&format!("/v1/get_lock?lock={LOCK}")).await?;
    answer.json()["lock"]["rejections"].get(0).cloned()
}

/// Returns the sum of a metric over all nodes.
async fn sum(live: &Live, series: &str) -> f64 {
    let mut sum = 0.0;
    for node in 0..live.cluster.nodes().len() {
        let Some(page) = live.http(node).get("/metrics").await else { continue };
        let values =
            page.body.lines().filter_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok());
        sum += values.sum::<f64>();
    }
    sum
}

fn palisade(live: &Live, node: usize, arguments: &[&str]) -> String {
    let mut command = live.palisade();
    command.args(["--endpoints", live.address(node), "--color", "never"]);
    let output = command.args(arguments).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Returns how often these words occur in the logs of all nodes.
fn logged(live: &Live, words: &str) -> usize {
    (0..live.cluster.nodes().len()).map(|node| live.cluster.log(node).matches(words).count()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_shows_a_rejection_storm() {
    let live = Live::start(3).await;
    let [node, other] = live.followers().await;
    let (client, stats) = (live.client_of(node), Arc::new(FenceStats::default()));
    let service = Service::start(&client, &stats).await;
    let counted = stats.clone();
    let resource = ResourceName::new("orders-db").unwrap();
    let _reporter = client.rejection_reporter(resource, move || counted.take_rejections());
    let (stale_sequencer, stale) = hold_once(&live, "worker-a").await;
    let (newer_sequencer, newer) = hold_once(&live, "worker-b").await;
    assert!(service.accepts(&newer_sequencer));

    // The stale holder keeps writing. Its resource reports to one node, and another node shows the report.
    let rejection = eventually("the other node reports a rejection storm", async || {
        assert!(!service.accepts(&stale_sequencer));
        first_rejection(&live, other).await.filter(|rejection| rejection["storm"] == true)
    })
    .await;
    let holder = &rejection["stale"];
    assert_eq!((&holder["token"], &holder["lowest_accepted"]), (&json!(stale), &json!(newer)));
    assert_eq!((&holder["client"], &rejection["resource"]), (&json!("worker-a"), &json!("orders-db")));
    assert_eq!((&holder["by_floor"], &rejection["gap_max"]), (&json!(false), &json!(newer - stale)));
    let count = holder["count"].as_u64().unwrap();
    // A storm begins with 10 rejections within 10 s.
    assert!((10..=stats.counts().stale).contains(&count), "{rejection}");
    assert!(holder["session"].as_u64() > Some(0) && holder["number"].as_u64() > Some(0), "{rejection}");

    let accepted = eventually("the cluster shows the writes of the new holder", async || {
        assert!(service.accepts(&newer_sequencer));
        let request = v1::ListWritesRequest { lock: LOCK.to_owned(), ..Default::default() };
        client.list_writes(request).await.ok()?.writes.pop()?.accepted
    })
    .await;
    assert_eq!((accepted.token, accepted.client.as_str()), (newer, "worker-b"));

    let who = palisade(&live, other, &["who", LOCK]);
    let line = format!("rejected: worker-a, token {stale} below high-water mark {newer}, ");
    assert!(who.contains(&line) && who.contains("STORM"), "{who}");
    let top = palisade(&live, other, &["top", "--once"]);
    assert!(top.contains(&format!("{LOCK}  {line}")), "{top}");
    let incidents = palisade(&live, other, &["incidents", "reported/"]);
    let token = stale.to_string();
    let row = |line: &&str| line.starts_with(LOCK) && line.contains("orders-db") && line.contains(&token);
    assert!(incidents.lines().any(|line| row(&line)), "{incidents}");
    assert!(incidents.contains("reported by resources"), "{incidents}");
    let document = palisade(&live, other, &["-o", "json", "incidents"]);
    let document: Value = serde_json::from_str(&document).unwrap();
    assert_eq!(document["rejections"]["rejections"][0]["stale"]["token"], stale);

    assert!(sum(&live, r#"palisade_resource_rejections_total{reason="high_water_mark"}"#).await >= 10.0);
    assert!(sum(&live, "palisade_resource_rejection_gap_entries_count").await >= 1.0);
    assert!(sum(&live, "palisade_rejection_storms_active ").await >= 1.0);
    let begun = sum(&live, "palisade_rejection_storms_total").await;
    assert_eq!(logged(&live, "rejection storm began") as f64, begun, "each storm is logged once");
    assert!(logged(&live, "rejected by a resource") >= 1, "the audit log has the rejection");

    // The stale holder has stopped.
    eventually("the storm has ended", async || {
        let over = first_rejection(&live, other).await.is_none_or(|rejection| rejection["storm"] == false);
        (over && sum(&live, "palisade_rejection_storms_active ").await == 0.0).then_some(())
    })
    .await;
    client.close().await;
}

/// Returns a report that says: the resource has rejected `count` writes with this token, because it requires at least 1,000.
fn report(token: u64, count: u64) -> v1::ReportRejectionsRequest {
    let stale = v1::StaleRejection {
        lock: LOCK.to_owned(),
        token,
        lowest_accepted: 1_000,
        client: "worker-a".to_owned(),
        count,
        ..v1::StaleRejection::default()
    };
    let resource = "orders-db".to_owned();
    v1::ReportRejectionsRequest { resource, stale: vec![stale], ..v1::ReportRejectionsRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_are_rate_limited_for_each_resource() {
    let live = Live::start_with(1, &["--reports-per-second", "1"]).await;
    let mut service = LockServiceClient::new(live.channel(0));
    let flooded =
        eventually("the next report fails", async || service.report_rejections(report(34, 1)).await.err())
            .await;
    assert_eq!(status_name(&flooded), "RATE_LIMITED");
    let over_http = eventually("the next report over HTTP fails", async || {
        let body = json!({ "resource": "orders-db", "others": [{ "reason": "forged", "count": 1 }] });
        let answer = live.http(0).post("/v1/report_rejections", &body).await?;
        (answer.status == 429).then_some(answer)
    })
    .await;
    assert!(over_http.head.contains("retry-after: "), "{over_http:?}");
    // On a stream, other requests in the same frame succeed.
    let mut raw = live.raw(0).await;
    eventually("the next report on a stream fails", async || {
        let reported = raw.request(0, Op::ReportRejections(report(34, 1)));
        let read = raw.request(0, Op::GetLock(v1::GetLockRequest { lock: LOCK.to_owned() }));
        let (report_tag, read_tag) = (reported.tag, read.tag);
        raw.send(v1::ClientFrame { requests: vec![reported, read], ..v1::ClientFrame::default() }).await;
        let report_response = raw.response(report_tag).await;
        let read_response = raw.response(read_tag).await;
        assert!(matches!(read_response.result, Some(ResponseBody::GetLock(_))), "{read_response:?}");
        (error_name(&report_response) == "RATE_LIMITED").then_some(())
    })
    .await;
    // The client library waits as long as the error says, and succeeds.
    let client = live.client(Duration::from_secs(60));
    let resource = ResourceName::new("orders-db").unwrap();
    let empty = palisade_core::rejections::Rejections::default();
    tokio::time::timeout(WAIT_TIMEOUT, client.report_rejections(&resource, empty, Duration::ZERO))
        .await
        .expect("the report is accepted in time")
        .unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_reports_needs_one_log_entry_a_second() {
    // 0 reports per second means that there is no limit.
    let live = Live::start_with(1, &["--reports-per-second", "0"]).await;
    let mut service = LockServiceClient::new(live.channel(0));
    let client = live.client_of(0);
    let (began, before) = (Instant::now(), applied(&client).await);
    for token in 1..=200 {
        service.report_rejections(report(token, 1)).await.unwrap();
    }
    let entries = applied(&client).await - before;
    // The leader also writes a few entries of its own.
    assert!(entries <= began.elapsed().as_secs() + 5, "{entries}");
    let list = client.list_rejections(v1::ListRejectionsRequest::default()).await.unwrap();
    assert_eq!((list.rejections.len(), list.more), (100, true));

    let many =
        v1::ReportRejectionsRequest { stale: vec![report(34, 1).stale[0].clone(); 257], ..report(34, 1) };
    // Each of these reports is invalid. The first has too many holders, the second a token that isn't stale, the third a count
    // of 0, and the last no resource name.
    for refused in [
        many,
        report(1_000, 1),
        report(34, 0),
        v1::ReportRejectionsRequest { resource: String::new(), ..report(34, 1) },
    ] {
        let status = service.report_rejections(refused).await.unwrap_err();
        assert_eq!(status_name(&status), "BAD_ARGUMENT", "{status}");
    }
}

/// Returns the index of the last log entry that the cluster has applied.
async fn applied(client: &Client) -> u64 {
    eventually("the leader responds", async || client.get_lock(&name(LOCK)).await.ok()).await.index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_survive_a_killed_leader() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let accepted = v1::AcceptedWrites { lock: LOCK.to_owned(), token: 1_000, count: 3, ..Default::default() };
    let body = json!(v1::ReportRejectionsRequest { accepted: vec![accepted], ..report(34, 20) });
    // An unplanned election can lose a report before it is in the log. Then the test starts again.
    for _ in 0..3 {
        let before = applied(&client).await;
        let send = async || {
            live.http(0).post("/v1/report_rejections", &body).await.filter(|sent| sent.status == 200)
        };
        eventually("the leader accepts the report", send).await;
        eventually("the log has grown", async || (applied(&client).await > before).then_some(())).await;
        let (leader, term) = live.leader_and_term().await;
        live.cluster.kill(leader);
        live.leader_after(term).await;
        let mut lock =
            eventually("the new leader responds", async || client.get_lock(&name(LOCK)).await.ok()).await;
        if let Some(rejection) = lock.rejections.pop() {
            assert_eq!((rejection.stale.unwrap().token, rejection.storm), (34, false));
            let request = v1::ListWritesRequest { lock: LOCK.to_owned(), ..Default::default() };
            let list =
                eventually("the writes are listed", async || client.list_writes(request.clone()).await.ok())
                    .await;
            assert_eq!(list.writes[0].accepted.as_ref().unwrap().token, 1_000);
            return;
        }
        live.cluster.start_node(leader).unwrap();
        live.ready().await;
    }
    panic!("no new leader knew the report");
}
