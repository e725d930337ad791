//! Tests of the command `CloseSession`, with which a client ends its own session.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{CloseSession, Command};
use crate::ids::SessionId;
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, refusal, request};

#[test]
fn closed_session_releases_locks_without_delay() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    assert_eq!(test.close(a), Reply::SessionClosed);
    assert_eq!(test.granted(), [(b, 1)]);
    assert_eq!(test.renewed, None);
    assert_eq!(test.table.counts().delayed, 0);
}

#[test]
fn closed_session_leaves_all_queues() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    test.wait(b, 2, "l");
    test.close(b);
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(c, 1)]);
    test.close(c);
    assert_eq!(test.table.lock_count(), 0);
}

#[test]
fn closing_a_session_does_not_grant_its_own_waiter() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 1, "l");
    test.wait(a, 2, "l");
    test.close(a);
    assert_eq!(test.granted(), []);
    assert_eq!(test.table.lock_count(), 0);
}

#[test]
fn closed_session_cannot_send_requests() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.close(a);
    test.hold(b, 1, "l");
    // Returns the current holder that the refusal names. Only the refusal of a release names one.
    let named_holder = |refusal| match refusal {
        Refusal::SessionEnded { ended: EndReason::Closed, superseded } => {
            superseded.map(|holder| holder.acquisition)
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(named_holder(refusal(test.release(a, 1, "l", held))), Some(id(b, 1)));
    assert_eq!(named_holder(refusal(test.acquire(request(a, 2, "m")))), None);
    assert_eq!(named_holder(refusal(test.cancel(a, 1))), None);
    assert_eq!(named_holder(refusal(test.report(a, 1, held, 0))), None);
    assert_eq!(test.table.counts().held, 1);
}

#[test]
fn closing_a_session_twice_succeeds() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.close(a);
    assert_eq!(test.close(a), Reply::SessionClosed);
    assert!(test.events.is_empty());
    test.expire(&[b]);
    assert_eq!(refusal(test.close(b)), Refusal::SessionEnded { ended: EndReason::Expired, superseded: None });
    assert_eq!(refusal(test.close(SessionId(99))), Refusal::SessionUnknown);
}

#[test]
fn only_the_last_ended_sessions_are_remembered() {
    let mut test = TestTable::with_limits(|limits| limits.ended_sessions_max = 2);
    let ids: Vec<_> = (0..3).map(|_| test.open("a")).collect();
    for id in &ids {
        test.close(*id);
    }
    assert_eq!(refusal(test.acquire(request(ids[0], 1, "l"))), Refusal::SessionUnknown);
    assert_eq!(test.close(ids[1]), Reply::SessionClosed);
    assert_eq!(test.close(ids[2]), Reply::SessionClosed);
}

/// With `if_unused`, a session is closed only if it has never held a lock and doesn't wait for one.
#[test]
fn if_unused_keeps_holders_former_holders_and_waiters() {
    let mut test = TestTable::new();
    let sessions = ["former", "holder", "waiter", "unused"].map(|client| test.open(client));
    let [former, holder, waiter, _] = sessions;
    let token = test.hold(former, 1, "l");
    test.release(former, 1, "l", token);
    test.hold(holder, 1, "l");
    test.wait(waiter, 1, "l");
    for session in sessions {
        test.apply(Command::CloseSession(CloseSession { session, if_unused: true }));
    }
    assert_eq!(sessions.map(|session| test.table.session(session).is_some()), [true, true, true, false]);
}
