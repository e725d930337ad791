//! Tests the call `observe_holders`. clients/conformance tests it through the clients.

use palisade_testkit::live::{Live, eventually};
use serde_json::{Value, json};

use super::batches::{Session, TTL_MS, read};

const PATH: &str = "/v1/observe_holders";

/// Returns a request that waits for the next change of a lock.
fn after(change: &Value, wait_ms: u64) -> Value {
    json!({ "locks": [{ "lock": change["lock"], "version": change["version"] }], "wait_ms": wait_ms })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_is_valid_at_every_node_until_the_holder_changes() {
    let live = Live::start(3).await;
    let session = Session::at(&live, 0);
    let token = session.open(TTL_MS, &["leader", "leader"]).await["granted"][0]["token"].clone();
    let first = read(&live, "observe_holders", json!({ "locks": [{ "lock": "leader" }] })).await;
    assert_eq!(first["changed"][0]["holder"]["token"], token);
    for node in 0..3 {
        let mut request = after(&first["changed"][0], 100);
        request["after"] = first["index"].clone();
        let answered = async || live.http(node).post(PATH, &request).await.filter(|it| it.status == 200);
        assert_eq!(eventually("a response", answered).await.json()["changed"], json!([]));
    }
    session.call("set_metadata", json!({ "number": 1, "token": token, "metadata": "moved" })).await;
    let moved = read(&live, "observe_holders", after(&first["changed"][0], 30_000)).await;
    assert_eq!(moved["changed"][0]["holder"]["metadata"], "moved");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_behind_the_caller_does_not_answer() {
    let live = Live::start(1).await;
    let first = read(&live, "observe_holders", json!({ "locks": [{ "lock": "leader" }] })).await;
    let request =
        json!({ "locks": [{ "lock": "leader" }], "after": first["index"].as_u64().unwrap() + 1_000 });
    assert_eq!(live.http(0).post(PATH, &request).await.unwrap().status, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_and_responses_are_limited() {
    let live = Live::start(1).await;
    let request =
        |count| json!({ "locks": Vec::from_iter((0..count).map(|at| json!({ "lock": format!("{at}") }))) });
    let response = read(&live, "observe_holders", request(1_000)).await;
    assert_eq!(response["changed"].as_array().unwrap().len(), 128);
    for count in [0, 1_001] {
        assert_eq!(live.http(0).post(PATH, &request(count)).await.unwrap().status, 400);
    }
}
