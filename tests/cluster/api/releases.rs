//! Tests that releases pass the limits of a node, a session and a principal.

use std::ops::Range;

use palisade_testkit::live::{Live, eventually, hold, name, new_key, soon};
use serde_json::{Value, json};

use super::batches::{Session, TTL_MS, numbers, read};
use crate::cluster::security::principals::{HOUR, start_with_worker};

/// Cancels acquisitions, and returns the failures.
async fn cancel(session: &Session, range: Range<u64>) -> Value {
    let release: Vec<Value> = range.map(|number| json!({ "number": number })).collect();
    session.call("batch", json!({ "release": release })).await.json()["failed"].take()
}

async fn is_held(live: &Live, lock: &str) -> bool {
    read(live, "get_lock", json!({ "lock": lock })).await["lock"]["held"] == true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancel_makes_room_for_its_result() {
    for (operation, limit) in [
        (
            "change_principal",
            json!({ "principal": "orders-worker", "limits": { "bytes": 2_000 }, "disallow": ["acquire orders/*"] }),
        ),
        ("set_settings", json!({ "settings": { "outcomes_per_session_max": 4 } })),
    ] {
        let (live, _root, worker) = start_with_worker(1, &[]).await;
        let session = Session { http: live.http_as(0, Some(&worker)), key: new_key() };
        session.open(TTL_MS, &["orders/1"]).await;
        read(&live, operation, limit).await;
        assert_eq!(cancel(&session, 2..40).await, json!([]), "{operation}");
        read(
            &live,
            "change_principal",
            json!({ "principal": "orders-worker", "allow": ["acquire orders/*"] }),
        )
        .await;
        let delayed =
            session.call("batch", json!({ "acquire": [{ "number": 39, "lock": "orders/2" }] })).await.json();
        assert_eq!(delayed["failed"][0]["title"], "REQUEST_TOO_OLD", "{delayed}");
        assert!(is_held(&live, "orders/1").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_releases_pass_small_bodies_and_frames() {
    let live = Live::start_with(1, &["--body-bytes-max", "300", "--frame-requests-max", "16"]).await;
    let session = Session::at(&live, 0);
    assert_eq!(session.open(TTL_MS, &["a"; 20]).await["title"], "TOO_LARGE");
    session.open(TTL_MS, &["a"]).await;
    assert_eq!(cancel(&session, 1..200).await, json!([]));
    assert!(!is_held(&live, "a").await);
}

/// The runtime has one thread, so the client sends the releases together.
#[tokio::test]
async fn the_rust_client_releases_through_small_frames() {
    for flags in [["--frame-requests-max", "4"], ["--message-bytes-max", "2048"]] {
        let live = Live::start_with(1, &flags).await;
        let client = live.client(HOUR);
        let session = client.open_session().await.unwrap();
        let mut guards = Vec::new();
        for number in 0..20 {
            guards.push(hold(&session, &format!("{number:0200}")).await);
        }
        let last = name(&format!("{:0200}", 19));
        drop(guards);
        soon("the locks are free", session.lock(last).acquire()).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_passes_the_calls_that_wait_for_its_lock() {
    let live = Live::start_with(1, &["--calls-max", "6"]).await;
    let session = Session::at(&live, 0);
    session.open(TTL_MS, &["a"]).await;
    eventually("waiting calls have used up the limit", async || {
        let http = live.http(0);
        tokio::spawn(async move {
            http.post("/v1/lock", &json!({ "key": new_key(), "lock": "a", "wait": true })).await
        });
        (session.http.post("/v1/get_lock", &json!({ "lock": "a" })).await?.status == 429).then_some(())
    })
    .await;
    // A repeated attempt could succeed only because the waiting calls have timed out.
    let release = json!({ "key": session.key, "release": [{ "number": 1 }] });
    assert_eq!(session.http.post("/v1/batch", &release).await.unwrap().json()["failed"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn above_the_rate_limit_only_the_acquires_of_a_batch_fail() {
    let live = Live::start_with(1, &["--client-requests-per-second", "2"]).await;
    let session = Session::at(&live, 0);
    session.open(TTL_MS, &["a"]).await;
    let mixed = json!({ "release": [{ "number": 1 }], "acquire": [{ "number": 2, "lock": "b" }] });
    let failed = eventually("the limit is reached", async || {
        let failed = session.call("batch", mixed.clone()).await.json()["failed"].take();
        (failed != json!([])).then_some(failed)
    })
    .await;
    assert_eq!((numbers(&failed), &failed[0]["title"]), (vec![2], &json!("RATE_LIMITED")));
    assert!(!is_held(&live, "a").await);
}
