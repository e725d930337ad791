//! Tests of `LockTable::check`, which answers the question "is this token still current?".
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::ids::{RequestNumber, SessionId, Slot};
use crate::mode::Mode;
use crate::reply::EndReason;
use crate::table::check::{CheckResult, ClaimedHold};
use crate::table::tests::test_table::{TestTable, id, lock, request};
use crate::token::Token;

/// Returns the result for a hold that has ended. `superseded_by` is the token of the slot's current holder.
fn ended_as(ended: EndReason, superseded_by: Option<Token>, in_lock_delay: bool) -> CheckResult {
    CheckResult::Ended { ended, superseded_by, in_lock_delay }
}

#[test]
fn only_the_exact_hold_is_current() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let token = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    let actual =
        ClaimedHold { lock: lock("l"), slot: Slot(0), mode: Mode::Exclusive, token, acquisition: id(a, 1) };
    assert_eq!(test.table.check(&actual), CheckResult::Current);
    let before = Token::new(token.get() - 1).unwrap();
    let wrong = [
        ClaimedHold { lock: lock("m"), ..actual.clone() },
        ClaimedHold { slot: Slot(1), ..actual.clone() },
        ClaimedHold { mode: Mode::Shared, ..actual.clone() },
        ClaimedHold { token: before, ..actual.clone() },
        ClaimedHold { acquisition: id(a, 2), ..actual.clone() },
        ClaimedHold { acquisition: id(b, 1), ..actual.clone() },
    ];
    for claim in wrong {
        assert_eq!(test.table.check(&claim), CheckResult::NeverGranted, "{claim:?}");
    }
}

#[test]
fn expired_hold_is_never_current_again() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let old = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.expire(&[a]);
    // The entry that expired the session has started the lock-delay. Its index identifies that delay.
    let began = test.index;
    assert_eq!(test.check(a, 1, "l", old), ended_as(EndReason::Expired, None, true));
    test.end_lock_delay(test.epoch(), "l", began);
    let new = test.holder("l").unwrap().2;
    assert_eq!(test.check(a, 1, "l", old), ended_as(EndReason::Expired, Some(new), false));
    assert_eq!(test.check(b, 1, "l", new), CheckResult::Current);
    test.release(b, 1, "l", new);
    assert_eq!(test.check(b, 1, "l", new), ended_as(EndReason::Released, None, false));
    assert_eq!(test.check(a, 1, "l", old), ended_as(EndReason::Expired, None, false));
}

#[test]
fn released_hold_is_not_reported_as_expired_later() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let first = test.hold(a, 1, "l");
    test.release(a, 1, "l", first);
    // The slot remembers only its last holder, which is now b.
    let second = test.hold(b, 1, "l");
    test.release(b, 1, "l", second);
    let third = test.hold(a, 2, "m");
    test.expire(&[a]);
    assert_eq!(test.check(a, 1, "l", first), ended_as(EndReason::Forgotten, None, false));
    assert_eq!(test.check(a, 2, "m", third), ended_as(EndReason::Expired, None, true));
}

#[test]
fn hold_below_first_incomplete_is_known_as_ended() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let first = test.hold(a, 1, "l");
    test.cancel(a, 1);
    let second = test.hold(a, 2, "l");
    // The session now forgets the results of requests 1 to 4. Only the slot still knows how the first hold ended.
    test.acquire(request(a, 5, "m").first_incomplete(5));
    assert_eq!(test.check(a, 1, "l", first), ended_as(EndReason::Cancelled, Some(second), false));
    test.release(a, 2, "l", second);
    // The slot remembers only its last hold, which is now the second one.
    assert_eq!(test.check(a, 1, "l", first), ended_as(EndReason::Forgotten, None, false));
    assert_eq!(test.check(a, 2, "l", second), ended_as(EndReason::Released, None, false));
}

#[test]
fn refused_or_future_acquisition_was_never_granted() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.acquire(request(b, 1, "l").no_wait());
    test.cancel(b, 2);
    test.acquire(request(b, 3, "l").timeout(5));
    test.end_wait(test.epoch(), id(b, 3));
    // Request 1 was refused, 2 was cancelled before it arrived, 3 timed out, and 4 was never sent.
    for number in 1..=4 {
        assert_eq!(test.check(b, number, "l", held), CheckResult::NeverGranted);
    }
    let future_token = Token::new(test.index + 1).unwrap();
    assert_eq!(test.check(a, 1, "l", future_token), CheckResult::NeverGranted);
    assert_eq!(test.check(SessionId(u64::MAX), u64::MAX, "l", future_token), CheckResult::NeverGranted);
}

#[test]
fn hold_of_a_forgotten_session_has_ended() {
    let mut test = TestTable::with_limits(|limits| {
        limits.ended_sessions_max = 0;
        limits.slot_memories_max = 0;
    });
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.close(a);
    assert_eq!(test.check(a, 1, "l", held), ended_as(EndReason::Forgotten, None, false));
}

#[test]
fn ended_session_keeps_a_limited_number_of_tokens() {
    // The slots remember no holders here, so only the ended session knows the tokens.
    let mut test = TestTable::with_limits(|limits| limits.slot_memories_max = 0);
    let a = test.open("a");
    let held: Vec<_> = (1..=20).map(|number| test.hold(a, number, &format!("l{number}"))).collect();
    test.close(a);
    let remembered = &test.table.ended_session(a).unwrap().held;
    assert_eq!(remembered.len(), crate::limits::ENDED_SESSION_TOKENS_MAX);
    assert_eq!(remembered[0], (RequestNumber(1), held[0]));
    assert_eq!(test.check(a, 1, "l1", held[0]), ended_as(EndReason::Closed, None, false));
    assert_eq!(test.check(a, 20, "l20", held[19]), ended_as(EndReason::Forgotten, None, false));
}

#[test]
fn unknown_session_with_the_newest_token_has_ended() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let newest = test.hold(a, 1, "l");
    assert_eq!(test.check(SessionId(99), 1, "l", newest), ended_as(EndReason::Forgotten, None, false));
}

#[test]
fn missing_first_incomplete_request_was_never_granted() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.acquire(request(a, 3, "m").first_incomplete(2));
    assert_eq!(test.check(a, 2, "l", held), CheckResult::NeverGranted);
}
