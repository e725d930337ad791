//! Tests of the limits for acquire requests (docs/internals/spec.md, section 12).
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, HoldOptions, LockDelay};
use crate::ids::{LogIndex, Millis, RequestNumber, ResourceName, SessionId};
use crate::limits::{
    CAPACITY_MAX, DEADLINE_MAX, DEADLINE_MIN, LOCK_DELAY_MAX, Limits, PARTS_MAX, RESOURCES_MAX, WAIT_MAX,
};
use crate::reply::{BadArgument, LimitName, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, refusal, request, token};
use crate::token::TokenBase;

#[test]
fn tokens_increase_past_32_and_up_to_53_bits() {
    for edge in [1_u64 << 31, 1 << 32, (1 << 53) - 100] {
        // The log starts shortly before `edge`. The first token is below it, and the second one above.
        let mut test = TestTable::bootstrapped_at(edge - 7, TokenBase::default(), Limits::default());
        let (a, b) = (test.open("a"), test.open("b"));
        let first = test.hold(a, 1, "l");
        test.wait(b, 1, "l");
        // These entries only advance the log index past `edge`.
        for _ in 0..8 {
            test.open("c");
        }
        test.release(a, 1, "l", first);
        let second = test.holder("l").expect("b must hold the lock").2;
        assert!(first.get() < edge && edge < second.get() && first < second);
    }
}

#[test]
fn highest_request_number_works_but_has_no_successor() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, u64::MAX, "l");
    assert_eq!(token(&test.acquire(request(a, u64::MAX, "l"))), held);
    // A request without a number gets the next one, but there is none after `u64::MAX`. Using `u64::MAX` again would
    // return the grant of another request, so the request is refused.
    let refused = refusal(test.acquire(request(a, 1, "l").without_number()));
    assert_eq!(refused, Refusal::BadArgument(BadArgument::NumberReused));
    let refused = refusal(test.acquire(request(a, 1, "m").first_incomplete(u64::MAX)));
    assert_eq!(refused, Refusal::RequestTooOld { first_incomplete: RequestNumber(u64::MAX) });
    test.release(a, u64::MAX, "l", held);
    assert!(test.holder("l").is_none());
}

#[test]
fn invalid_request_is_refused_and_not_remembered() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let resources = vec![ResourceName::new("g").unwrap(); RESOURCES_MAX + 1];
    let mut no_locks = request(a, 1, "l");
    no_locks.parts.clear();
    let mut twice = request(a, 1, "l");
    twice.parts.push(twice.parts[0].clone());
    let mut many = request(a, 1, "l");
    many.parts = vec![many.parts[0].clone(); PARTS_MAX + 1];
    let cases = [
        (request(a, 0, "l"), BadArgument::NumberZero),
        (no_locks, BadArgument::Parts),
        (many, BadArgument::Parts),
        (twice, BadArgument::LockTwice),
        (request(a, 1, "l").timeout(0), BadArgument::Wait),
        (request(a, 1, "l").timeout(WAIT_MAX.0 + 1), BadArgument::Wait),
        (request(a, 1, "l").part(|part| part.capacity = 0), BadArgument::Capacity),
        (request(a, 1, "l").part(|part| part.capacity = CAPACITY_MAX + 1), BadArgument::Capacity),
        (request(a, 1, "l").part(|part| part.slots = 0), BadArgument::Slots),
        (request(a, 1, "l").part(|part| part.slots = 2), BadArgument::Slots),
        (request(a, 1, "l").delay(LockDelay::Explicit(Millis(LOCK_DELAY_MAX.0 + 1))), BadArgument::LockDelay),
        (request(a, 1, "l").part(|part| part.fenced_by = resources), BadArgument::Resources),
        (request(a, 1, "l").semaphore(2, 1).shared(), BadArgument::Mode),
    ];
    for (request, what) in cases {
        assert_eq!(refusal(test.acquire(request)), Refusal::BadArgument(what));
        assert_eq!(test.renewed, Some(a), "the session is still renewed");
    }
    test.hold(a, 1, "l");
}

#[test]
fn hold_deadlines_are_between_1_s_and_30_days() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let with_deadlines = |number, hold_max, progress_timeout| {
        let options = HoldOptions { hold_max, progress_timeout, ..HoldOptions::default() };
        Command::Acquire(request(a, number, "l").options(options))
    };
    for outside in [Millis(0), Millis(DEADLINE_MIN.0 - 1), Millis(DEADLINE_MAX.0 + 1)] {
        for command in [with_deadlines(1, Some(outside), None), with_deadlines(1, None, Some(outside))] {
            assert_eq!(refusal(test.apply(command)), Refusal::BadArgument(BadArgument::Deadline));
        }
    }
    let Reply::Granted(grant) = test.apply(with_deadlines(1, Some(DEADLINE_MAX), Some(DEADLINE_MIN))) else {
        panic!("the lock is free")
    };
    assert_eq!((grant.hold_max, grant.progress_timeout), (Some(DEADLINE_MAX), Some(DEADLINE_MIN)));
    // The deadlines are part of the request, so a repeated request must have the same ones.
    assert_eq!(test.apply(with_deadlines(1, Some(DEADLINE_MAX), Some(DEADLINE_MIN))), Reply::Granted(grant));
    let reused = Refusal::BadArgument(BadArgument::NumberReused);
    assert_eq!(refusal(test.apply(with_deadlines(1, Some(DEADLINE_MAX), None))), reused);
    assert_eq!(refusal(test.acquire(request(a, 1, "l"))), reused);
}

#[test]
fn acquire_beyond_a_limit_is_refused() {
    let mut test = TestTable::with_limits(|limits| {
        limits.locks_max = 2;
        limits.waiters_per_lock_max = 1;
        limits.acquisitions_per_session_max = 3;
    });
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(a, 1, "l");
    test.hold(a, 2, "m");
    let limit = |limit, max| Refusal::LimitReached { limit, max };
    assert_eq!(refusal(test.acquire(request(a, 3, "n"))), limit(LimitName::Locks, 2));
    test.wait(b, 1, "l");
    assert_eq!(refusal(test.acquire(request(c, 1, "l"))), limit(LimitName::WaitersPerLock, 1));
    test.wait(a, 4, "m");
    assert_eq!(refusal(test.acquire(request(a, 5, "l"))), limit(LimitName::AcquisitionsPerSession, 3));
    // A full queue still accepts repeated requests.
    assert_eq!(test.acquire(request(b, 1, "l")), Reply::Queued { acquisition: id(b, 1), queue_position: 1 });
}

#[test]
fn unknown_session_cannot_acquire() {
    let mut test = TestTable::new();
    assert_eq!(refusal(test.acquire(request(SessionId(999), 1, "l"))), Refusal::SessionUnknown);
    assert_eq!((test.renewed, test.table.lock_count()), (None, 0));
}

#[test]
fn nothing_is_granted_before_the_bootstrap() {
    let mut test = TestTable::not_bootstrapped();
    assert_eq!(refusal(test.acquire(request(SessionId(1), 1, "l"))), Refusal::NotBootstrapped);
    assert_eq!(test.table.header().applied, LogIndex(1));
}
