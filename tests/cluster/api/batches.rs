//! Tests the calls `batch` and `poll`. clients/conformance tests them through the clients.

use std::time::Duration;

use palisade_core::sequencer::Sequencer;
use palisade_core::sequencer_text;
use palisade_testkit::live::{Http, HttpClient, Live, eventually, merged, new_key};
use serde_json::{Value, json};

pub(super) const TTL_MS: u64 = 60_000;

/// A session at one node.
pub(super) struct Session {
    pub(super) http: HttpClient,
    pub(super) key: String,
}

impl Session {
    pub(super) fn at(live: &Live, node: usize) -> Self {
        Self { http: live.http(node), key: new_key() }
    }

    /// Repeats a call until it gets a response that isn't a temporary error.
    pub(super) async fn call(&self, operation: &str, fields: Value) -> Http {
        let body = merged(json!({ "key": self.key }), &fields);
        eventually("a final response", async || {
            let response = self.http.post(&format!("/v1/{operation}"), &body).await?;
            (response.status != 429 && response.status < 500).then_some(response)
        })
        .await
    }

    /// Opens the session with requests for these locks, whose numbers start with 1.
    pub(super) async fn open(&self, ttl_ms: u64, locks: &[&str]) -> Value {
        let acquire: Vec<Value> = locks
            .iter()
            .zip(1..)
            .map(|(lock, number)| json!({ "number": number, "lock": lock, "wait": true }))
            .collect();
        self.call("batch", json!({ "ttl_ms": ttl_ms, "acquire": acquire })).await.json()
    }

    pub(super) async fn poll(&self, after: &Value, wait_ms: u64) -> Value {
        self.call("poll", json!({ "after": after, "wait_ms": wait_ms })).await.json()
    }
}

pub(super) async fn read(live: &Live, operation: &str, body: Value) -> Value {
    let path = format!("/v1/{operation}");
    eventually(operation, async || live.http(0).post(&path, &body).await.filter(|it| it.status == 200))
        .await
        .json()
}

