//! Tests that each request takes effect once (`docs/internals/spec.md`, section 6). The client repeats a request with the same request
//! number, by which the cluster recognizes it. If a caller gives up, the client cancels the request, so that nothing stays
//! locked.
//!
//! On each new stream and after each leader change, the client *binds* its sessions: it sends their secret keys, and the
//! response lists what each session holds and waits for. The tests announce a leader change with `send_leader(leader(2, ..))`.

use palisade_client::{AcquireError, LostReason, ReleaseError, SessionState};
use palisade_core::reply::EndReason;
use palisade_proto::v1::cancel_response::State;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_proto::v1::{self, CloseSessionResponse};

use crate::fake::{
    Setup, acquire, cancel, cancelled, finished, granted, leader, orders, release, released, timed_out,
    within_timeout,
};

#[tokio::test]
async fn a_request_without_a_response_is_repeated_with_its_number() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let first = setup.stream.next_request().await;
    drop(setup.stream);
    let mut stream = setup.node.accept_as_leader().await;
    stream.bind(Vec::new()).await;
    let second = stream.next_request().await;
    assert_eq!(acquire(&second).number, acquire(&first).number);
    assert_eq!(acquire(&second).locks, acquire(&first).locks);
    stream.grant(&second, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    assert_eq!(guard.token().get(), 40);
}

#[tokio::test]
async fn a_request_with_an_unknown_outcome_is_repeated() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let first = setup.stream.next_request().await;
    setup.stream.refuse(&first, "OUTCOME_UNKNOWN").await;
    let second = setup.stream.next_request().await;
    assert_eq!(acquire(&second).number, acquire(&first).number);
    setup.stream.grant(&second, 40).await;
    assert!(finished(acquiring).await.is_ok());
}

#[tokio::test]
async fn a_leader_change_binds_sessions_and_repeats_requests() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let first = setup.stream.next_request().await;
    setup.stream.send_leader(leader(2, true, "")).await;
    let bind = setup.stream.bind(Vec::new()).await;
    assert!(matches!(&bind.op, Some(Op::Bind(bind)) if bind.key.len() == 64));
    let second = setup.stream.next_request().await;
    assert_eq!(acquire(&second).number, acquire(&first).number);
    // The client ignores the response to the first copy, which was sent before the leader change.
    setup.stream.refuse(&first, "LOCK_HELD").await;
    setup.stream.grant(&second, 41).await;
    assert_eq!(finished(acquiring).await.expect("the lock is granted").token().get(), 41);
}

#[tokio::test]
async fn a_grant_in_the_response_to_a_binding_ends_a_wait() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let number = acquire(&setup.stream.next_request().await).number;
    setup.stream.send_leader(leader(2, true, "")).await;
    let listed = palisade_proto::v1::BoundAcquisition { number, grant: Some(granted(7, number, 42)) };
    setup.stream.bind(vec![listed]).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    assert_eq!(guard.token().get(), 42);
}

/// The response to the bind request says that the session holds a lock under request 99. No caller waits for that request, so
/// nobody would ever release the lock.
#[tokio::test]
async fn a_listed_acquisition_that_no_task_wants_is_cancelled() {
    let mut setup = Setup::start().await;
    setup.stream.send_leader(leader(2, true, "")).await;
    let listed = palisade_proto::v1::BoundAcquisition { number: 99, grant: Some(granted(7, 99, 42)) };
    setup.stream.bind(vec![listed]).await;
    assert_eq!(cancel(&setup.stream.next_request().await), 99);
}

#[tokio::test]
async fn a_guard_is_lost_if_a_binding_does_not_list_its_lock() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let first = setup.stream.next_request().await;
    setup.stream.grant(&first, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    setup.stream.send_leader(leader(2, true, "")).await;
    setup.stream.bind(Vec::new()).await;
    // The hold has ended. To learn why, the client repeats the acquire request: the error in the response has the end reason.
    let again = setup.stream.next_request().await;
    assert_eq!(acquire(&again).number, acquire(&first).number);
    setup.stream.refuse(&again, "ALREADY_ENDED").await;
    within_timeout(guard.lost()).await;
    assert!(guard.check().is_err());
}

#[tokio::test]
async fn a_dropped_acquire_is_cancelled_until_the_cluster_responds() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let first = setup.stream.next_request().await;
    let number = acquire(&first).number;
    acquiring.abort();
    let request = setup.stream.next_request().await;
    assert_eq!(cancel(&request), number);
    setup.stream.refuse(&request, "OUTCOME_UNKNOWN").await;
    let request = setup.stream.next_request().await;
    assert_eq!(cancel(&request), number);
    setup.stream.send_leader(leader(2, true, "")).await;
    setup.stream.bind(Vec::new()).await;
    let again = setup.stream.next_request().await;
    assert_eq!(cancel(&again), number);
    setup.stream.respond(&again, cancelled(State::Holding)).await;
    setup.sync().await;
    // The cancel has its response, so the client will never repeat the cancelled request. The next request says so with
    // `first_incomplete`, the lowest number that the client may still repeat.
    let _acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let next = setup.stream.next_request().await;
    assert_eq!((acquire(&next).number, acquire(&next).first_incomplete), (number + 1, number + 1));
}

/// `first_incomplete` lets the cluster forget the results of all lower request numbers. So it must not pass a request that the
/// client may still repeat.
#[tokio::test]
async fn first_incomplete_stays_at_a_request_without_a_response() {
    let mut setup = Setup::start().await;
    let first = tokio::spawn(setup.session.lock(orders()).acquire());
    let unanswered = acquire(&setup.stream.next_request().await).number;
    let _second = tokio::spawn(setup.session.lock(orders()).acquire());
    assert_eq!(acquire(&setup.stream.next_request().await).first_incomplete, unanswered);
    first.abort();
}

