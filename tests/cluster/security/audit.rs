//! Tests that the audit log says who did what, and that a flood of refusals can't fill it.

use std::collections::BTreeMap;
use std::mem::discriminant;

use palisade_proto::v1::{self, request::Op};
use palisade_testkit::live::{Live, Raw, eventually, name, new_key};
use serde_json::{Value, json};

use super::principals::{WORKER, call, lock_as, principal, start_with_worker};

/// Returns the lines of a node's audit log that have all these fields.
fn lines_with(live: &Live, node: usize, fields: &Value) -> Vec<Value> {
    let matches = |line: &Value| fields.as_object().unwrap().iter().all(|(name, value)| line[name] == *value);
    live.cluster
        .log(node)
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .filter(matches)
        .collect()
}

#[tokio::test]
async fn every_node_logs_who_made_a_change() {
    let (live, root, worker) = start_with_worker(3, &[]).await;
    let body = json!({ "key": new_key(), "lock": "orders/7" });
    let token =
        call(&live, live.followers().await[0], Some(&worker), "lock", body).await.json()["token"].clone();
    assert_eq!(token, root.get_lock(&name("orders/7")).await.unwrap().token);
    let added = json!({ "principal": "root", "right": "admin", "change": "add orders-worker, allow acquire orders/*" });
    let acquired = json!({
        "message": "accepted", "principal": WORKER, "address": "127.0.0.1", "verb": "acquire", "lock": "orders/7",
        "right": "acquire orders/*", "index": token,
    });
    for node in 0..3 {
        for fields in [&added, &acquired] {
            eventually(&fields.to_string(), async || lines_with(&live, node, fields).pop()).await;
        }
    }
}

#[tokio::test]
async fn refusals_beyond_ten_a_second_are_only_counted() {
    let (live, _root, worker) = start_with_worker(1, &[]).await;
    lock_as(&live, &worker, "orders/1").await;
    let mut raw =
        eventually("a stream", async || Raw::connect(live.channel_as(0, Some(&worker))).await).await;
    let read = Op::GetLock(v1::GetLockRequest { lock: "billing/1".to_owned() });
    // A node handles all requests of a frame at once, so these 50 refusals fall into the same second. It logs 10 and omits 40.
    let requests = (0..50).map(|_| raw.request(0, read.clone())).collect();
    raw.send(v1::ClientFrame { requests, ..Default::default() }).await;
    call(&live, 0, None, "get_status", json!({})).await;

    let omitted = json!({ "message": "refusals omitted", "principal": WORKER, "count": 40 });
    eventually("the count", async || lines_with(&live, 0, &omitted).pop()).await;
    let denied =
        json!({ "principal": WORKER, "verb": "observe", "lock": "billing/1", "error": "PERMISSION_DENIED" });
    assert_eq!(lines_with(&live, 0, &denied).len(), 10);
    let stranger = json!({ "error": "UNAUTHENTICATED", "reason": "missing" });
    eventually("the stranger", async || lines_with(&live, 0, &stranger).pop()).await;
}

#[tokio::test]
async fn several_slots_of_one_request_are_logged_in_one_line() {
    let (live, root, worker) = start_with_worker(1, &[]).await;
    let key = lock_as(&live, &worker, "orders/1").await;
    let part = json!({ "lock": "orders/pool", "capacity": 9, "slots": 9 });
    call(&live, 0, Some(&worker), "acquire", json!({ "key": key, "number": 2, "locks": [part] })).await;
    root.end_sessions(&principal(WORKER), None).await.unwrap();
    for message in ["granted", "ended"] {
        let fields = json!({ "message": message, "lock": "orders/pool", "slots": 9 });
        eventually(message, async || lines_with(&live, 0, &fields).pop()).await;
    }
}

#[tokio::test]
async fn each_field_of_a_json_log_has_one_type() {
    let (live, _root, worker) = start_with_worker(1, &["--log-format=json"]).await;
    lock_as(&live, &worker, "orders/1").await;
    for message in ["started the node", "leader ready", "granted"] {
        eventually(message, async || lines_with(&live, 0, &json!({ "message": message })).pop()).await;
    }
    // Only an upgrade logs the cluster version, which is a number.
    let mut first = BTreeMap::from([("version".to_owned(), json!(1))]);
    for line in lines_with(&live, 0, &json!({})) {
        for (field, value) in line.as_object().unwrap() {
            let earlier = first.entry(field.clone()).or_insert_with(|| value.clone());
            assert_eq!(discriminant(&*earlier), discriminant(value), "{field} was {earlier} before {line}");
        }
    }
}
