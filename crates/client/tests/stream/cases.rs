//! Tests that the client doesn't have the bugs that users of other lock services have reported. The prefix of each test, such
//! as `b28`, is the number of the case in `tests/CASES.md` at the root of the repository.

use std::time::Duration;

use palisade_client::{AcquireError, LostReason, SessionState};
use palisade_core::reply::EndReason;
use palisade_proto::v1::CloseSessionResponse;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::fake::{Setup, acquire, finished, orders, release, released, within_timeout};

#[tokio::test]
async fn b28_acquire_returns_only_after_a_committed_grant() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).try_now().acquire());
    let first = setup.stream.next_request().await;
    setup.stream.refuse(&first, "OUTCOME_UNKNOWN").await;
    let second = setup.stream.next_request().await;
    assert_eq!(acquire(&second).number, acquire(&first).number);
    setup.sync().await;
    assert!(!acquiring.is_finished());
    // Another client has acquired the lock in the meantime.
    setup.stream.refuse(&second, "LOCK_HELD").await;
    let outcome = finished(acquiring).await;
    assert!(matches!(outcome, Err(AcquireError::Held { .. })), "{outcome:?}");
}

#[tokio::test]
async fn b29_a_failed_acquire_does_not_keep_its_session_open() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.refuse(&request, "LIMIT_REACHED").await;
    assert!(finished(acquiring).await.is_err());
    drop(setup.session);
    let request = setup.stream.next_request().await;
    assert!(matches!(request.op, Some(Op::CloseSession(_))), "{request:?}");
}

/// The application closes the session while a keepalive is on its way. The node confirms the keepalive only after the close.
#[tokio::test]
async fn b38_a_late_keepalive_response_does_not_revive_a_session() {
    let mut setup = Setup::start().await;
    setup.stream.renews = false;
    let renewing = tokio::spawn({
        let session = setup.session.clone();
        async move { session.renew_now().await }
    });
    let renew = setup.stream.next_renewal().await;
    let closing = tokio::spawn(setup.session.clone().close());
    let request = setup.stream.next_request().await;
    assert!(matches!(request.op, Some(Op::CloseSession(_))), "{request:?}");
    setup.stream.respond(&request, ResponseBody::CloseSession(CloseSessionResponse {})).await;
    assert_eq!(finished(closing).await, Ok(()));
    setup.stream.confirm_renewal(renew.number).await;
    setup.sync().await;
    let closed = LostReason::Ended(EndReason::Closed);
    assert_eq!((setup.session.state(), setup.session.remaining()), (SessionState::Lost(closed), None));
    assert!(finished(renewing).await.is_err());
}

#[tokio::test]
async fn b41_a_task_that_panics_releases_its_locks() {
    let mut setup = Setup::start().await;
    let acquiring = setup.session.lock(orders()).acquire();
    let working = tokio::spawn(async move {
        let guard = acquiring.await.expect("the lock is granted");
        panic!("the work with token {} failed", guard.token());
    });
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    // The process continues, and so does its session.
    assert_eq!(release(&setup.stream.next_request().await).token, 40);
    assert!(within_timeout(working).await.is_err_and(|error| error.is_panic()));
    assert_eq!(setup.session.state(), SessionState::Active);
}

#[tokio::test]
async fn b89_a_closed_session_is_not_renewed() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    let releasing = tokio::spawn(finished(acquiring).await.expect("the lock is granted").release());
    let request = setup.stream.next_request().await;
    setup.stream.respond(&request, released()).await;
    assert!(finished(releasing).await.is_ok());
    let closing = tokio::spawn(setup.session.clone().close());
    let request = setup.stream.next_request().await;
    setup.stream.respond(&request, ResponseBody::CloseSession(CloseSessionResponse {})).await;
    assert_eq!(finished(closing).await, Ok(()));

    let (session, ()) = tokio::join!(setup.client.open_session(), setup.stream.open(8));
    let session = session.expect("an open session");
    for _ in 0..3 {
        let renew = setup.stream.next_renewal().await;
        // Only the new session is renewed.
        assert_eq!(renew.sessions, [session.id().0]);
        setup.stream.confirm_renewal(renew.number).await;
        setup.sync().await;
        // Keepalives are at most a third of the TTL apart (3.3 s), so the next one is due now.
        setup.clock.advance(Duration::from_secs(4));
    }
}
