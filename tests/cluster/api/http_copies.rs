//! Tests identical `lock` calls of the HTTP API that run at the same time. A client repeats its call with the same session key
//! (`key`) if a node responds slowly, so several copies of the call can be in flight. Together, they must act as one request.

use futures_util::future::join_all;
use palisade_testkit::live::{Http, HttpClient, Live, eventually, merged, new_key};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

/// The TTL is so long that no lease ends during a test. With the option `poll`, a call that is still waiting returns status 202
/// after a third of the TTL. That doesn't happen during a test either.
const TTL_MS: u64 = 3_600_000;

/// Repeats a call until it gets a response that isn't a temporary error (429 or 5xx).
async fn call(http: &HttpClient, operation: &str, body: &Value) -> Http {
    eventually("a final response", async || {
        let response = http.post(&format!("/v1/{operation}"), body).await?;
        (response.status != 429 && response.status < 500).then_some(response)
    })
    .await
}

fn request(key: &str, options: Value) -> Value {
    merged(json!({ "key": key, "lock": "orders", "ttl_ms": TTL_MS }), &options)
}

/// Acquires the lock, and returns the body that releases it.
async fn hold(http: &HttpClient) -> Value {
    let key = new_key();
    assert_eq!(call(http, "lock", &request(&key, json!({}))).await.status, 200);
    json!({ "key": key })
}

/// Sends one copy, and waits until the metrics of the node show that it has arrived. The cluster must have a single node.
async fn start_copy(http: &HttpClient, body: &Value) -> JoinHandle<Option<Http>> {
    let requests = async || {
        let metrics = http.get("/metrics").await.unwrap().body;
        let line = metrics.lines().find(|line| line.starts_with("palisade_requests_total{op=\"acquire\"}"));
        line.unwrap().to_owned()
    };
    let before = requests().await;
    let (to, body) = (http.clone(), body.clone());
    let copy = tokio::spawn(async move { to.post("/v1/lock", &body).await });
    eventually("the copy arrives", async || (requests().await != before).then_some(())).await;
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_waiting_copies_get_the_grant() {
    let live = Live::start(1).await;
    let http = &live.http(0);
    for poll in [true, false] {
        let (holder, key) = (hold(http).await, new_key());
        let body = request(&key, json!({ "wait": true, "poll": poll }));
        let copies = [start_copy(http, &body).await, start_copy(http, &body).await];
        // The client gives up on a third copy. That must not end the wait of the other two.
        start_copy(http, &body).await.abort();
        call(http, "unlock", &holder).await;
        for copy in copies {
            let grant = copy.await.unwrap().expect("a response").json();
            let lock = call(http, "get_lock", &json!({ "lock": "orders" })).await.json();
            assert_eq!(grant["token"], lock["lock"]["token"]);
        }
        call(http, "unlock", &json!({ "key": key })).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlock_ends_all_waiting_copies() {
    let live = Live::start(1).await;
    let http = &live.http(0);
    hold(http).await;
    let key = new_key();
    let body = request(&key, json!({ "wait": true, "poll": true }));
    let copies = [start_copy(http, &body).await, start_copy(http, &body).await];
    call(http, "unlock", &json!({ "key": key })).await;
    for copy in copies {
        assert_eq!(copy.await.unwrap().expect("a response").status, 410);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_that_time_out_leave_no_session() {
    let live = Live::start(1).await;
    let http = &live.http(0);
    hold(http).await;
    for poll in [true, false] {
        let body = request(&new_key(), json!({ "wait_ms": 100, "poll": poll, "client": "waiter" }));
        for response in join_all([0; 3].map(|_| call(http, "lock", &body))).await {
            assert_eq!(response.json()["title"], "WAIT_TIMED_OUT");
        }
        let list = call(http, "list_sessions", &json!({ "client": "waiter" })).await;
        assert_eq!(list.json()["sessions"], json!([]));
    }
}

/// The lock becomes free while six copies run, so some are refused and later ones are granted. All copies share one session. A
/// refused copy closes that session to clean up, but it must not do so if another copy has got the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_copies_keep_the_grant_of_another_copy() {
    let live = Live::start(3).await;
    let http = &live.http(0);
    for _ in 0..20 {
        let (holder, key) = (hold(http).await, new_key());
        let body = request(&key, json!({}));
        let repeat_until_granted = async |copy: usize| loop {
            let response = call(&live.http(copy % 3), "lock", &body).await;
            if response.status == 200 {
                return;
            }
            assert_eq!(response.json()["title"], "LOCK_HELD");
            if copy < 3 {
                call(http, "unlock", &holder).await;
            }
        };
        join_all((0..6).map(&repeat_until_granted)).await;
        for operation in ["renew", "unlock"] {
            assert_eq!(call(http, operation, &json!({ "key": key })).await.status, 200);
        }
    }
}
