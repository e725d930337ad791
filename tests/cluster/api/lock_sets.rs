//! Tests batch requests for several locks. clients/conformance tests them through the clients.

use palisade_core::sequencer::Sequencer;
use palisade_core::sequencer_text;
use palisade_testkit::live::Live;
use serde_json::{Value, json};

use super::batches::{Session, TTL_MS, numbers, read};

fn lock_of(sequencer: &str) -> String {
    let claims = sequencer_text::parse(sequencer).unwrap().sequencer_claims().unwrap();
    Sequencer::try_from(claims).unwrap().lock.to_string()
}

fn request() -> Value {
    let locks = json!([{ "lock": "b" }, { "lock": "a", "mode": "shared" }]);
    json!({ "ttl_ms": TTL_MS, "acquire": [{ "number": 1, "locks": locks, "wait": true }] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_returns_every_lock_in_the_order_of_the_request() {
    let live = Live::start(3).await;
    let follower = live.followers().await[0];
    let (holder, waiter) = (Session::at(&live, follower), Session::at(&live, follower));
    holder.open(TTL_MS, &["a"]).await;
    let queued = waiter.call("batch", request()).await.json();
    assert_eq!(numbers(&queued["queued"]), [1], "{queued}");
    holder.call("batch", json!({ "close": true })).await;
    let news = waiter.poll(&queued["queued"][0]["index"], 30_000).await;
    assert_eq!(numbers(&news["granted"]), [1], "{news}");

    let response = waiter.call("batch", request()).await.json();
    let sequencers = response["granted"].as_array().unwrap().iter().map(|grant| &grant["sequencer"]);
    let locks = sequencers.map(|text| lock_of(text.as_str().unwrap()));
    assert_eq!(locks.collect::<Vec<_>>(), ["b", "a"]);
    assert_eq!(response["after_release"], json!([1]), "only the second lock follows a release");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_fails_once_any_lock_is_broken() {
    let live = Live::start(1).await;
    let session = Session::at(&live, 0);
    let granted = session.call("batch", request()).await.json();
    read(&live, "break_lock", json!({ "lock": "a", "token": granted["granted"][1]["token"] })).await;
    let response = session.call("batch", request()).await.json();
    assert_eq!((&response["failed"][0]["title"], &response["granted"]), (&json!("LOCK_BROKEN"), &json!([])));
    assert!(!response["failed"][0]["detail"].as_str().unwrap().contains("again"), "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_cannot_mix_both_forms() {
    let live = Live::start(1).await;
    for (field, value) in [("lock", json!("c")), ("mode", json!("shared")), ("capacity", json!(2))] {
        let mut batch = request();
        batch["acquire"][0][field] = value;
        assert_eq!(Session::at(&live, 0).call("batch", batch).await.status, 400, "{field}");
    }
}
