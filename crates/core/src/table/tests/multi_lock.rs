//! Tests of requests for several locks (docs/internals/spec.md, section 4). `and` adds a lock to a request.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, LockDelay, Release};
use crate::event::{Event, SessionEvent};
use crate::ids::{Millis, SessionId};
use crate::limits::Limits;
use crate::reply::{EndReason, LimitName, Refusal, Reply};
use crate::table::CheckResult;
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request, token};

/// Creates one request for the locks `l` and `m`.
fn both(session: SessionId, number: u64) -> crate::command::Acquire {
    request(session, number, "l").and(request(session, number, "m"))
}

#[test]
fn locks_share_a_token_and_are_released_separately() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let Reply::Granted(grant) = test.acquire(both(a, 1)) else { panic!("both locks are free") };
    let parts: Vec<_> = grant.parts.iter().map(|part| (part.lock.as_str(), part.token.get())).collect();
    assert_eq!(parts, [("l", test.index), ("m", test.index)]);
    let held = grant.parts[0].token;
    test.wait(b, 1, "m");
    assert_eq!(test.release(a, 1, "m", held), Reply::Released(EndReason::Released));
    assert_eq!(test.granted(), [(b, 1)]);
    assert_eq!(test.holder("l"), Some((a, 1, held)));
    assert_eq!(test.acquire(both(a, 1)), Reply::Granted(test.table.grant(id(a, 1)).unwrap()));
    assert_eq!(
        test.release(a, 1, "m", held),
        Reply::Released(EndReason::Released),
        "a repeated release succeeds"
    );
    test.expire(&[a]);
    assert_eq!(test.table.counts().delayed, 1, "only the lock that was still held is in lock-delay");
}

#[test]
fn release_of_all_locks_accepts_the_token_of_any() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    // b will join a's shared hold of l. So b gets the older token of `a` for l, and a new token for m.
    let joined = token(&test.acquire(request(a, 1, "l").shared()));
    let shared = request(b, 1, "l").shared().and(request(b, 1, "m").shared());
    for index in 0..2 {
        let Reply::Granted(grant) = test.acquire(shared.clone().without_number()) else {
            panic!("both are free")
        };
        let tokens = [grant.parts[0].token, grant.parts[1].token];
        assert!(tokens[0] == joined && tokens[1] > joined, "{tokens:?}");
        let release = Release { acquisition: grant.acquisition, part: None, token: tokens[index] };
        assert_eq!(test.apply(Command::Release(release)), Reply::Released(EndReason::Released));
        assert_eq!((test.holders("l").len(), test.holders("m").len()), (1, 0));
    }
}

#[test]
fn multi_lock_waiter_blocks_others_but_holds_nothing() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "m");
    assert_eq!(test.acquire(both(b, 1)), Reply::Queued { acquisition: id(b, 1), queue_position: 1 });
    assert!(
        test.events.contains(&Event::Session(SessionEvent::Contended { holder: id(a, 1), lock: lock("m") }))
    );
    assert_eq!(test.holders("l"), []);
    assert_eq!(refusal(test.acquire(request(c, 1, "l").no_wait())), Refusal::Queue { waiting: 1 });
    test.wait(c, 2, "l");
    assert_eq!(test.acquire(both(c, 3)), Reply::Queued { acquisition: id(c, 3), queue_position: 3 });
    test.release(a, 1, "m", held);
    assert_eq!(test.granted(), [(b, 1)]);
    let token = test.holder("l").unwrap().2;
    // Request 3 of c needs both locks, and waits behind request 2 for l. So releasing m grants nothing.
    test.release(b, 1, "m", token);
    assert_eq!(test.granted(), []);
    test.release(b, 1, "l", token);
    assert_eq!(test.granted(), [(c, 2)]);
    test.cancel(c, 2);
    assert_eq!(test.granted(), [(c, 3)]);
}

#[test]
fn single_requests_do_not_starve_a_multi_lock_waiter() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let (mut on_l, mut on_m) = (test.hold(a, 1, "l"), test.hold(a, 2, "m"));
    test.acquire(both(b, 1));
    for number in 1..=10 {
        test.wait(a, 10 * number, "l");
        test.wait(a, 10 * number + 1, "m");
    }
    test.release(a, 1, "l", on_l);
    assert_eq!(test.granted(), []);
    test.release(a, 2, "m", on_m);
    assert_eq!(test.granted(), [(b, 1)]);
    test.cancel(b, 1);
    assert_eq!(test.granted(), [(a, 10), (a, 11)]);
    (on_l, on_m) = (test.holder("l").unwrap().2, test.holder("m").unwrap().2);
    assert_eq!(on_l, on_m, "grants of different locks can have the same token");
}

#[test]
fn canceling_a_waiter_advances_all_its_queues() {
    let mut test = TestTable::new();
    let (a, b, c, d) = (test.open("a"), test.open("b"), test.open("c"), test.open("d"));
    let held = test.hold(a, 1, "m");
    test.acquire(both(b, 1));
    test.acquire(request(c, 1, "l").and(request(c, 1, "n")));
    test.wait(d, 1, "n");
    assert_eq!(test.holders("n"), []);
    // b is first in the queue of l, and blocks c, which blocks d. Without b, c is first for both l and n.
    test.cancel(b, 1);
    assert_eq!(test.granted(), [(c, 1)]);
    test.cancel(c, 1);
    assert_eq!(test.granted(), [(d, 1)]);
    test.cancel(d, 1);
    test.release(a, 1, "m", held);
    assert_eq!((test.table.lock_count(), test.table.counts().waiting), (0, 0));
}

