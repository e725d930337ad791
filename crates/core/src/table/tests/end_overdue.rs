//! Tests of the command `EndOverdue`. The leader proposes it when a holder exceeds its maximum hold time (`hold_max`),
//! or reports no progress within its progress timeout.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock. The last argument of `report` is the number of the progress report, where 0 means the next number.

use crate::command::{Command, EndOverdue, HoldOptions, MissedDeadline};
use crate::event::{Event, LockEvent};
use crate::ids::{LogIndex, Millis, SessionId, Slot};
use crate::reply::{EndReason, Refusal};
use crate::table::tests::test_table::{DELAY, TestTable, id, lock, refusal, request};
use crate::token::Token;

/// Opens a session, and acquires the lock `l` with a maximum hold time and a progress timeout.
fn hold_with_deadlines(test: &mut TestTable) -> (SessionId, Token) {
    let a = test.open("a");
    let options = HoldOptions {
        hold_max: Some(Millis(60_000)),
        progress_timeout: Some(Millis(5_000)),
        ..HoldOptions::default()
    };
    (a, test.hold_with(request(a, 1, "l"), options))
}

/// Returns the command of a leader that noticed a missed deadline. The token base is 0 in these tests, so the token is
/// also the index of the grant.
fn overdue(test: &TestTable, session: SessionId, token: Token, missed: MissedDeadline) -> Command {
    Command::EndOverdue(EndOverdue {
        epoch: test.epoch(),
        acquisition: id(session, 1),
        grant: LogIndex(token.get()),
        missed,
    })
}

/// Returns a missed progress timeout. `report` is the entry of the last report that the leader knew.
fn missed_progress(report: Option<LogIndex>) -> MissedDeadline {
    MissedDeadline::Progress { report }
}

#[test]
fn overdue_hold_ends_with_delay_and_session_stays() {
    for missed in [MissedDeadline::HoldMax, missed_progress(None)] {
        let mut test = TestTable::new();
        let (a, held) = hold_with_deadlines(&mut test);
        let b = test.open("b");
        test.wait(b, 1, "l");
        test.apply(overdue(&test, a, held, missed));
        let ended = EndReason::Overdue;
        assert_eq!(
            test.events[0],
            Event::Lock(LockEvent::HoldEnded {
                acquisition: id(a, 1),
                lock: lock("l"),
                slot: Slot(0),
                token: held,
                ended
            })
        );
        let began = test.index;
        assert!(matches!(test.events[1], Event::Lock(LockEvent::DelayStarted { delay: DELAY, .. })));
        assert_eq!(test.granted(), []);
        let late = refusal(test.release(a, 1, "l", held));
        assert_eq!(late, Refusal::AlreadyEnded { ended, superseded: None });
        assert_eq!(test.renewed, Some(a));
        test.end_lock_delay(test.epoch(), "l", began);
        assert_eq!(test.granted(), [(b, 1)]);
        let last = test.table.history().expired().next().expect("the hold is remembered");
        assert_eq!((last.token, last.ended), (held, ended));
    }
}

#[test]
fn later_report_cancels_timeout_but_not_hold_max() {
    let mut test = TestTable::new();
    let (a, held) = hold_with_deadlines(&mut test);
    test.report(a, 1, held, 0);
    // Both of the following timeouts are outdated: the holder has sent a report that the leader didn't know yet.
    let first = Some(LogIndex(test.index));
    test.apply(overdue(&test, a, held, missed_progress(None)));
    test.report(a, 1, held, 0);
    test.apply(overdue(&test, a, held, missed_progress(first)));
    assert!(test.holder("l").is_some());
    test.apply(overdue(&test, a, held, MissedDeadline::HoldMax));
    assert!(test.holder("l").is_none());
}

#[test]
fn hold_max_alone_requires_a_first_report() {
    let mut test = TestTable::new();
    let a = test.open("a");
    // Without a progress timeout, the first report must arrive within the maximum hold time. No other report is needed.
    let options = HoldOptions { hold_max: Some(Millis(60_000)), ..HoldOptions::default() };
    let held = test.hold_with(request(a, 1, "l"), options.clone());
    let unreported = overdue(&test, a, held, missed_progress(None));
    test.report(a, 1, held, 0);
    let report = Some(LogIndex(test.index));
    test.apply(unreported);
    test.apply(overdue(&test, a, held, missed_progress(report)));
    assert!(test.holder("l").is_some(), "the holder has reported, and has no progress timeout");
    let b = test.open("b");
    let held = test.hold_with(request(b, 1, "m"), options);
    test.apply(overdue(&test, b, held, missed_progress(None)));
    assert!(test.holder("m").is_none());
}

#[test]
fn repeated_report_does_not_extend_the_timeout() {
    let mut test = TestTable::new();
    let (a, held) = hold_with_deadlines(&mut test);
    test.report(a, 1, held, 1);
    let report = Some(LogIndex(test.index));
    test.report(a, 1, held, 1);
    test.apply(overdue(&test, a, held, missed_progress(report)));
    assert!(test.holder("l").is_none());
}

#[test]
fn outdated_overdue_command_has_no_effect() {
    let mut test = TestTable::new();
    let (a, held) = hold_with_deadlines(&mut test);
    // The first three commands come from a former leader, name another grant, and name an unknown session.
    let stale = overdue(&test, a, held, MissedDeadline::HoldMax);
    test.new_leader(2);
    test.apply(stale);
    let before = Token::new(held.get() - 1).unwrap();
    test.apply(overdue(&test, a, before, MissedDeadline::HoldMax));
    test.apply(overdue(&test, SessionId(77), held, MissedDeadline::HoldMax));
    assert!(test.holder("l").is_some());
    // A valid command ends the hold. Its copies affect neither the lock-delay nor the next hold.
    let due = overdue(&test, a, held, MissedDeadline::HoldMax);
    test.apply(due.clone());
    let began = test.index;
    test.apply(due.clone());
    assert!(test.events.is_empty());
    test.end_lock_delay(test.epoch(), "l", began);
    test.hold(a, 2, "l");
    test.apply(due);
    assert!(test.holder("l").is_some(), "the next acquisition has no deadline");
}

#[test]
fn hold_without_deadlines_is_never_overdue() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    for missed in [MissedDeadline::HoldMax, missed_progress(None)] {
        test.apply(overdue(&test, a, held, missed));
    }
    assert!(test.holder("l").is_some());
    let b = test.open("b");
    test.wait(b, 1, "l");
    test.apply(overdue(&test, b, held, MissedDeadline::HoldMax));
    assert_eq!(test.table.counts().waiting, 1, "waiters have no deadline");
}
