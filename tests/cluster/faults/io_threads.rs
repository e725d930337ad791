//! Tests that I/O threads don't reorder or lose what a client sends or receives.

use futures_util::future::join_all;
use palisade_proto::v1::{self, event::Event, request::Op, response};
use palisade_testkit::live::{Live, Received, WAIT, acquire, eventually, new_key, release};
use serde_json::json;
use tokio::io::AsyncWriteExt;

const REQUESTS: u64 = 100;

/// Requests a few contended locks in many frames at once, and releases each when it is granted. Returns how many had to wait.
async fn contend(live: &Live, node: usize) -> usize {
    let mut stream = live.raw(node).await;
    let open = v1::OpenSessionRequest { key: new_key(), ttl_ms: 3_600_000, client: String::new() };
    let session = stream.ask(0, Op::OpenSession(open)).await.session;
    for number in 1..=REQUESTS {
        stream.send_op(session, Op::Acquire(acquire(number, &format!("lock/{}", number % 7), WAIT))).await;
    }
    let (mut indexes, mut tags, mut queued) = (Vec::new(), Vec::new(), Vec::new());
    while tags.len() < 2 * REQUESTS as usize {
        match stream.find("the next message", |received| Some(received.clone())).await {
            Received::Response(v1::Response { tag, index, result, .. }) => {
                tags.push(tag);
                indexes.push(index);
                match result.unwrap() {
                    response::Result::Queued(wait) => queued.push(wait.number),
                    response::Result::Acquire(grant) => {
                        stream.send_op(session, Op::Release(release(&grant))).await;
                    }
                    other => assert!(matches!(other, response::Result::Release(_)), "{other:?}"),
                }
            }
            Received::Event(v1::Event { index, event: Some(Event::Granted(grant)), .. }) => {
                assert!(queued.contains(&grant.number), "the grant has overtaken its `queued` reply");
                indexes.push(index);
                stream.send_op(session, Op::Release(release(&grant))).await;
            }
            Received::Event(event) => indexes.push(event.index),
            Received::Renewed(_) | Received::Leader(_) => {}
        }
    }
    assert!(indexes.is_sorted(), "replies and events aren't in log order: {indexes:?}");
    assert!(tags.is_sorted(), "the log doesn't have the requests in their order: {tags:?}");
    queued.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_client_gets_replies_and_events_in_log_order() {
    let live = Live::start_busy(3, &["--io-threads", "3"]).await;
    let waits = join_all((0..9).map(|client| contend(&live, client % 3))).await;
    assert!(waits.iter().all(|count| *count > 0), "{waits:?}");
}

/// `unlock` runs on the I/O threads, and `break_lock` on the request thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_takes_effect_although_its_sender_disconnects_at_once() {
    for threads in ["0", "2"] {
        disconnect_after_each_request(&Live::start_insecure(1, &["--io-threads", threads]).await).await;
    }
}

async fn disconnect_after_each_request(live: &Live) {
    let http = live.http(0);
    for operation in ["unlock", "break_lock"] {
        for number in 0..60 {
            let (key, lock) = (new_key(), format!("{operation}/{number}"));
            let granted =
                http.post("/v1/lock", &json!({ "key": key, "lock": lock, "ttl_ms": 600_000 })).await.unwrap();
            assert_eq!(granted.status, 200, "{granted:?}");
            let body = if operation == "unlock" {
                json!({ "key": key })
            } else {
                json!({ "lock": lock, "token": granted.json()["token"] })
            };
            let content =
                format!("Content-Type: application/json\r\nContent-Length: {}", body.to_string().len());
            let request =
                format!("POST /v1/{operation} HTTP/1.1\r\nHost: localhost\r\n{content}\r\n\r\n{body}");
            http.net.connect(&http.address).await.unwrap().write_all(request.as_bytes()).await.unwrap();
        }
        let all_are_free = async || (live.status(0).await?.slots_held == 0).then_some(());
        eventually(&format!("each {operation} has freed its lock"), all_are_free).await;
    }
}