#[test]
fn one_entry_grants_a_chain_of_queue_heads() {
    let mut test = TestTable::new();
    let (a, b, c, d) = (test.open("a"), test.open("b"), test.open("c"), test.open("d"));
    let held = test.hold(a, 1, "l");
    test.acquire(request(b, 1, "l").shared().and(request(b, 1, "m").shared()));
    test.acquire(request(c, 1, "m").shared().and(request(c, 1, "n")));
    test.acquire(request(d, 1, "l").shared().and(request(d, 1, "o")));
    test.release(a, 1, "l", held);
    // At first only b is first in all its queues. Granting it makes c and d the first ones.
    assert_eq!(test.granted(), [(b, 1), (c, 1), (d, 1)]);
    assert_eq!(test.holders("m").len(), 2);
}

#[test]
fn multi_lock_request_can_join_a_shared_lock() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared()));
    let Reply::Granted(grant) = test.acquire(request(b, 1, "l").shared().and(request(b, 1, "m"))) else {
        panic!("the request fits")
    };
    let tokens: Vec<_> = grant.parts.iter().map(|part| part.token.get()).collect();
    assert_eq!(tokens, [shared_token.get(), test.index]);
    test.release(b, 1, "l", shared_token);
    assert_eq!(test.release(b, 1, "m", grant.parts[1].token), Reply::Released(EndReason::Released));
    assert_eq!(
        test.release(b, 1, "l", shared_token),
        Reply::Released(EndReason::Released),
        "the result of an earlier release is remembered"
    );
}

#[test]
fn each_lock_of_a_request_has_its_own_delay() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let undelayed = request(a, 1, "m").delay(LockDelay::Explicit(Millis(0)));
    test.acquire(request(a, 1, "l").and(undelayed));
    test.wait(b, 1, "l");
    test.wait(b, 2, "m");
    test.expire(&[a]);
    let began = test.index;
    assert_eq!(test.granted(), [(b, 2)]);
    test.end_lock_delay(test.epoch(), "l", began);
    assert_eq!(test.granted(), [(b, 1)]);
}

#[test]
fn one_refused_lock_refuses_the_whole_request() {
    let mut test = TestTable::bootstrapped_at(
        0,
        Default::default(),
        Limits { locks_max: 3, waiters_per_lock_max: 1, ..Limits::default() },
    );
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").semaphore(2, 2));
    let limit = |limit, max| Refusal::LimitReached { limit, max };
    let three_more = request(b, 1, "m").and(request(b, 1, "n")).and(request(b, 1, "o"));
    assert_eq!(refusal(test.acquire(three_more)), limit(LimitName::Locks, 3));
    let taken =
        request(b, 2, "l").semaphore(2, 1).and(request(b, 2, "l2")).and(request(b, 2, "l3").no_wait());
    assert!(matches!(refusal(test.acquire(taken.no_wait())), Refusal::Held { .. }));
    test.hold(a, 2, "m");
    // If several errors apply, those that waiting could not fix are returned first.
    let differs = request(b, 3, "m").and(request(b, 3, "l")).no_wait();
    assert_eq!(refusal(test.acquire(differs)), Refusal::CapacityMismatch { current: 2, requested: 1 });
    test.wait(a, 3, "m");
    let full = request(b, 4, "l").semaphore(2, 1).and(request(b, 4, "m"));
    assert_eq!(refusal(test.acquire(full)), limit(LimitName::WaitersPerLock, 1));
    assert_eq!(test.table.counts().waiting, 1);
}

#[test]
fn expired_multi_lock_waiter_leaves_all_queues() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(a, 1, "m");
    test.acquire(both(b, 1));
    test.wait(c, 1, "l");
    test.expire(&[b]);
    assert_eq!(test.granted(), [(c, 1)]);
}

#[test]
fn lock_released_early_is_ended_with_a_forgotten_reason() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(both(a, 1)));
    test.release(a, 1, "l", held);
    // The slot remembers only its last holder, which is b after this.
    let next = test.hold(b, 1, "l");
    test.release(b, 1, "l", next);
    test.release(a, 1, "m", held);
    let forgotten =
        CheckResult::Ended { ended: EndReason::Forgotten, superseded_by: None, in_lock_delay: false };
    assert_eq!(test.check(a, 1, "l", held), forgotten);
    let released =
        CheckResult::Ended { ended: EndReason::Released, superseded_by: None, in_lock_delay: false };
    assert_eq!(test.check(a, 1, "m", held), released);
}

#[test]
fn released_lock_does_not_expire_with_the_session() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(both(a, 1)));
    test.release(a, 1, "l", held);
    // The slot remembers only its last holder, which is b after this.
    let next = test.hold(b, 1, "l");
    test.release(b, 1, "l", next);
    test.expire(&[a]);
    let ended_as = |ended, in_lock_delay| CheckResult::Ended { ended, superseded_by: None, in_lock_delay };
    assert_eq!(test.check(a, 1, "l", held), ended_as(EndReason::Forgotten, false));
    assert_eq!(test.check(a, 1, "m", held), ended_as(EndReason::Expired, true));
}
