//! Tests of the command `SetLimits`, which changes the limits of a running cluster.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, SetLimits};
use crate::history::HistorySizes;
use crate::ids::{Millis, Slot};
use crate::limits::{HISTORY_MAX, LOCK_DELAY_MAX, Limits, PAYLOAD_BYTES_MAX};
use crate::reply::{BadArgument, LimitName, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, lock, refusal, request};

fn set(test: &mut TestTable, change: impl FnOnce(&mut Limits)) -> Reply {
    set_with(test, HistorySizes::default(), change)
}

fn set_with(test: &mut TestTable, history: HistorySizes, change: impl FnOnce(&mut Limits)) -> Reply {
    let mut limits = test.table.header().limits.clone();
    change(&mut limits);
    test.apply(Command::SetLimits(SetLimits { limits, history }))
}

#[test]
fn invalid_limits_are_refused() {
    let mut test = TestTable::new();
    let invalid: [fn(&mut Limits); 12] = [
        |limits| limits.sessions_max = 0,
        |limits| limits.locks_max = 0,
        |limits| limits.acquisitions_per_session_max = 0,
        |limits| limits.waiters_per_lock_max = 0,
        |limits| limits.outcomes_per_session_max = 0,
        |limits| limits.ended_sessions_max = 0,
        |limits| limits.slot_memories_max = 0,
        |limits| limits.principals_max = 0,
        |limits| limits.lock_delay_default = Millis(LOCK_DELAY_MAX.0 + 1),
        |limits| limits.checkpoint_bytes_max = PAYLOAD_BYTES_MAX as u64 - 1,
        |limits| limits.delay_rules_max = 0,
        |limits| limits.deadlock_search_max = 0,
    ];
    for change in invalid {
        assert_eq!(refusal(set(&mut test, change)), Refusal::BadArgument(BadArgument::Limits));
    }
    assert_eq!(test.table.header().limits, Limits::default());
    assert_eq!(set(&mut test, |limits| limits.lock_delay_default = Millis(0)), Reply::Done);
}

#[test]
fn lower_limits_refuse_new_requests_but_end_nothing() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(a, 1, "l");
    test.hold(a, 2, "m");
    let held = test.hold(a, 3, "n");
    test.release(a, 3, "n", held);
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    let reply = set(&mut test, |limits| {
        limits.sessions_max = 1;
        limits.locks_max = 1;
        limits.waiters_per_lock_max = 1;
        limits.outcomes_per_session_max = 1;
    });
    assert_eq!(reply, Reply::Done);
    let counts = test.table.counts();
    assert_eq!((test.table.session_count(), counts.held, counts.waiting), (3, 2, 2));
    let opening = test.open_command("d");
    let full = Refusal::LimitReached { limit: LimitName::Sessions, max: 1 };
    assert_eq!(refusal(test.apply(Command::OpenSession(opening))), full);
    // The session must remember the results of three requests, which is more than the new limit. So a new request is
    // refused, but a repeated one still gets its result.
    let full = Refusal::LimitReached { limit: LimitName::OutcomesPerSession, max: 1 };
    assert_eq!(refusal(test.acquire(request(a, 4, "o"))), full);
    assert!(matches!(test.acquire(request(a, 1, "l")), Reply::Granted(_)));
}

/// The table remembers ended sessions, and the last holder of each slot (its *slot memory*).
#[test]
fn lower_limits_shrink_the_memories_immediately() {
    let mut test = TestTable::new();
    let sessions = ["a", "b", "c"].map(|name| test.open(name));
    for (session, name) in sessions.iter().zip(["l", "m", "n"]) {
        test.hold(*session, 1, name);
        test.close(*session);
    }
    set(&mut test, |limits| {
        limits.ended_sessions_max = 2;
        limits.slot_memories_max = 1;
    });
    assert!(test.table.ended_session(sessions[0]).is_none());
    assert!(test.table.ended_session(sessions[1]).is_some());
    assert!(test.table.slot_memory(&lock("m"), Slot(0)).is_none());
    assert!(test.table.slot_memory(&lock("n"), Slot(0)).is_some());
    // `others` is the history of the holds that ended normally.
    assert_eq!(test.table.history().others().count(), 3);
    set_with(&mut test, HistorySizes { expired_max: 5, others_max: 1 }, |_| {});
    // One of the latest holds stays, and one older hold.
    assert_eq!(test.table.history().others().count(), 2);
}

#[test]
fn invalid_history_size_changes_no_limit() {
    let mut test = TestTable::new();
    let history = HistorySizes { expired_max: HISTORY_MAX + 1, others_max: 1 };
    let reply = set_with(&mut test, history, |limits| limits.sessions_max = 5);
    assert_eq!(refusal(reply), Refusal::BadArgument(BadArgument::HistorySize));
    assert_eq!(test.table.header().limits, Limits::default());
    assert_eq!(test.table.history().sizes(), HistorySizes::default());
}
