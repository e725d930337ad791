//! Tests of the command `EndWait`, which the leader proposes when the timeout of a waiter has passed.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::ids::{LogIndex, SessionId};
use crate::reply::{EndReason, Refusal};
use crate::table::tests::test_table::{TestTable, id, refusal, request, token};

#[test]
fn timed_out_waiter_leaves_the_queue() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.acquire(request(b, 1, "l").timeout(500));
    test.wait(c, 1, "l");
    test.end_wait(test.epoch(), id(b, 1));
    let ended = Refusal::AlreadyEnded { ended: EndReason::TimedOut, superseded: None };
    assert_eq!(refusal(test.acquire(request(b, 1, "l").timeout(500))), ended);
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(c, 1)]);
}

#[test]
fn wait_without_timeout_never_times_out() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.end_wait(test.epoch(), id(b, 1));
    assert_eq!(test.table.counts().waiting, 1);
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(b, 1)]);
}

#[test]
fn timeout_after_the_grant_has_no_effect() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.acquire(request(b, 1, "l").timeout(500));
    test.release(a, 1, "l", held);
    test.end_wait(test.epoch(), id(b, 1));
    // b still holds the lock, so its repeated request returns the grant.
    token(&test.acquire(request(b, 1, "l").timeout(500)));
}

#[test]
fn command_of_another_lease_epoch_cannot_end_a_wait() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.hold(a, 1, "l");
    test.acquire(request(b, 1, "l").timeout(500));
    let old = test.epoch();
    let epoch = test.new_leader(2);
    for stale in [old, LogIndex(0), LogIndex(u64::MAX)] {
        test.end_wait(stale, id(b, 1));
    }
    assert_eq!(test.table.counts().waiting, 1);
    // An unknown acquisition and a repeated command are harmless.
    test.end_wait(epoch, id(SessionId(9), 9));
    test.end_wait(epoch, id(b, 1));
    test.end_wait(epoch, id(b, 1));
    assert_eq!(test.table.counts().waiting, 0);
}
