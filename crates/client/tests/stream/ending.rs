//! Tests what happens to calls, guards and the connection when the client ends.

use std::time::Duration;

use palisade_client::{Client, ClientConfig, Effect, LockGuard, LostReason, SessionState};
use palisade_proto::v1;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::fake::{
    Node, Setup, acquire, cancel, client, finished, granted, orders, release, released, within_timeout,
};

async fn hold(setup: &mut Setup) -> LockGuard {
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    finished(acquiring).await.expect("a grant")
}

#[tokio::test]
async fn sent_requests_of_a_closed_client_have_an_unknown_effect() {
    let mut setup =
        Setup::with(|config| ClientConfig { request_timeout: Duration::from_secs(2), ..config }).await;
    let waiting = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.queue(&request).await;
    let guard = hold(&mut setup).await;
    let closing = tokio::spawn(setup.client.clone().close());
    setup.stream.next_request().await;
    // The release must not time out before the client ends.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(guard.release().await.expect_err("no response").effect(), Effect::Unknown);
    assert_eq!(finished(waiting).await.expect_err("no grant").effect(), Effect::Unknown);
    finished(closing).await;
}

#[tokio::test]
async fn a_lock_is_lost_when_the_runtime_of_its_client_ends() {
    let mut node = Node::start().await;
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = {
        let _entered = runtime.enter();
        client(&[&node], &Default::default())
    };
    let acquiring = tokio::spawn(client.lock("orders").acquire());
    let mut stream = node.accept_as_leader().await;
    stream.open(7).await;
    let request = stream.next_request().await;
    stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("a grant");
    runtime.shutdown_background();
    assert_eq!(within_timeout(guard.lost()).await, LostReason::ClientClosed);
}

#[tokio::test]
async fn a_wait_for_contention_keeps_no_session_open() {
    let mut setup = Setup::start().await;
    let guard = hold(&mut setup).await;
    let contended = tokio::spawn(guard.contended());
    drop((guard, setup.session));
    let request = setup.stream.next_request().await;
    setup.stream.respond(&request, released()).await;
    assert!(matches!(
        within_timeout(setup.stream.next_request()).await.op,
        Some(v1::request::Op::CloseSession(_))
    ));
    assert!(!contended.is_finished());
}

#[tokio::test]
async fn a_client_that_is_dropped_during_an_outage_ends() {
    let mut setup = Setup::start().await;
    let guard = hold(&mut setup).await;
    drop((guard, setup.session, setup.client));
    release(&setup.stream.next_request().await);
    setup.clock.advance(Duration::from_secs(60));
    let is_used = || std::sync::Arc::strong_count(&setup.clock) > 1;
    within_timeout(async {
        while is_used() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn dropping_an_overdue_guard_sends_no_release() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).hold_max(Duration::from_secs(2)).acquire());
    let request = setup.stream.next_request().await;
    let grant = v1::Grant { hold_max_ms: 2_000, ..granted(7, 1, 40) };
    setup.stream.respond(&request, ResponseBody::Acquire(grant)).await;
    let report = setup.stream.next_request().await;
    setup.stream.respond(&report, ResponseBody::ReportProgress(v1::ReportProgressResponse {})).await;
    let guard = finished(acquiring).await.expect("a grant");
    setup.clock.advance(Duration::from_secs(2));
    drop(guard);
    let _next = tokio::spawn(setup.session.lock(orders()).acquire());
    assert_eq!(acquire(&setup.stream.next_request().await).number, 2);
}

#[tokio::test]
async fn a_refused_cancel_lets_first_incomplete_advance() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    setup.stream.next_request().await;
    acquiring.abort();
    // The second copy shows that the client has handled the first refusal.
    let request = setup.stream.next_request().await;
    setup.stream.refuse(&request, "LIMIT_REACHED").await;
    assert_eq!(cancel(&setup.stream.next_request().await), 1);
    let _next = tokio::spawn(setup.session.lock(orders()).acquire());
    assert_eq!(acquire(&setup.stream.next_request().await).first_incomplete, 2);
}

#[test]
fn holders_wake_up_while_the_client_runtime_is_idle() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let idle = runtime();
    let (_node, _stream, own, in_session) = idle.block_on(async {
        let mut node = Node::start().await;
        let client = Client::new(ClientConfig::new([node.address.clone()])).expect("a client");
        let mut stream = node.accept_as_leader().await;
        let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
        let in_session = tokio::spawn(session.expect("a session").lock(orders()).acquire());
        let request = stream.next_request().await;
        stream.grant(&request, 40).await;
        let own = tokio::spawn(client.lock("orders").acquire());
        stream.open(8).await;
        let request = stream.next_request().await;
        stream.grant(&request, 41).await;
        (node, stream, finished(own).await.expect("a grant"), finished(in_session).await.expect("a grant"))
    });
    runtime().block_on(async {
        // Separate tasks, because the wake-up from a timeout would make the futures look at the clock.
        let lost = tokio::spawn(own.lost());
        let suspended = tokio::spawn(in_session.suspended());
        assert_eq!(finished(lost).await, LostReason::LeaseEnded);
        assert_eq!(finished(suspended).await, SessionState::Suspended);
    });
}
