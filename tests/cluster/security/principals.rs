//! Helpers that add principals and make requests with their access tokens.

use std::time::Duration;

use palisade_client::{Client, CredentialKind, Principal, Right};
use palisade_testkit::live::{Http, Live, eventually, new_key, soon};
use serde_json::{Value, json};
use tonic::{Status, Streaming};

pub(super) const WORKER: &str = "orders-worker";
/// A TTL or overlap that lasts longer than any test.
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

pub(super) fn principal(name: &str) -> Principal {
    Principal::new(name).unwrap()
}

pub(super) fn rights(texts: &[&str]) -> Vec<Right> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// Starts a secure cluster with `orders-worker`, which may `acquire orders/*`. Also returns a client of root, and the
/// worker's access token.
pub(crate) async fn start_with_worker(count: usize, flags: &[&str]) -> (Live, Client, String) {
    with_worker(Live::start_with(count, flags).await).await
}

pub(crate) async fn with_worker(live: Live) -> (Live, Client, String) {
    let root = live.client(HOUR);
    let worker = add(&root, WORKER, &["acquire orders/*"]).await;
    (live, root, worker)
}

/// Adds a principal, and returns its access token.
pub(crate) async fn add(root: &Client, name: &str, texts: &[&str]) -> String {
    root.add_principal(&principal(name), &rights(texts), CredentialKind::AccessToken)
        .await
        .unwrap()
        .access_token
}

/// Returns whether an error only means that the leader has changed, or that a node is slow.
pub(super) fn is_temporary(name: &str) -> bool {
    ["NOT_LEADER", "NO_QUORUM", "OUTCOME_UNKNOWN", "OVERLOADED", "NODE_BEHIND", "RATE_LIMITED"]
        .contains(&name)
}

/// Calls an operation over HTTP, and repeats it after temporary errors.
pub(crate) async fn call(
    live: &Live,
    node: usize,
    token: Option<&str>,
    operation: &str,
    body: Value,
) -> Http {
    eventually(operation, async || {
        let response = live.http_as(node, token).post(&format!("/v1/{operation}"), &body).await?;
        (!response.json()["title"].as_str().is_some_and(is_temporary)).then_some(response)
    })
    .await
}

/// Acquires a lock for an hour in a new session, and returns the key of the session.
pub(crate) async fn lock_as(live: &Live, token: &str, lock: &str) -> String {
    let key = new_key();
    let locked =
        call(live, 0, Some(token), "lock", json!({ "key": key, "lock": lock, "ttl_ms": 3_600_000 })).await;
    assert_eq!(locked.status, 200, "{locked:?}");
    key
}

/// Reads a stream until it fails.
pub(super) async fn end_of<T>(mut stream: Streaming<T>) -> Status {
    soon("the stream ends", async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    })
    .await
}
