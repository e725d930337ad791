//! Exceeds the limits that a node's flags set. The node must refuse the excess requests or connections, and continue to serve.
//!
//! `replicated_limits.rs` tests the limits of the whole cluster.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::request::Op;
use palisade_testkit::live::{
    Live, Raw, Received, TRY, WAIT, WAIT_TIMEOUT, acquire, error_name, eventually, hold, name, new_key,
    open_session, soon,
};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;

/// Checks that the node is ready, and that a client can acquire and release a lock.
async fn assert_unharmed(live: &Live, what: &str) {
    let client = live.client(Duration::from_secs(10));
    let session = client.open_session().await.unwrap_or_else(|error| panic!("{what}: {error}"));
    hold(&session, "another").await.release().await.unwrap_or_else(|error| panic!("{what}: {error}"));
    client.close().await;
    assert_eq!(live.http(0).get("/readyz").await.unwrap().status, 200, "{what}");
}

/// Starts a cluster of one node with these flags.
async fn start_node(flags: &[&str]) -> Live {
    Live::start_with(1, flags).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_requests_per_frame_and_per_stream() {
    for flag in ["--frame-requests-max", "--stream-requests-max"] {
        let live = start_node(&[flag, "4"]).await;
        for count in [4, 5] {
            let mut raw = live.raw(0).await;
            let get = || Op::GetLock(v1::GetLockRequest { lock: "orders".to_owned() });
            let requests = (0..count).map(|_| raw.request(0, get())).collect::<Vec<_>>();
            raw.send(v1::ClientFrame { requests, ..v1::ClientFrame::default() }).await;
            let mut responses = 0;
            while responses < 4
                && let Some(received) = raw.next(WAIT_TIMEOUT).await
            {
                responses += usize::from(matches!(received, Received::Response(_)));
            }
            // One request above the limit ends the stream, so the other four get no response either.
            assert_eq!(responses, if count == 4 { 4 } else { 0 }, "{count} requests, {flag} 4");
        }
        assert_unharmed(&live, flag).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_streams_and_unary_calls() {
    // With access tokens, one principal gets only a part of these limits.
    let live = Live::start_insecure(1, &["--streams-max", "2", "--calls-max", "1"]).await;
    let unary_session = open_session(live.channel(0), Duration::from_secs(60), "a test").await;
    // This client reads over a stream, which doesn't count as a unary call.
    let client = live.client(Duration::from_secs(60));
    let call = |number, lock: &str, wait| v1::AcquireRequest {
        key: unary_session.key.clone(),
        ..acquire(number, lock, wait)
    };
    let mut locks = LockServiceClient::new(live.channel(0));
    locks.acquire(call(1, "orders", TRY)).await.unwrap();
    // The second call waits for the lock. As long as it waits, it is the one call that `--calls-max` allows.
    let mut waiting = locks.clone();
    let request = call(2, "orders", WAIT);
    let waiting = tokio::spawn(async move { waiting.acquire(request).await });
    let queued = async || (client.get_lock(&name("orders")).await.ok()?.queue.len() == 1).then_some(());
    eventually("the call waits", queued).await;
    client.close().await;
    let refused = eventually("the next request fails", async || {
        let status = locks.get_lock(v1::GetLockRequest { lock: "orders".to_owned() }).await.err()?;
        (status.code() == Code::ResourceExhausted).then_some(status)
    })
    .await;
    assert!(refused.message().starts_with("OVERLOADED"), "{refused}");
    let over = live.http(0).get("/v1/list_locks").await.unwrap();
    assert_eq!((over.status, &over.json()["title"]), (429, &json!("OVERLOADED")));
    assert!(over.head.contains("retry-after: 1"), "{}", over.head);
    waiting.abort();
    let free = async || locks.get_lock(v1::GetLockRequest { lock: "orders".to_owned() }).await.ok();
    eventually("calls are accepted again", free).await;

    // Unary calls also count toward `--streams-max`. `live.raw` retries until the last call has ended and a stream is accepted.
    let (first, second) = (live.raw(0).await, live.raw(0).await);
    assert!(Raw::connect(live.channel(0)).await.is_none(), "the third stream must fail");
    drop((first, second));
    eventually("streams are accepted again", async || Raw::connect(live.channel(0)).await.map(drop)).await;
    assert_unharmed(&live, "streams").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_message_size_body_size_and_sequencers() {
    let live =
        start_node(&["--message-bytes-max", "4096", "--body-bytes-max", "1000", "--check-items-max", "3"])
            .await;
    let mut service = LockServiceClient::new(live.channel(0));
    let items = |count: usize, bytes: usize| {
        let item = v1::CheckItem { sequencer: "x".repeat(bytes), ..v1::CheckItem::default() };
        v1::CheckRequest { items: vec![item; count] }
    };
    assert_eq!(service.check(items(3, 4)).await.unwrap().into_inner().results.len(), 3);
    let status = service.check(items(4, 4)).await.unwrap_err();
    assert!(status.message().starts_with("BAD_ARGUMENT"), "{status}");
    assert!(service.check(items(1, 4_000)).await.is_ok());
    assert_eq!(service.check(items(1, 4_097)).await.unwrap_err().code(), Code::OutOfRange);

    let http = live.http(0);
    let body = |bytes: usize| format!("{{}}{}", " ".repeat(bytes - 2));
    let fits = http.post_as("/v1/list_locks", "application/json", &body(1_000)).await.unwrap();
    assert_eq!(fits.status, 200, "{fits:?}");
    let over = http.post_as("/v1/list_locks", "application/json", &body(1_001)).await.unwrap();
    assert_eq!(
        (over.status, &over.json()["title"], &over.json()["limit"]),
        (413, &json!("TOO_LARGE"), &json!(1_000))
    );
    assert_unharmed(&live, "bytes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_connections() {
    let live = start_node(&["--connections-max", "12"]).await;
    // The test has other connections as well, so it opens many more than the limit.
    let mut open = Vec::new();
    for _ in 0..24 {
        open.push(TcpStream::connect(live.address(0)).await.unwrap());
    }
    let closed = eventually("the node closes connections", async || {
        let mut byte = [0];
        let mut closed = 0;
        for stream in &mut open {
            let read = tokio::time::timeout(Duration::from_millis(20), stream.read(&mut byte)).await;
            closed += usize::from(matches!(read, Ok(Ok(0) | Err(_))));
        }
        (closed >= 12).then_some(closed)
    })
    .await;
    assert!(closed < 24, "connections within the limit stay open");
    drop(open);
    eventually("connections are accepted again", async || {
        (live.http(0).get("/readyz").await?.status == 200).then_some(())
    })
    .await;
    assert_unharmed(&live, "connections").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_requests_per_client() {
    let live = start_node(&["--client-requests-per-second", "2"]).await;
    let http = live.http(0);
    let limited = eventually("the next request fails", async || {
        let mut asking = tokio::task::JoinSet::new();
        for _ in 0..16 {
            let http = http.clone();
            asking.spawn(async move { http.get("/v1/list_locks").await });
        }
        asking.join_all().await.into_iter().flatten().find(|response| response.status == 429)
    })
    .await;
    assert_eq!((&limited.json()["title"], &limited.json()["limit"]), (&json!("RATE_LIMITED"), &json!(2)));
    assert!(limited.head.contains("retry-after: 1"), "{}", limited.head);
    let mut locks = LockServiceClient::new(live.channel(0));
    let status = eventually("a gRPC call fails", async || {
        locks.get_lock(v1::GetLockRequest { lock: "orders".to_owned() }).await.err()
    })
    .await;
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("RATE_LIMITED"), "{status}");
    // The limit doesn't apply to health checks.
    assert_eq!(http.get("/readyz").await.unwrap().status, 200);

    // Each request of a stream counts, but keepalives don't.
    let key = new_key();
    let session = eventually("a session is opened", async || {
        let opened = http.post("/v1/open_session", &json!({ "key": key, "ttl_ms": 60_000 })).await?;
        (opened.status == 200).then(|| opened.json()["session"].as_u64().unwrap())
    })
    .await;
    let mut raw = live.raw(0).await;
    let bound = eventually("the session is bound", async || {
        let bind = Op::Bind(v1::BindRequest { key: key.clone() });
        let response = raw.ask(session, bind).await;
        matches!(response.result, Some(v1::response::Result::Bind(_))).then_some(())
    });
    bound.await;
    let mut refused = 0;
    for _ in 0..100 {
        let response = raw.ask(0, Op::GetLock(v1::GetLockRequest { lock: "orders".to_owned() })).await;
        refused += usize::from(error_name(&response) == "RATE_LIMITED");
    }
    assert!(refused > 0, "the limit must apply to streams");
    let renewed = soon("the session is renewed", raw.renew(1, &[session])).await;
    assert!(renewed.error.is_none() && renewed.ended.is_empty(), "{renewed:?}");
    let client = live.client(Duration::from_secs(10));
    let retrying = client.open_session().await.unwrap();
    let guard =
        soon("the client repeats its request until it succeeds", retrying.lock(name("another")).acquire())
            .await
            .unwrap();
    guard.release().await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_sends_a_refused_body_gets_the_response() {
    let live = Live::start_insecure(1, &[]).await;
    // This is more than the buffers of both sockets hold, so the client still sends when the node has answered.
    let body = vec![b' '; 24 << 20];
    let head = "POST /v1/lock HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
    let head = format!("{head}\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut connection = TcpStream::connect(live.address(0)).await.unwrap();
    connection.write_all(head.as_bytes()).await.unwrap();
    connection.write_all(&body).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
}
