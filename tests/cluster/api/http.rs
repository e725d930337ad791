//! Tests the HTTP API. The test suite `docs` also runs the commands in `docs/use/http.md`.

use std::time::Duration;

use palisade_testkit::live::{Http, Live, Script, eventually, hold, holder, name, new_key, soon};
use serde_json::{Value, json};

/// Returns the status and the name of an error.
fn status_and_error(response: &Http) -> (u16, String) {
    (response.status, response.json()["title"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_uses_every_node() {
    let live = Live::start(3).await;
    let mut last = 0;
    for node in 0..3 {
        let http = live.http(node);
        let script = Script::open(http.clone()).await;
        let again = Script::open_with(http.clone(), &script.key).await;
        assert_eq!(script.session, again.session, "the same key finds the same session");
        let renewed = script.call("keep_alive", json!({})).await;
        assert_eq!((renewed.status, &renewed.json()["renew_ms"]), (200, &json!(20_000)));

        let granted = script.acquire(1, json!({}), json!({ "want_sequencer": true })).await;
        assert_eq!(granted.status, 200, "{granted:?}");
        let grant = granted.json();
        let token = grant["token"].as_u64().unwrap();
        assert!(token > last, "tokens must increase");
        last = token;
        assert_eq!(script.acquire(1, json!({}), json!({ "want_sequencer": true })).await.json(), grant);

        let lock = http.get("/v1/get_lock?lock=orders%2Fshard-7").await.unwrap().json()["lock"].clone();
        let client = &lock["slots"][0]["held"]["holders"][0]["client"];
        assert_eq!((&lock["token"], client), (&grant["token"], &json!("a script")));
        let item = json!({ "sequencer": grant["parts"][0]["sequencer"], "lock": "orders/shard-7" });
        let check = json!({ "items": [item] });
        let state = async || {
            let response = http.post("/v1/check", &check).await.unwrap().json();
            response["results"][0]["state"].as_str().unwrap().to_owned()
        };
        assert_eq!(state().await, "current");

        let released = script.release(&grant).await;
        assert_eq!((released.status, &released.json()["ended"]), (200, &json!("released")));
        assert_eq!(state().await, "ended");
        assert_eq!(script.call("close_session", json!({})).await.status, 200);
        let late = script.release(&grant).await;
        assert_eq!(status_and_error(&late), (410, "SESSION_CLOSED".to_owned()));
        assert!(late.head.contains("content-type: application/problem+json"), "{}", late.head);
    }
    let status = live.http(0).get("/v1/get_status").await.unwrap().json();
    assert_eq!((&status["serving"], status["nodes"].as_array().unwrap().len()), (&json!(true), 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_polling_client_keeps_its_queue_position() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    let [follower, _] = live.followers().await;
    let http = live.http(follower);

    let call = async |body: Value| {
        eventually("a response", async || {
            let response = http.post("/v1/lock", &body).await?;
            (response.status < 500).then_some(response)
        })
        .await
    };
    let refused = call(json!({ "key": new_key(), "lock": "orders" })).await;
    let problem = refused.json();
    assert_eq!(status_and_error(&refused), (409, "LOCK_HELD".to_owned()));
    assert_eq!(problem["holder"]["token"], guard.token().get());

    // With `poll`, a waiting call returns 202 after a third of the TTL. The request stays in the queue, and the client repeats
    // the call.
    let key = new_key();
    let poll = json!({ "key": key, "lock": "orders", "wait": true, "poll": true, "ttl_ms": 6_000 });
    let queued = call(poll.clone()).await;
    assert_eq!((queued.status, &queued.json()["queue_position"]), (202, &json!(1)), "{queued:?}");
    let behind = client.open_session().await.unwrap();
    let later = tokio::spawn(async move { hold(&behind, "orders").await });
    let both = async || (client.get_lock(&name("orders")).await.ok()?.queue.len() == 2).then_some(());
    eventually("another request waits behind it", both).await;

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    assert_eq!(call(poll.clone()).await.status, 202, "the request must still wait");
    let released = soon("the lock is released", guard.release()).await;
    assert!(released.is_ok(), "{released:?}");
    let granted = call(poll).await;
    assert_eq!(granted.status, 200, "the request must keep its position in the queue: {granted:?}");
    let (_, token) = holder(&client.get_lock(&name("orders")).await.unwrap()).unwrap();
    assert_eq!(granted.json()["token"], token);
    let unlocked = http.post("/v1/unlock", &json!({ "key": key })).await.unwrap();
    assert_eq!(unlocked.status, 200, "{unlocked:?}");
    drop(soon("the next request gets the lock", later).await.unwrap());
    client.close().await;
}

/// In the simple API (`lock`, `renew` and `unlock`), the client chooses a new key for each acquisition. After the acquisition
/// has ended, `lock` and `renew` with that key return 410.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_invalid_after_unlock_and_after_a_loss() {
    let live = Live::start(3).await;
    let call = async |node: usize, operation: &str, body: Value| {
        live.http(node).post(&format!("/v1/{operation}"), &body).await.unwrap()
    };
    let (key, late) = (new_key(), new_key());
    let lock = json!({ "key": key, "lock": "nightly" });
    let granted = call(0, "lock", lock.clone()).await.json();
    // The default TTL is 30 s. `safe_ms` is the local lease, and the client should renew after a third of the TTL.
    assert_eq!((&granted["safe_ms"], &granted["renew_ms"]), (&json!(26_700), &json!(10_000)));
    assert_eq!(
        call(1, "lock", lock.clone()).await.json()["token"],
        granted["token"],
        "a repeated call must return the same token"
    );
    let other = call(1, "lock", json!({ "key": key, "lock": "another" })).await;
    assert_eq!(status_and_error(&other), (400, "BAD_ARGUMENT".to_owned()));
    assert_eq!(call(2, "renew", json!({ "key": key })).await.json()["safe_ms"], 26_700);
    for node in 0..3 {
        assert_eq!(call(node, "unlock", json!({ "key": key })).await.status, 200, "unlock can be repeated");
    }
    assert_eq!(call(0, "lock", lock).await.status, 410);
    assert_eq!(call(0, "renew", json!({ "key": key })).await.status, 410);

    // If `unlock` arrives before `lock`, the late `lock` must not acquire anything.
    assert_eq!(call(0, "unlock", json!({ "key": late })).await.status, 200);
    assert_eq!(call(1, "lock", json!({ "key": late, "lock": "nightly" })).await.status, 410);

    let lost = new_key();
    let grant = call(0, "lock", json!({ "key": lost, "lock": "nightly" })).await.json();
    let broken = json!({ "lock": "nightly", "token": grant["token"], "lock_delay_ms": 0 });
    assert_eq!(call(1, "break_lock", broken).await.status, 200);
    for operation in ["renew", "unlock"] {
        assert_eq!(call(2, operation, json!({ "key": lost })).await.status, 410, "{operation}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waits_end_at_their_limit_and_when_cancelled() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders/shard-7").await;
    let script = Script::open(live.http(0)).await;
    let timed_out = script.acquire(1, json!({}), json!({ "wait_ms": 200 })).await;
    assert_eq!(status_and_error(&timed_out), (409, "WAIT_TIMED_OUT".to_owned()));
    let cancelling = async {
        let queued = async || (client.get_lock(guard.lock()).await.ok()?.queue.len() == 1).then_some(());
        eventually("the request waits", queued).await;
        script.call("cancel", json!({ "number": 2 })).await.json()
    };
    let (waited, cancelled) = tokio::join!(script.acquire(2, json!({}), json!({ "wait": true })), cancelling);
    assert_eq!(status_and_error(&waited), (409, "CANCELLED".to_owned()));
    // The response has the state that the acquisition had before it was cancelled.
    assert_eq!((&cancelled["state"], &cancelled["ended"]), (&json!("waiting"), &Value::Null));
    assert_eq!(client.get_lock(guard.lock()).await.unwrap().queue.len(), 0);
    let sessions = live.http(0).get("/v1/list_sessions?client=a%20script").await.unwrap().json();
    let found = &sessions["sessions"][0];
    assert_eq!((&found["session"], &found["waiting"]), (&json!(script.session), &json!(0)));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_are_problem_documents() {
    let live = Live::start(1).await;
    let http = live.http(0);
    let script = Script::open(http.clone()).await;
    let bad = (400, "BAD_ARGUMENT".to_owned());
    let unknown = script.acquire(1, json!({}), json!({ "wait_s": 5 })).await;
    assert_eq!(status_and_error(&unknown), bad);
    assert!(unknown.json()["detail"].as_str().unwrap().contains("did you mean \"wait"), "{unknown:?}");
    assert_eq!(status_and_error(&script.acquire(1, json!({ "lock": "a\u{1}" }), json!({})).await), bad);
    let form = http.post_as("/v1/open_session", "text/plain", "{}").await.unwrap();
    assert_eq!(status_and_error(&form), bad, "text/plain must be refused, because any web page can send it");
    assert_eq!(
        status_and_error(&http.post_as("/v1/open_session", "application/json", "{").await.unwrap()),
        bad
    );
    assert_eq!(status_and_error(&http.get("/v1/get_lock?nam=x").await.unwrap()), bad);
    let nobody = http.post("/v1/keep_alive", &json!({ "key": new_key() })).await.unwrap();
    assert_eq!(status_and_error(&nobody), (410, "SESSION_UNKNOWN".to_owned()));
    for (path, with_body) in [("/nothing", false), ("/v1/nothing", true), ("/v1/acquire", false)] {
        let response = if with_body { http.post(path, &json!({})).await } else { http.get(path).await };
        assert_eq!(status_and_error(&response.unwrap()), (404, "UNKNOWN_CALL".to_owned()), "{path}");
    }
    // This path is a gRPC method, which accepts only gRPC requests.
    let grpc = http.post("/palisade.v1.LockService/BreakLock", &json!({})).await.unwrap();
    assert_eq!(grpc.status, 415, "{grpc:?}");
    assert_eq!(script.call("keep_alive", json!({})).await.status, 200);
    let locks = http.get("/v1/list_locks").await.unwrap().json();
    assert_eq!(locks["locks"], json!([]));
    let health = http.get("/health").await.unwrap();
    assert_eq!((health.status, &health.json()["ready"]), (200, &json!(true)));
}