pub(super) fn numbers(list: &Value) -> Vec<u64> {
    list.as_array().unwrap().iter().map(|item| item["number"].as_u64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_has_its_result_also_when_repeated() {
    let live = Live::start(3).await;
    let session = Session::at(&live, live.followers().await[0]);
    let first = session.open(TTL_MS, &["a", "a", "", "b"]).await;
    let again = session.open(TTL_MS, &["a", "a", "", "b"]).await;
    for response in [&first, &again] {
        let lists = ["granted", "queued", "failed"].map(|list| numbers(&response[list]));
        assert_eq!(lists, [vec![1, 4], vec![2], vec![3]], "{response}");
        assert_eq!(response["granted"][1]["token"], first["granted"][1]["token"]);
    }
    assert_eq!((&first["failed"][0]["title"], &first["safe_ms"]), (&json!("BAD_ARGUMENT"), &json!(53_400)));
    assert_eq!(first["addresses"]["members"].as_array().unwrap().len(), 3);

    assert_eq!(session.call("batch", json!({ "close": true })).await.status, 200);
    assert_eq!(session.open(TTL_MS, &["a"]).await["title"], "SESSION_CLOSED", "a delayed copy gets nothing");
    assert_eq!(read(&live, "get_lock", json!({ "lock": "a" })).await["lock"]["held"], false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_reports_earlier_news() {
    let mut live = Live::start(1).await;
    let session = Session::at(&live, 0);
    let granted = session.open(TTL_MS, &["a", "a", "b"]).await["granted"].clone();
    let before = session.poll(&json!(0), 0).await["index"].clone();
    assert_eq!(session.poll(&before, 50).await["active"], Value::Null);
    session.call("batch", json!({ "release": [{ "number": 1, "token": granted[0]["token"] }] })).await;
    read(&live, "break_lock", json!({ "lock": "b", "token": granted[1]["token"] })).await;
    for restarts in [false, true] {
        if restarts {
            live.cluster.kill(0);
            live.cluster.start_node(0).unwrap();
        }
        for wait_ms in [0, 5_000] {
            let news = session.poll(&before, wait_ms).await;
            assert_eq!(
                (numbers(&news["granted"]), &news["active"]["numbers"]),
                (vec![2], &json!([2])),
                "{news}"
            );
            assert_eq!(news["safe_ms"] == 0, wait_ms > 0);
        }
    }
}

/// A poll that waits doesn't renew the lease, so the holder expires although it polls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_reported_grant_gets_its_lock_delay() {
    let live = Live::start(3).await;
    let node = live.followers().await[0];
    for (lock, polls) in [("told", true), ("untold", false)] {
        let (holder, waiter) = (Session::at(&live, node), Session::at(&live, node));
        holder.open(TTL_MS, &[lock]).await;
        waiter.open(4_000, &[lock]).await;
        let mut after = waiter.poll(&json!(0), 0).await["index"].clone();
        holder.call("batch", json!({ "close": true })).await;
        while polls && !after.is_null() {
            after = waiter.poll(&after, 500).await["index"].clone();
        }
        let ended = eventually("the waiter expires", async || {
            let state = read(&live, "get_lock", json!({ "lock": lock })).await["lock"].clone();
            (state["previous"]["ended"] == "expired").then_some(state)
        })
        .await;
        assert_eq!(ended["slots"][0]["lock_delay"].is_object(), polls, "{ended}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_have_limits_that_spare_renewals() {
    let live = Live::start_with(1, &["--client-requests-per-second", "5"]).await;
    let session = Session::at(&live, 0);
    assert!(session.open(TTL_MS, &["a"; 1_025]).await["detail"].as_str().unwrap().contains("at most 1024"));
    assert_eq!(session.call("poll", json!({ "wait_ms": 60_001 })).await.status, 400);
    assert_eq!(
        numbers(&session.open(TTL_MS, &["a"; 20]).await["queued"]).len(),
        19,
        "a batch above the limit is accepted"
    );
    let batch = json!({ "key": session.key, "release": [{ "number": 2 }, { "number": 3 }, { "number": 4 }] });
    eventually("the limit is reached", async || {
        (session.http.post("/v1/batch", &batch).await?.status == 429).then_some(())
    })
    .await;
    assert_eq!(session.http.post("/v1/poll", &json!({ "key": session.key })).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_ends_at_a_node_without_a_leader() {
    let mut live = Live::start(3).await;
    let [node, other] = live.followers().await;
    let (session, leader) = (Session::at(&live, node), live.leader().await);
    session.open(TTL_MS, &["a", "a"]).await;
    let poll =
        json!({ "key": session.key, "after": session.poll(&json!(0), 0).await["index"], "wait_ms": 60_000 });
    let polling = tokio::spawn(async move { session.http.post("/v1/poll", &poll).await });
    tokio::time::sleep(Duration::from_millis(100)).await;
    live.cluster.kill(leader);
    live.cluster.kill(other);
    assert_eq!(polling.await.unwrap().expect("a response").status, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_wait_for_a_lock_leave_room_for_polls() {
    let live = Live::start_with(1, &["--calls-max", "6"]).await;
    let session = Session::at(&live, 0);
    session.open(TTL_MS, &["a"]).await;
    eventually("waiting calls have used up the limit", async || {
        let (http, lock) = (live.http(0), json!({ "key": new_key(), "lock": "a", "wait": true }));
        tokio::spawn(async move { http.post("/v1/lock", &lock).await });
        (session.http.post("/v1/get_lock", &json!({ "lock": "a" })).await?.status == 429).then_some(())
    })
    .await;
    assert_eq!(session.http.post("/v1/poll", &json!({ "key": session.key })).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overdue_hold_gets_its_lock_delay_and_is_news() {
    let live = Live::start(3).await;
    let session = Session::at(&live, live.followers().await[0]);
    let limited = |number, lock, ms| json!({ "number": number, "lock": lock, "hold_max_ms": ms, "lock_delay_ms": 60_000 });
    let acquire = [
        limited(1, "started", 3_000),
        limited(2, "never", 1_000),
        limited(3, "stays", 0),
        limited(4, "bad", 999),
    ];
    let first = session.call("batch", json!({ "ttl_ms": TTL_MS, "acquire": acquire })).await.json();
    assert_eq!((numbers(&first["granted"]), numbers(&first["failed"])), (vec![1, 2, 3], vec![4]));
    let start = json!({ "start": [{ "number": 1, "token": first["granted"][0]["token"] }] });
    assert_eq!(session.call("batch", start.clone()).await.json()["failed"], json!([]));
    let mut after = json!(0);
    eventually("only the lock without a limit is left", async || {
        // A repeated start doesn't extend the hold.
        session.call("batch", start.clone()).await;
        let news = session.poll(&after, 200).await;
        after = news["index"].clone();
        (news["active"]["numbers"] == json!([3])).then_some(())
    })
    .await;
    assert_eq!(session.call("batch", start).await.json()["failed"][0]["title"], "OVERDUE");
    for lock in ["started", "never"] {
        let state = read(&live, "get_lock", json!({ "lock": lock })).await;
        assert_eq!(state["lock"]["slots"][0]["lock_delay"]["delay_ms"], 60_000, "{state}");
    }
}

#[tokio::test]
async fn grpc_and_json_share_the_fields_of_a_batch() {
    use palisade_proto::v1;
    let live = Live::start(1).await;
    let locks = ["a", "b"].map(|lock| v1::BatchLock { lock: lock.into(), ..Default::default() }).into();
    let acquire = vec![v1::BatchAcquire { number: 1, locks, hold_max_ms: 3_600_000, ..Default::default() }];
    let batch = v1::BatchRequest { key: new_key(), ttl_ms: TTL_MS, acquire, ..Default::default() };
    let mut service = v1::lock_service_client::LockServiceClient::new(live.channel(0));
    assert_eq!(service.batch(batch).await.unwrap().into_inner().granted.len(), 2);
    let state = read(&live, "get_lock", json!({ "lock": "b" })).await;
    assert_eq!(state["lock"]["slots"][0]["held"]["holders"][0]["hold_max_ms"], 3_600_000, "{state}");
    let document = live.http(0).get("/openapi.json").await.unwrap().json();
    let schemas = &document["components"]["schemas"];
    assert!(schemas["BatchRequest"]["properties"]["start"].is_object());
    assert!(schemas["BatchAcquireInput"]["properties"]["hold_max_ms"].is_object());
}

/// The leader signs these on another thread. Their responses need several frames, and so do not arrive together with them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_many_grants_has_its_own_sequencer() {
    let live = Live::start(1).await;
    let names: Vec<String> = (0..1_000).map(|number| format!("many/{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (holder, waiter) = (Session::at(&live, 0), Session::at(&live, 0));
    let granted = holder.open(TTL_MS, &names).await["granted"].clone();
    assert_eq!(numbers(&granted), Vec::from_iter(1..=1_000));
    let request = json!({ "number": 1, "lock": names[0], "wait": true });
    let twice =
        holder.call("batch", json!({ "acquire": [request, request] })).await.json()["granted"].clone();
    assert_eq!(numbers(&twice), [1, 1]);
    waiter.open(TTL_MS, &names[..20]).await;
    holder.call("batch", json!({ "close": true })).await;
    let granted_later = waiter.poll(&json!(0), 0).await["granted"].clone();
    assert_eq!(numbers(&granted_later).len(), 20);

    for grant in [granted, twice, granted_later].iter().flat_map(|grants| grants.as_array().unwrap()) {
        let text = sequencer_text::parse(grant["sequencer"].as_str().unwrap()).unwrap();
        let signed = Sequencer::try_from(text.sequencer_claims().unwrap()).unwrap();
        let lock = names[grant["number"].as_u64().unwrap() as usize - 1];
        assert_eq!((signed.lock.as_str(), Some(signed.token.get())), (lock, grant["token"].as_u64()));
    }
}
