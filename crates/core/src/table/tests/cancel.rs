//! Tests of the command `Cancel`, which ends an acquisition in any state, even before its request has arrived.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::event::{Event, LockEvent};
use crate::ids::SessionId;
use crate::reply::{BadArgument, EndReason, Refusal, Reply, StateBeforeCancel};
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request};

#[test]
fn cancelled_waiter_is_never_granted() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    assert_eq!(test.cancel(b, 1), Reply::Cancelled(StateBeforeCancel::Waiting));
    assert_eq!(
        test.events,
        [Event::Lock(LockEvent::WaitEnded {
            acquisition: id(b, 1),
            locks: vec![lock("l")],
            ended: EndReason::Cancelled,
            deadlock: None
        })]
    );
    test.release(a, 1, "l", held);
    assert!(test.holder("l").is_none());
    assert_eq!(test.table.lock_count(), 0);
}

#[test]
fn cancel_after_the_grant_releases_without_delay() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    test.release(a, 1, "l", held);
    assert_eq!(test.cancel(b, 1), Reply::Cancelled(StateBeforeCancel::Holding));
    assert_eq!(test.granted(), [(c, 1)]);
}

#[test]
fn cancelled_number_cannot_acquire_later() {
    let mut test = TestTable::new();
    let a = test.open("a");
    assert_eq!(test.cancel(a, 4), Reply::Cancelled(StateBeforeCancel::NotArrived));
    let ended = Refusal::AlreadyEnded { ended: EndReason::Cancelled, superseded: None };
    assert_eq!(refusal(test.acquire(request(a, 4, "l"))), ended);
    assert!(test.holder("l").is_none());
    assert_eq!(test.cancel(a, 4), Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Cancelled)));
}

#[test]
fn cancel_returns_how_an_ended_acquisition_ended() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.acquire(request(b, 1, "l").no_wait());
    test.release(a, 1, "l", held);
    assert_eq!(test.cancel(a, 1), Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Released)));
    assert_eq!(test.cancel(b, 1), Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Refused)));
    test.hold(a, 2, "l");
    test.cancel(a, 2);
    assert_eq!(test.cancel(a, 2), Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Cancelled)));
}

#[test]
fn cancel_ends_a_hold_below_first_incomplete() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 1, "l");
    test.acquire(request(a, 5, "m").first_incomplete(5));
    assert_eq!(test.cancel(a, 1), Reply::Cancelled(StateBeforeCancel::Holding));
    assert!(test.holder("l").is_none());
}

#[test]
fn cancel_refuses_number_0_and_ended_sessions() {
    let mut test = TestTable::new();
    let a = test.open("a");
    assert_eq!(refusal(test.cancel(a, 0)), Refusal::BadArgument(BadArgument::NumberZero));
    test.close(a);
    let ended = Refusal::SessionEnded { ended: EndReason::Closed, superseded: None };
    assert_eq!(refusal(test.cancel(a, 1)), ended);
    assert_eq!(refusal(test.cancel(SessionId(77), 1)), Refusal::SessionUnknown);
}
