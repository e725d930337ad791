//! Tests of the command `ReportProgress`. `end_overdue.rs` tests what happens if reports are missing.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::event::{Event, SessionEvent};
use crate::ids::{LogIndex, SessionId};
use crate::reply::{EndReason, Refusal, Reply};
use crate::session::ProgressReports;
use crate::table::tests::test_table::{TestTable, id, refusal};
use crate::token::Token;

fn reports(test: &TestTable, session: SessionId) -> ProgressReports {
    test.reports(id(session, 1))
}

#[test]
fn first_and_last_report_are_remembered() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    assert_eq!(reports(&test, a), ProgressReports::default());
    // The last argument is the number of the report. 0 stands for the next number.
    assert_eq!(test.report(a, 1, held, 0), Reply::Reported);
    assert_eq!(test.events, [Event::Session(SessionEvent::ProgressReported { acquisition: id(a, 1) })]);
    assert_eq!(test.renewed, Some(a));
    let first = Some(LogIndex(test.index));
    assert_eq!(reports(&test, a), ProgressReports { first, last: first, number: 1 });
    test.report(a, 1, held, 9);
    let last = Some(LogIndex(test.index));
    assert_eq!(reports(&test, a), ProgressReports { first, last, number: 9 });
}

#[test]
fn repeated_report_has_no_effect() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.report(a, 1, held, 4);
    let before = reports(&test, a);
    for number in [4, 3, 1] {
        assert_eq!(test.report(a, 1, held, number), Reply::Reported);
        assert!(test.events.is_empty());
    }
    assert_eq!(reports(&test, a), before);
    test.report(a, 1, held, u64::MAX);
    // No number follows `u64::MAX`, so a report with the "next number" counts as a repetition.
    assert_eq!(test.report(a, 1, held, 0), Reply::Reported);
    assert!(test.events.is_empty());
}

#[test]
fn only_holders_can_report_progress() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    for (session, token) in [(b, held), (a, Token::new(1).unwrap())] {
        let stale = Refusal::NotHeld { superseded: None };
        assert_eq!(refusal(test.report(session, 1, token, 0)), stale);
    }
    test.cancel(a, 1);
    let late = refusal(test.report(a, 1, held, 0));
    assert!(matches!(late, Refusal::AlreadyEnded { ended: EndReason::Cancelled, superseded: Some(_) }));
}
