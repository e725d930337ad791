//! Tests that a repeated request takes effect once, even if it is sent to another leader.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{
    Caller, Live, WAIT, acquire, error_name, eventually, hold, holder, name, open_session, release, soon,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_acquire_returns_the_same_grant_until_it_ended() {
    let mut live = Live::start(3).await;
    let (leader, term) = live.leader_and_term().await;
    let session = open_session(live.channel(leader), Duration::from_secs(60), "repeats").await;
    let mut raw = live.raw(leader).await;
    raw.bind(&session).await;
    let request = || acquire(5, "orders", WAIT);
    let grant = raw.granted(session.id, request()).await;
    assert_eq!(raw.granted(session.id, request()).await, grant);
    let other = raw.ask(session.id, Op::Acquire(acquire(5, "another", WAIT))).await;
    assert_eq!(error_name(&other), "BAD_ARGUMENT", "the number was used for another request");

    live.cluster.kill(leader);
    let next = live.leader_after(term).await;
    let mut raw = live.raw(next).await;
    let bound = raw.bind(&session).await;
    assert_eq!(bound.acquisitions.len(), 1);
    assert_eq!(bound.acquisitions[0].grant, Some(grant.clone()));
    assert_eq!(raw.granted(session.id, request()).await, grant);

    let response = raw.ask(session.id, Op::Release(release(&grant))).await;
    assert!(matches!(response.result, Some(ResponseBody::Release(_))), "{response:?}");
    let again = raw.ask(session.id, Op::Release(release(&grant))).await;
    let Some(ResponseBody::Release(released)) = &again.result else { panic!("{again:?}") };
    assert_eq!(released.ended(), v1::EndReason::Released, "a repeated release returns the end reason");
    assert_eq!(error_name(&raw.ask(session.id, Op::Acquire(request())).await), "ALREADY_ENDED");

    live.cluster.start_node(leader).unwrap();
    live.node_ready(leader).await;
    let (last, term) = live.leader_and_term().await;
    live.cluster.kill(last);
    let next = live.leader_after(term).await;
    let mut raw = live.raw(next).await;
    raw.bind(&session).await;
    assert_eq!(error_name(&raw.ask(session.id, Op::Acquire(request())).await), "ALREADY_ENDED");
    let client = live.client_of(next);
    assert_eq!(holder(&client.get_lock(&name("orders")).await.unwrap()), None);
    client.close().await;
}

/// Two unary calls wait with the same acquire request. The client aborts the first call. That must not cancel the request, so
/// the second call still gets the grant.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_call_is_granted_after_the_first_one_ends() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(60));
    let guard = hold(&client.open_session().await.unwrap(), "orders").await;
    let session = open_session(live.channel(0), Duration::from_secs(60), "repeats").await;
    let applied = async || client.status(true).await.unwrap().nodes[0].applied;
    let mut calls = Vec::new();
    for _ in 0..2 {
        let before = applied().await;
        let call = tokio::spawn(Caller::new(live.channel(0), &session).wait_for(acquire(1, "orders", WAIT)));
        eventually("the request is in the log", async || (applied().await > before).then_some(())).await;
        calls.push(call);
    }
    let (first, second) = (calls.remove(0), calls.remove(0));
    first.abort();
    let _ = first.await;
    // This call uses the same connection as the aborted one. Waiting for its response gives the node time to see the abort
    // before the lock is released.
    live.status(0).await;
    guard.release().await.unwrap();
    soon("the second call is granted", second).await.unwrap().unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_keepalive_does_not_count_as_a_renewal() {
    let live = Live::start(1).await;
    let session = open_session(live.channel(0), Duration::from_secs(60), "repeats").await;
    let mut raw = live.raw(0).await;
    raw.bind(&session).await;
    assert!(raw.ask(session.id, Op::KeepAlive(v1::KeepAliveRequest::default())).await.renewed);
    raw.ask(session.id, Op::CloseSession(v1::CloseSessionRequest::default())).await;
    let late = raw.ask(session.id, Op::KeepAlive(v1::KeepAliveRequest::default())).await;
    assert_eq!((error_name(&late), late.renewed), ("SESSION_CLOSED", false));
}
