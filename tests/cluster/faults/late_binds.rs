//! Tests that a client keeps getting its events if a request arrives late on a stream that it has left. For example, a follower
//! can still be forwarding a `bind` when the client has already moved to the leader and bound its session there.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::event::Event;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{Live, Raw, RawSession, Received, WAIT, acquire, hold, open_session};

const TTL: Duration = Duration::from_secs(600);

/// Returns a session, the stream at the leader that it is bound to, and a stream at a follower.
async fn session_and_streams(live: &Live) -> (RawSession, Raw, Raw) {
    let (leader, [follower, _]) = (live.leader().await, live.followers().await);
    let session = open_session(live.channel(leader), TTL, "waiter").await;
    let mut current = live.raw(leader).await;
    current.bind(&session).await;
    (session, current, live.raw(follower).await)
}

async fn expect_event(stream: &mut Raw, what: &str, is_expected: fn(&Event) -> bool) {
    let accept = |received: &Received| {
        matches!(received, Received::Event(v1::Event { event: Some(event), .. }) if is_expected(event))
            .then_some(())
    };
    stream.find(what, accept).await;
}

/// Makes the session wait for a lock, frees that lock, and expects the grant on the stream.
async fn expect_grant(live: &Live, session: &RawSession, stream: &mut Raw) {
    let holder = live.client(TTL).open_session().await.unwrap();
    let guard = hold(&holder, "wanted").await;
    let response = stream.ask(session.id, Op::Acquire(acquire(1, "wanted", WAIT))).await;
    assert!(matches!(response.result, Some(ResponseBody::Queued(_))), "{response:?}");
    guard.release().await.unwrap();
    expect_event(stream, "the grant", |event| matches!(event, Event::Granted(_))).await;
}

#[tokio::test]
async fn events_arrive_after_a_late_bind_on_an_open_stream() {
    let live = Live::start(3).await;
    let (session, mut current, mut late) = session_and_streams(&live).await;
    late.bind(&session).await;
    expect_grant(&live, &session, &mut current).await;

    // The stream that bound the session last gets the events too.
    expect_event(&mut late, "the grant", |event| matches!(event, Event::Granted(_))).await;
    late.send_op(session.id, Op::CloseSession(v1::CloseSessionRequest::default())).await;
    expect_event(&mut current, "the session's end", |event| matches!(event, Event::SessionEnded(_))).await;
}

#[tokio::test]
async fn events_arrive_after_a_late_bind_on_a_stream_that_ends() {
    let live = Live::start(3).await;
    let (session, mut current, mut late) = session_and_streams(&live).await;
    late.bind(&session).await;
    drop(late);
    expect_grant(&live, &session, &mut current).await;
}

#[tokio::test]
async fn events_arrive_after_a_late_copy_of_open_session() {
    let live = Live::start(3).await;
    let (session, mut current, mut late) = session_and_streams(&live).await;
    let ttl_ms = u64::try_from(TTL.as_millis()).unwrap();
    let copy = v1::OpenSessionRequest { key: session.key.clone(), ttl_ms, client: "waiter".to_owned() };
    assert_eq!(late.ask(0, Op::OpenSession(copy)).await.session, session.id);
    expect_grant(&live, &session, &mut current).await;
}

#[tokio::test]
async fn only_the_last_eight_streams_get_events() {
    let live = Live::start(3).await;
    let (session, mut first, _) = session_and_streams(&live).await;
    let mut others = Vec::new();
    for _ in 0..8 {
        let mut stream = live.raw(live.leader().await).await;
        // A repeated bind takes no second place.
        stream.bind(&session).await;
        stream.bind(&session).await;
        others.push(stream);
    }
    expect_grant(&live, &session, &mut others[0]).await;

    // An event for the first stream would arrive before the response to this keepalive.
    first.send_renew(1, &[session.id]).await;
    let is_event = |received: &Received| match received {
        Received::Event(_) => Some(true),
        Received::Renewed(_) => Some(false),
        Received::Response(_) | Received::Leader(_) => None,
    };
    assert!(!first.find("the renewal", is_event).await);
}
