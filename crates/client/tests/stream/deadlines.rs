//! Tests the progress timeout, a deadline that a holder sets for itself (`docs/internals/spec.md`, section 4). The holder must report
//! progress within this time, or it loses the lock. The client sends the first report itself, right after the grant.

use std::time::Duration;

use palisade_client::{AcquireError, LockGuard, SessionState};
use palisade_core::held_lock::NotHolding;
use palisade_core::reply::EndReason;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::task::JoinHandle;

use crate::fake::{Setup, finished, granted, orders, within_timeout};

const PROGRESS_TIMEOUT: Duration = Duration::from_secs(4);
/// The progress timeout as the client counts it: 1 % shorter, because its clock may be slow.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(3_960);

/// Returns the number of a progress report, counted from 1. Panics for any other request.
fn report_number(request: &v1::Request) -> u64 {
    match &request.op {
        Some(Op::ReportProgress(report)) => {
            assert_eq!(report.token, 40);
            report.report
        }
        other => panic!("expected a progress report, but got {other:?}"),
    }
}

fn reported() -> ResponseBody {
    ResponseBody::ReportProgress(v1::ReportProgressResponse {})
}

fn grant() -> v1::Grant {
    let progress_timeout_ms = u64::try_from(PROGRESS_TIMEOUT.as_millis()).expect("a short time");
    v1::Grant { progress_timeout_ms, ..granted(7, 1, 40) }
}

/// Requests a lock with a progress timeout and grants it. Returns the task that acquires the lock, and the first progress
/// report. The task gets its guard only after the test has responded to this report.
async fn acquire_with_timeout(
    setup: &mut Setup,
) -> (JoinHandle<Result<LockGuard, AcquireError>>, v1::Request) {
    let acquiring = tokio::spawn(setup.session.lock(orders()).progress_timeout(PROGRESS_TIMEOUT).acquire());
    let request = setup.stream.next_request().await;
    setup.stream.respond_renewed(&request, ResponseBody::Acquire(grant()), true).await;
    let first = setup.stream.next_request().await;
    assert_eq!(report_number(&first), 1);
    (acquiring, first)
}

#[tokio::test]
async fn a_progress_timeout_counts_from_sending_the_first_report() {
    let mut setup = Setup::start().await;
    let (acquiring, first) = acquire_with_timeout(&mut setup).await;
    assert!(!acquiring.is_finished());
    setup.clock.advance(Duration::from_secs(1));
    setup.stream.respond(&first, reported()).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    assert_eq!(guard.remaining(), Some(LOCAL_TIMEOUT - Duration::from_secs(1)));
}

#[tokio::test]
async fn a_repeated_report_counts_from_its_first_copy() {
    let mut setup = Setup::start().await;
    let (acquiring, first) = acquire_with_timeout(&mut setup).await;
    setup.clock.advance(Duration::from_secs(2));
    let listed = vec![v1::BoundAcquisition { number: 1, grant: Some(grant()) }];
    let mut stream = setup.stream.reconnect(&mut setup.node, listed).await;
    let second = stream.next_request().await;
    assert_eq!(second.op, first.op);
    stream.respond(&second, reported()).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    // The leader may have received the first attempt and started its timeout then. So the client counts from that attempt,
    // which it sent 2 s ago.
    assert_eq!(guard.remaining(), Some(LOCAL_TIMEOUT - Duration::from_secs(2)));
}

#[tokio::test]
async fn a_guard_is_suspended_without_progress_reports() {
    let mut setup = Setup::start().await;
    let (acquiring, first) = acquire_with_timeout(&mut setup).await;
    setup.stream.respond(&first, reported()).await;
    let guard = finished(acquiring).await.expect("the lock is granted");
    setup.clock.advance(Duration::from_secs(3));
    let reporting = tokio::spawn(async move { (guard.report_progress().await, guard) });
    let second = setup.stream.next_request().await;
    assert_eq!(report_number(&second), 2);
    setup.stream.respond(&second, reported()).await;
    let (outcome, guard) = finished(reporting).await;
    assert_eq!(outcome, Ok(()));
    setup.clock.advance(Duration::from_secs(3));
    assert!(guard.check().is_ok());
    // After one more second, the last report is 4 s old, and the progress timeout has passed.
    let suspended = guard.suspended();
    setup.clock.advance(Duration::from_secs(1));
    assert!(matches!(guard.check(), Err(NotHolding::DeadlinePassed { .. })));
    assert_eq!(guard.state(), SessionState::Suspended);
    assert_eq!(within_timeout(suspended).await, SessionState::Suspended);
    // The session itself is still valid.
    assert_eq!(setup.session.state(), SessionState::Active);
}

#[tokio::test]
async fn acquire_fails_if_the_first_report_is_late() {
    let mut setup = Setup::start().await;
    let (acquiring, first) = acquire_with_timeout(&mut setup).await;
    let error = v1::Error {
        name: "OVERDUE".to_owned(),
        ended: v1::EndReason::Overdue.into(),
        ..v1::Error::default()
    };
    setup.stream.respond(&first, ResponseBody::Error(error)).await;
    let outcome = finished(acquiring).await;
    assert!(matches!(outcome, Err(AcquireError::Ended { ended: EndReason::Overdue, .. })), "{outcome:?}");
}