#[tokio::test]
async fn a_dropped_guard_is_released() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    drop(finished(acquiring).await.expect("the lock is granted"));
    let request = setup.stream.next_request().await;
    let sent = release(&request);
    assert_eq!(sent.token, 40);
    assert_eq!(sent.number, 1);
}

#[tokio::test]
async fn a_release_is_repeated_until_the_cluster_responds() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    let releasing = tokio::spawn(guard.release());
    let first = setup.stream.next_request().await;
    assert_eq!(release(&first).token, 40);
    drop(setup.stream);
    let mut stream = setup.node.accept_as_leader().await;
    let listed = palisade_proto::v1::BoundAcquisition { number: 1, grant: Some(granted(7, 1, 40)) };
    stream.bind(vec![listed]).await;
    let second = stream.next_request().await;
    assert_eq!(release(&second), release(&first));
    stream.respond(&second, released()).await;
    let outcome = finished(releasing).await.expect("the lock is released");
    assert_eq!(outcome.ended, EndReason::Released);
}

#[tokio::test]
async fn releasing_a_lost_lock_fails_as_not_held() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    let releasing = tokio::spawn(guard.release());
    let request = setup.stream.next_request().await;
    setup.stream.refuse(&request, "NOT_HELD").await;
    let outcome = finished(releasing).await;
    assert!(matches!(outcome, Err(ReleaseError::NotHeld { .. })), "{outcome:?}");
}

#[tokio::test]
async fn a_late_release_returns_the_current_holder() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    let releasing = tokio::spawn(guard.release());
    let request = setup.stream.next_request().await;
    assert_eq!(
        release(&request).lock,
        orders().as_str(),
        "the cluster needs the name to find the current holder"
    );
    let successor = v1::Holder {
        session: 9,
        number: 1,
        mode: v1::Mode::Exclusive.into(),
        token: 52,
        grant_index: 52,
        ..v1::Holder::default()
    };
    let error = v1::Error {
        name: "SESSION_EXPIRED".to_owned(),
        ended: v1::EndReason::Expired.into(),
        holder: Some(successor),
        superseded_by: 52,
        ..v1::Error::default()
    };
    setup.stream.respond(&request, ResponseBody::Error(error)).await;
    let outcome = finished(releasing).await;
    let Err(ReleaseError::NotHeld { ended, superseded_by: Some(by) }) = outcome else {
        panic!("{outcome:?}")
    };
    assert_eq!((ended, by.token.get()), (Some(EndReason::Expired), 52));
    let lost = SessionState::Lost(LostReason::Ended(EndReason::Expired));
    let mut states = setup.session.states();
    within_timeout(states.wait_for(|state| *state == lost)).await.expect("the client runs");
}

#[tokio::test]
async fn a_request_that_times_out_is_cancelled() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let number = acquire(&setup.stream.next_request().await).number;
    let outcome = timed_out(acquiring).await;
    assert!(matches!(outcome, Err(AcquireError::Unavailable { .. })), "{outcome:?}");
    assert_eq!(cancel(&setup.stream.next_request().await), number);
}

#[tokio::test]
async fn opening_a_session_is_repeated_with_the_same_key() {
    let mut node = crate::fake::Node::start().await;
    let clock = std::sync::Arc::new(palisade_host::ManualClock::default());
    let client = crate::fake::client(&[&node], &clock);
    let mut stream = node.accept_as_leader().await;
    let opening = tokio::spawn(async move { client.open_session().await });
    let first = stream.next_request().await;
    drop(stream);
    let mut stream = node.accept_as_leader().await;
    let second = stream.next_request().await;
    assert!(
        matches!((&first.op, &second.op), (Some(Op::OpenSession(a)), Some(Op::OpenSession(b))) if a == b)
    );
    stream.respond_opened(&second, 7).await;
    assert_eq!(finished(opening).await.expect("an open session").id().0, 7);
}

#[tokio::test]
async fn dropping_the_last_handle_closes_the_session() {
    let mut setup = Setup::start().await;
    drop(setup.session);
    let request = setup.stream.next_request().await;
    assert!(matches!(request.op, Some(Op::CloseSession(_))), "{request:?}");
}

#[tokio::test]
async fn a_session_that_is_being_closed_sends_no_requests() {
    let mut setup = Setup::start().await;
    let closing = tokio::spawn(setup.session.clone().close());
    let request = setup.stream.next_request().await;
    assert!(matches!(request.op, Some(Op::CloseSession(_))), "{request:?}");
    let outcome = within_timeout(setup.session.lock(orders()).acquire()).await;
    assert_eq!(outcome.err(), Some(AcquireError::SessionLost(LostReason::Ended(EndReason::Closed))));
    setup.stream.respond(&request, ResponseBody::CloseSession(CloseSessionResponse {})).await;
    assert_eq!(finished(closing).await, Ok(()));
}

#[tokio::test]
async fn guards_are_invalid_before_the_close_is_answered() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    tokio::spawn(setup.session.clone().close());
    setup.stream.next_request().await;
    assert!(guard.check().is_err());
}

#[tokio::test]
async fn closing_the_client_closes_its_sessions() {
    let mut setup = Setup::start().await;
    let closing = tokio::spawn(setup.client.clone().close());
    let request = setup.stream.next_request().await;
    assert!(matches!(request.op, Some(Op::CloseSession(_))), "{request:?}");
    setup.stream.respond(&request, ResponseBody::CloseSession(CloseSessionResponse {})).await;
    finished(closing).await;
    setup.stream.closed().await;
    assert_eq!(setup.session.state(), SessionState::Lost(LostReason::Ended(EndReason::Closed)));
}
