//! Tests of shared mode (docs/internals/spec.md, sections 4 and 5). Shared holds that overlap form one *tenure*, and have the
//! same token.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::LockDelay;
use crate::event::{Event, LockEvent, SessionEvent};
use crate::ids::{Millis, ResourceName, Slot};
use crate::lock::{ActiveDelay, SlotState};
use crate::mode::Mode;
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::ClaimedHold;
use crate::table::tests::test_table::{DELAY, TestTable, id, lock, refusal, request, token};
use crate::table::{CheckResult, LockTable};

fn delay<'a>(table: &'a LockTable, name: &str) -> &'a ActiveDelay {
    match table.lock(&lock(name)).and_then(|lock| lock.slots.get(&Slot(0))) {
        Some(SlotState::Delayed(delay)) => delay,
        other => panic!("{other:?}"),
    }
}

#[test]
fn shared_holders_have_one_token_but_own_grant_indexes() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let first = token(&test.acquire(request(a, 1, "l").shared()));
    let Reply::Granted(second) = test.acquire(request(b, 1, "l").shared()) else {
        panic!("the lock is shared")
    };
    assert_eq!((second.parts[0].token, second.parts[0].mode), (first, Mode::Shared));
    assert_eq!((second.grant_index, test.table.counts().held), (test.index, 1));
    // Two acquisitions of one session can share a lock like any others.
    assert_eq!(token(&test.acquire(request(b, 2, "l").shared().no_wait())), first);
    test.wait(c, 1, "l");
    // Each of the three holders is notified of the waiter.
    assert_eq!(
        test.events
            .iter()
            .filter(|event| matches!(event, Event::Session(SessionEvent::Contended { .. })))
            .count(),
        3
    );
    assert_eq!(
        test.acquire(request(b, 1, "l").shared()),
        Reply::Granted(second),
        "a repeated request returns the same grant"
    );
    for (session, number) in [(a, 1), (b, 1), (b, 2)] {
        assert_eq!(test.granted(), []);
        test.release(session, number, "l", first);
    }
    assert_eq!(test.granted(), [(c, 1)]);
    assert!(test.holder("l").is_some_and(|holder| holder.2 > first));
}

#[test]
fn exclusive_waiter_is_granted_after_all_shared_holders() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared()));
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    test.expire(&[b]);
    test.release(a, 1, "l", shared_token);
    assert_eq!(test.granted(), [(c, 1)]);
    assert_eq!(test.holders("l").len(), 1);
}

#[test]
fn shared_request_waits_behind_an_exclusive_one() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared()));
    test.wait(b, 1, "l");
    // Only the queue prevents the grant.
    assert_eq!(refusal(test.acquire(request(c, 1, "l").shared().no_wait())), Refusal::Queue { waiting: 1 });
    let tried = refusal(test.acquire(request(c, 2, "l").no_wait()));
    assert!(matches!(tried, Refusal::Held { waiting: 1, .. }), "{tried:?}");
    assert_eq!(
        test.acquire(request(c, 3, "l").shared()),
        Reply::Queued { acquisition: id(c, 3), queue_position: 2 }
    );
    test.release(a, 1, "l", shared_token);
    assert_eq!(test.granted(), [(b, 1)]);
}

#[test]
fn shared_waiters_at_the_head_are_granted_together() {
    let mut test = TestTable::new();
    let sessions: Vec<_> = (0..5).map(|_| test.open("s")).collect();
    let held = test.hold(sessions[0], 1, "l");
    test.acquire(request(sessions[1], 1, "l").shared());
    test.acquire(request(sessions[2], 1, "l").shared());
    test.wait(sessions[3], 1, "l");
    test.acquire(request(sessions[4], 1, "l").shared());
    test.release(sessions[0], 1, "l", held);
    assert_eq!(test.granted(), [(sessions[1], 1), (sessions[2], 1)]);
    let tenure_token = test.index;
    let holders = [(0, sessions[1], 1, tenure_token), (0, sessions[2], 1, tenure_token)];
    assert_eq!(test.holders("l"), holders);
    // Both holders are notified because of the exclusive waiter, and not because of each other.
    let contended =
        test.events.iter().filter(|event| matches!(event, Event::Session(SessionEvent::Contended { .. })));
    assert_eq!(contended.count(), 2);
    // When the exclusive waiter gives up, the shared one behind it joins the tenure.
    test.cancel(sessions[3], 1);
    assert_eq!(test.granted(), [(sessions[4], 1)]);
    assert_eq!(test.holders("l")[2], (0, sessions[4], 1, tenure_token));
    assert!(!test.events.iter().any(|event| matches!(event, Event::Session(SessionEvent::Contended { .. }))));
}

