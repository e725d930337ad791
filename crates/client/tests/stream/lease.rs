//! Tests the local lease: the time for which the client relies on its session (`docs/internals/spec.md`, section 9). It counts from the
//! moment when the client sent the last request that renewed the session, because the cluster's lease can't have begun earlier.

use std::time::Duration;

use palisade_client::{CallError, LostReason, SessionState};
use palisade_core::held_lock::NotHolding;
use palisade_core::reply::EndReason;
use palisade_proto::v1;

use crate::fake::{Setup, acquire, finished, orders, released, within_timeout};

/// The local lease for the default TTL of 10 s: 1 % shorter because of clock drift, and minus a margin of 1 s.
const LOCAL_LEASE: Duration = Duration::from_millis(8_900);

/// Renews the session, so that the lease counts from now.
async fn renew(setup: &mut Setup) {
    let renewing = tokio::spawn({
        let session = setup.session.clone();
        async move { session.renew_now().await }
    });
    let renew = setup.stream.next_renewal().await;
    setup.stream.confirm_renewal(renew.number).await;
    finished(renewing).await.expect("the session is renewed");
}

async fn wait_for_state(setup: &Setup, wanted: SessionState) {
    let mut states = setup.session.states();
    within_timeout(states.wait_for(|state| *state == wanted)).await.expect("the client runs");
}

#[tokio::test]
async fn a_lease_counts_from_sending_the_keepalive() {
    let mut setup = Setup::start().await;
    let renewing = tokio::spawn({
        let session = setup.session.clone();
        async move { session.renew_now().await }
    });
    let renew = setup.stream.next_renewal().await;
    setup.clock.advance(Duration::from_secs(3));
    setup.stream.confirm_renewal(renew.number).await;
    finished(renewing).await.expect("the session is renewed");
    assert_eq!(setup.session.remaining(), Some(LOCAL_LEASE - Duration::from_secs(3)));
}

/// The response to the acquire request has the flag `renewed`, and the response to the release doesn't. So the lease counts
/// from sending the acquire request, also after the release.
#[tokio::test]
async fn only_a_response_marked_as_renewed_extends_the_lease() {
    let mut setup = Setup::start().await;
    renew(&mut setup).await;
    setup.clock.advance(Duration::from_secs(1));
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.clock.advance(Duration::from_millis(500));
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    assert_eq!(guard.remaining(), Some(LOCAL_LEASE - Duration::from_millis(500)));

    setup.clock.advance(Duration::from_millis(500));
    let releasing = tokio::spawn(guard.release());
    let request = setup.stream.next_request().await;
    setup.stream.respond(&request, released()).await;
    finished(releasing).await.expect("the lock is released");
    assert_eq!(setup.session.remaining(), Some(LOCAL_LEASE - Duration::from_secs(1)));
}

#[tokio::test]
async fn a_failed_keepalive_does_not_extend_the_lease() {
    let mut setup = Setup::start().await;
    renew(&mut setup).await;
    setup.stream.renews = false;
    // Keepalives are at most a third of the TTL apart (3.3 s), so the next one is due now.
    setup.clock.advance(Duration::from_secs(4));
    let renew = setup.stream.next_renewal().await;
    let error = Some(v1::Error { name: "NO_QUORUM".to_owned(), ..v1::Error::default() });
    let renewed = Some(v1::SessionsRenewed { number: renew.number, error, ..v1::SessionsRenewed::default() });
    setup.stream.send(v1::ServerFrame { renewed, ..v1::ServerFrame::default() }).await;
    setup.sync().await;
    // The client tries again after 0.33 s. Until then, the lease counts from the last successful keepalive.
    setup.clock.advance(Duration::from_millis(400));
    setup.stream.next_renewal().await;
    assert_eq!(setup.session.remaining(), Some(LOCAL_LEASE - Duration::from_millis(4_400)));
}

#[tokio::test]
async fn a_session_is_suspended_until_a_keepalive_succeeds() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    setup.clock.advance(LOCAL_LEASE);
    // The session and the guard read the clock themselves, so they report this even before the client's background task has
    // run.
    assert_eq!(setup.session.state(), SessionState::Suspended);
    assert!(matches!(guard.check(), Err(NotHolding::DeadlinePassed { .. })));
    assert_eq!(within_timeout(guard.suspended()).await, SessionState::Suspended);
    let mut states = setup.session.states();
    let renew = setup.stream.next_renewal().await;
    setup.stream.confirm_renewal(renew.number).await;
    within_timeout(states.wait_for(|state| *state == SessionState::Reconnected))
        .await
        .expect("the client runs");
    within_timeout(states.wait_for(|state| *state == SessionState::Active)).await.expect("the client runs");
    // The lock is still held, under the same token.
    assert_eq!((guard.check(), guard.token().get()), (Ok(()), 40));
}

