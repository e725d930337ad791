//! Tests the requests of a holder about its own hold: metadata and checkpoints.

use palisade_client::{HoldError, LockGuard, LostReason};
use palisade_core::reply::EndReason;
use palisade_proto::v1;
use palisade_proto::v1::event::Event;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::fake::{Setup, finished, granted, orders, timed_out, within_timeout};

/// Acquires the lock in session 7 with request 1, under token 40. `granted(7, 1, 40)` builds the same grant.
async fn acquire_lock(setup: &mut Setup) -> LockGuard {
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.grant(&request, 40).await;
    finished(acquiring).await.expect("the lock is granted")
}

/// Returns the list with which the node tells a reconnected client that its session still has this grant.
fn listed(grant: v1::Grant) -> Vec<v1::BoundAcquisition> {
    vec![v1::BoundAcquisition { number: 1, grant: Some(grant) }]
}

fn metadata_response(revision: u64) -> ResponseBody {
    ResponseBody::SetMetadata(v1::SetMetadataResponse { revision })
}

#[tokio::test]
async fn a_grant_has_the_previous_holder_and_its_checkpoint() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    let mut grant = granted(7, 1, 40);
    grant.parts[0].previous = Some(v1::PreviousHold {
        token: 33,
        client: "worker-a".to_owned(),
        ended: v1::EndReason::Expired.into(),
        checkpoint: "page 7".to_owned(),
        checkpoint_token: 21,
        ..v1::PreviousHold::default()
    });
    setup.stream.respond_renewed(&request, ResponseBody::Acquire(grant), true).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    let previous = guard.previous().expect("a previous holder");
    assert_eq!((previous.token.get(), previous.ended), (33, EndReason::Expired));
    assert_eq!(previous.checkpoint_token.map(palisade_core::token::Token::get), Some(21));
    assert_eq!(guard.checkpoint(), Some("page 7"));
}

/// The cluster uses the revision to ignore duplicates. So a request that is repeated after a reconnect must keep its revision,
/// and the next call must use a higher one.
#[tokio::test]
async fn repeated_metadata_keeps_its_revision() {
    let mut setup = Setup::start().await;
    let guard = acquire_lock(&mut setup).await;
    let writing = tokio::spawn(async move { (guard.set_metadata("10.0.0.3:80").await, guard) });
    let first = setup.stream.next_request().await;
    let mut stream = setup.stream.reconnect(&mut setup.node, listed(granted(7, 1, 40))).await;
    let second = stream.next_request().await;
    assert_eq!(second.op, first.op);
    let Some(Op::SetMetadata(sent)) = &second.op else { panic!("{second:?}") };
    assert_eq!((sent.token, sent.revision), (40, 1));
    stream.respond(&second, metadata_response(1)).await;
    let (outcome, guard) = finished(writing).await;
    assert_eq!(outcome, Ok(()));
    let writing = tokio::spawn(async move { (guard.set_metadata("elsewhere").await, guard) });
    let third = stream.next_request().await;
    assert!(matches!(&third.op, Some(Op::SetMetadata(sent)) if sent.revision == 2), "{third:?}");
    stream.respond(&third, metadata_response(2)).await;
    assert_eq!(finished(writing).await.0, Ok(()));
}

#[tokio::test]
async fn checkpoint_after_a_break_fails_and_marks_the_guard_lost() {
    let mut setup = Setup::start().await;
    let guard = acquire_lock(&mut setup).await;
    let saving = tokio::spawn(async move { (guard.save_checkpoint("page 8").await, guard) });
    let request = setup.stream.next_request().await;
    let Some(Op::SetCheckpoint(sent)) = &request.op else { panic!("{request:?}") };
    assert_eq!((sent.lock.as_str(), sent.slot, sent.token, sent.revision), ("orders", 0, 40, 1));
    let error = v1::Error {
        name: "LOCK_BROKEN".to_owned(),
        ended: v1::EndReason::Broken.into(),
        ..v1::Error::default()
    };
    setup.stream.respond(&request, ResponseBody::Error(error)).await;
    let (outcome, guard) = finished(saving).await;
    assert!(matches!(outcome, Err(HoldError::NotHeld { ended: Some(EndReason::Broken), .. })), "{outcome:?}");
    assert_eq!(within_timeout(guard.lost()).await, LostReason::Ended(EndReason::Broken));
}

#[tokio::test]
async fn a_guard_is_lost_when_the_cluster_ends_its_hold() {
    for (sent, expected) in
        [(v1::EndReason::Overdue, EndReason::Overdue), (v1::EndReason::Broken, EndReason::Broken)]
    {
        let mut setup = Setup::start().await;
        let guard = acquire_lock(&mut setup).await;
        let lost = guard.lost();
        let ended =
            v1::HoldEnded { number: 1, lock: "orders".to_owned(), slot: 0, token: 40, ended: sent.into() };
        // The client ignores the end of an earlier hold.
        let earlier = v1::HoldEnded { token: 39, ended: v1::EndReason::Expired.into(), ..ended.clone() };
        setup.stream.send_event(7, Event::HoldEnded(earlier)).await;
        setup.stream.send_event(7, Event::HoldEnded(ended)).await;
        assert_eq!(within_timeout(lost).await, LostReason::Ended(expected));
        assert!(guard.check().is_err());
        let outcome = within_timeout(guard.release()).await;
        assert!(
            matches!(outcome, Err(palisade_client::ReleaseError::NotHeld { ended: Some(ended), .. }) if ended == expected),
            "{outcome:?}"
        );
    }
}

#[tokio::test]
async fn a_call_times_out_while_its_session_is_not_bound() {
    let mut setup = Setup::start().await;
    let guard = acquire_lock(&mut setup).await;
    // The new leader never answers the binding.
    setup.stream.send_leader(crate::fake::leader(2, true, "")).await;
    assert!(matches!(setup.stream.next_request().await.op, Some(Op::Bind(_))));
    let writing = tokio::spawn(async move { (guard.set_metadata("10.0.0.3:80").await, guard) });
    let error = timed_out(writing).await.0.expect_err("the call fails");
    assert!(error.to_string().contains("did not respond in time"), "{error}");
}