#[test]
fn longest_delay_starts_after_the_last_shared_holder() {
    let mut test = TestTable::new();
    let (a, b, c, d) = (test.open("a"), test.open("b"), test.open("c"), test.open("d"));
    let with = |millis| LockDelay::Explicit(Millis(millis));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared().delay(with(7_000))));
    test.acquire(request(b, 1, "l").shared().delay(with(9_000)));
    test.acquire(request(c, 1, "l").shared().delay(with(60_000)));
    test.expire(&[a, b]);
    assert_eq!(test.table.counts().delayed, 0, "c still holds the lock");
    // Others can still join the tenure.
    test.acquire(request(d, 1, "l").shared().no_wait());
    test.release(c, 1, "l", shared_token);
    test.wait(c, 2, "l");
    test.release(d, 1, "l", shared_token);
    let began = test.index;
    let started = delay(&test.table, "l");
    // c released its lock, so its delay of 60 s doesn't count.
    assert_eq!((started.delay, started.ended, started.began.0), (Millis(9_000), shared_token, began));
    test.end_lock_delay(test.epoch(), "l", began);
    assert_eq!(test.granted(), [(c, 2)]);
}

#[test]
fn shared_holders_that_end_normally_leave_no_delay() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared()));
    test.acquire(request(b, 1, "l").shared());
    test.acquire(request(c, 1, "l").shared());
    test.release(a, 1, "l", shared_token);
    test.cancel(b, 1);
    test.close(c);
    assert_eq!((test.table.lock_count(), test.table.counts().delayed), (0, 0));
}

/// Two shared holders expire. The lock-delay can end early only if the resources of both confirm a token floor. If one
/// of the holders named no resource in `fenced_by`, the delay's list of resources is empty, and it can't end early.
#[test]
fn early_end_requires_resources_of_all_lost_holders() {
    let resource = |name: &str| ResourceName::new(name).unwrap();
    let named = |names: &[&str]| names.iter().map(|name| resource(name)).collect::<Vec<_>>();
    for (first, second, both) in
        [(named(&["x", "y"]), named(&["z", "y"]), named(&["x", "y", "z"])), (named(&["x"]), vec![], vec![])]
    {
        let mut test = TestTable::new();
        let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
        test.acquire(request(a, 1, "l").shared().part(|part| part.fenced_by = first));
        test.acquire(request(b, 1, "l").shared().part(|part| part.fenced_by = second));
        let shared_token = token(&test.acquire(request(c, 1, "l").shared()));
        test.expire(&[a]);
        test.release(c, 1, "l", shared_token);
        test.expire(&[b]);
        assert_eq!(delay(&test.table, "l").resources, both);
    }
}

#[test]
fn expired_shared_holder_ends_but_its_token_stays_valid() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared()));
    test.acquire(request(b, 1, "l").shared());
    test.expire(&[a]);
    let claim = |session| ClaimedHold {
        lock: lock("l"),
        slot: Slot(0),
        mode: Mode::Shared,
        token: shared_token,
        acquisition: id(session, 1),
    };
    let expired = CheckResult::Ended { ended: EndReason::Expired, superseded_by: None, in_lock_delay: false };
    assert_eq!(test.table.check(&claim(a)), expired);
    assert_eq!(test.table.check(&claim(b)), CheckResult::Current);
    let exclusive = ClaimedHold { mode: Mode::Exclusive, ..claim(b) };
    assert_eq!(test.table.check(&exclusive), CheckResult::NeverGranted);
    let delay_started =
        test.events.iter().any(|event| matches!(event, Event::Lock(LockEvent::DelayStarted { .. })));
    assert!(!delay_started);
    test.expire(&[b]);
    assert_eq!(delay(&test.table, "l").delay, DELAY);
}