#[tokio::test]
async fn a_suspended_session_is_lost_if_the_cluster_has_ended_it() {
    let mut setup = Setup::start().await;
    setup.clock.advance(Duration::from_secs(60));
    wait_for_state(&setup, SessionState::Suspended).await;
    let renew = setup.stream.next_renewal().await;
    let ended = vec![v1::EndedSession { session: 7, ended: v1::EndReason::Expired.into() }];
    let renewed = Some(v1::SessionsRenewed { number: renew.number, ended, error: None });
    setup.stream.send(v1::ServerFrame { renewed, ..v1::ServerFrame::default() }).await;
    let expired = LostReason::Ended(EndReason::Expired);
    wait_for_state(&setup, SessionState::Lost(expired)).await;
    assert_eq!(within_timeout(setup.session.renew_now()).await, Err(CallError::SessionLost(expired)));
}

#[tokio::test]
async fn a_session_that_is_neither_renewed_nor_ended_is_bound_again() {
    let mut setup = Setup::start().await;
    renew(&mut setup).await;
    setup.clock.advance(Duration::from_secs(4));
    let renew = setup.stream.next_renewal().await;
    // A session that is listed as ended without a reason still exists. The node only doesn't know that this stream owns it, so
    // the client must send the session key again (bind the session).
    let ended = vec![v1::EndedSession { session: 7, ended: v1::EndReason::Unspecified.into() }];
    let renewed = Some(v1::SessionsRenewed { number: renew.number, ended, error: None });
    setup.stream.send(v1::ServerFrame { renewed, ..v1::ServerFrame::default() }).await;
    setup.stream.bind(Vec::new()).await;
    // The client sends another keepalive. The previous one has not extended the lease.
    let renew = setup.stream.next_renewal().await;
    assert_eq!(renew.sessions, [7]);
    assert_eq!(setup.session.remaining(), Some(LOCAL_LEASE - Duration::from_secs(4)));
}

#[tokio::test]
async fn a_grant_in_a_suspended_session_waits_for_a_keepalive() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.renews = false;
    setup.clock.advance(Duration::from_secs(20));
    wait_for_state(&setup, SessionState::Suspended).await;
    // The grant says that the request has renewed the session. But the local lease counts from sending the request, 20 s ago,
    // so it has already ended. `acquire` must not return the guard until a keepalive succeeds.
    setup.stream.grant(&request, 40).await;
    let renew = setup.stream.next_renewal().await;
    setup.sync().await;
    assert!(!acquiring.is_finished());
    setup.stream.confirm_renewal(renew.number).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    assert_eq!(guard.check(), Ok(()));
}

#[tokio::test]
async fn acquire_fails_if_the_session_has_ended_since_the_grant() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.clock.advance(Duration::from_secs(20));
    wait_for_state(&setup, SessionState::Suspended).await;
    setup.stream.grant(&request, 40).await;
    let ended = v1::SessionEnded { ended: v1::EndReason::Expired.into() };
    setup.stream.send_event(7, v1::event::Event::SessionEnded(ended)).await;
    assert!(finished(acquiring).await.is_err());
}

#[tokio::test]
async fn a_new_lease_counts_from_the_first_copy_of_the_request() {
    let mut node = crate::fake::Node::start().await;
    let clock = std::sync::Arc::new(palisade_host::ManualClock::default());
    let client = crate::fake::client(&[&node], &clock);
    let mut stream = node.accept_as_leader().await;
    let opening = tokio::spawn({
        let client = client.clone();
        async move { client.open_session().await }
    });
    let first = stream.next_request().await;
    clock.advance(Duration::from_secs(2));
    stream.refuse(&first, "OUTCOME_UNKNOWN").await;
    let second = stream.next_request().await;
    stream.renews = false;
    stream.respond_opened(&second, 7).await;
    let session = finished(opening).await.expect("an open session");
    assert_eq!(session.remaining(), Some(LOCAL_LEASE - Duration::from_secs(2)));
}

#[tokio::test]
async fn a_guard_is_lost_when_a_resource_rejects_its_token() {
    use palisade_core::held_lock::HeldLock;
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    assert_eq!(acquire(&request).number, 1);
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    let lowest_accepted = palisade_core::token::Token::new(41).expect("a valid token");
    guard.rejected(lowest_accepted);
    assert!(matches!(guard.check(), Err(NotHolding::Rejected { .. })));
    assert_eq!(within_timeout(guard.lost()).await, LostReason::Rejected { lowest_accepted });
}

#[tokio::test]
async fn a_client_leaves_a_node_that_ignores_keepalives() {
    let mut setup = Setup::start().await;
    setup.stream.renews = false;
    setup.clock.advance(Duration::from_secs(4));
    setup.stream.next_renewal().await;
    // The node doesn't respond, so the client opens another stream.
    let mut stream = setup.node.accept_as_leader().await;
    stream.bind(Vec::new()).await;
    let renew = stream.next_renewal().await;
    stream.confirm_renewal(renew.number).await;
    setup.stream.closed().await;
    assert_eq!(setup.session.state(), SessionState::Active);
}
