//! Tests of the command `SetCapacity`, with which an admin changes the number of slots of a lock.
//!
//! `semaphore(capacity, slots)` requests this number of slots, and expects the lock to have this capacity. Once an
//! admin has set the capacity, requests that expect any capacity above 1 are accepted. A request that expects 1 relies
//! on the lock not being a semaphore, so it fails if the capacity is higher.
//!
//! `test_table.rs` has the helpers. In calls like `request(a, 1, "l")`, the arguments are a session, a request number
//! and a lock.

use crate::command::{Command, SetCapacity};
use crate::event::{Event, LockEvent};
use crate::ids::Slot;
use crate::limits::CAPACITY_MAX;
use crate::mode::Mode;
use crate::reply::{BadArgument, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request, token};

fn set(test: &mut TestTable, capacity: u32) -> Reply {
    test.apply(Command::SetCapacity(SetCapacity { lock: lock("l"), capacity }))
}

fn slots(test: &TestTable) -> Vec<u32> {
    test.holders("l").into_iter().map(|(slot, ..)| slot).collect()
}

#[test]
fn capacity_applies_only_while_the_lock_is_in_use() {
    let mut test = TestTable::new();
    let a = test.open("a");
    assert_eq!(set(&mut test, 2), Reply::Refused(Refusal::NotInUse));
    let held = token(&test.acquire(request(a, 1, "l").semaphore(2, 1)));
    for capacity in [0, CAPACITY_MAX + 1] {
        assert_eq!(refusal(set(&mut test, capacity)), Refusal::BadArgument(BadArgument::Capacity));
    }
    assert_eq!(set(&mut test, 5), Reply::Done);
    assert_eq!(test.events, [Event::Lock(LockEvent::CapacitySet { lock: lock("l"), capacity: 5 })]);
    assert_eq!(set(&mut test, 5), Reply::Done);
    assert_eq!(test.events, []);
    test.release(a, 1, "l", held);
    // The unused lock has forgotten the admin's capacity, so the next request chooses a new one.
    token(&test.acquire(request(a, 2, "l").semaphore(3, 1)));
}

#[test]
fn admin_capacity_overrides_requests_above_1() {
    let mut test = TestTable::new();
    let a = test.open("a");
    token(&test.acquire(request(a, 1, "l").semaphore(2, 1)));
    set(&mut test, 3);
    token(&test.acquire(request(a, 2, "l").semaphore(2, 1)));
    token(&test.acquire(request(a, 3, "l").semaphore(9, 1)));
    let differs = Refusal::CapacityMismatch { current: 3, requested: 1 };
    assert_eq!(refusal(test.acquire(request(a, 4, "l"))), differs);
    let many = Refusal::TooManySlots { capacity: 3, slots: 4 };
    assert_eq!(refusal(test.acquire(request(a, 5, "l").semaphore(9, 4))), many);
    set(&mut test, 1);
    test.acquire(request(a, 6, "l").semaphore(9, 1));
    test.wait(a, 7, "l");
    assert_eq!(test.table.counts().waiting, 2);
}

#[test]
fn larger_capacity_grants_waiters_immediately() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").semaphore(2, 2));
    for number in 1..=3 {
        test.acquire(request(b, number, "l").semaphore(2, 1));
    }
    set(&mut test, 4);
    assert_eq!(test.granted(), [(b, 1), (b, 2)]);
    assert_eq!(slots(&test), [0, 1, 2, 3]);
}

#[test]
fn slots_beyond_a_smaller_capacity_are_not_reused() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let first = token(&test.acquire(request(a, 1, "l").semaphore(3, 2)));
    test.acquire(request(b, 1, "l").semaphore(3, 1));
    set(&mut test, 1);
    assert_eq!(slots(&test), [0, 1, 2], "holders keep their slots");
    test.expire(&[b]);
    assert_eq!(
        test.table.counts().delayed,
        1,
        "the slot of b enters its lock-delay although it is beyond the capacity"
    );
    test.acquire(request(c, 1, "l").semaphore(3, 1));
    let part_for = |slot| Some((lock("l"), Some(Slot(slot))));
    let release = |slot| {
        let part = part_for(slot);
        Command::Release(crate::command::Release { acquisition: id(a, 1), part, token: first })
    };
    test.apply(release(1));
    assert_eq!(test.granted(), []);
    test.apply(release(0));
    assert_eq!(test.granted(), [(c, 1)]);
    assert_eq!(slots(&test), [0]);
    // A larger capacity doesn't end the lock-delay.
    set(&mut test, 3);
    token(&test.acquire(request(a, 2, "l").semaphore(3, 1)));
    assert_eq!(slots(&test), [0, 1]);
    assert!(matches!(
        refusal(test.acquire(request(a, 3, "l").semaphore(3, 1).no_wait())),
        Refusal::Held { .. }
    ));
}

#[test]
fn smaller_capacity_refuses_waiters_for_more_slots() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(request(a, 1, "l").semaphore(3, 1)));
    let three_slots = request(b, 1, "l").semaphore(3, 3).and(request(b, 1, "m"));
    test.acquire(three_slots.clone());
    test.acquire(request(b, 2, "l").semaphore(3, 2));
    test.wait(b, 3, "m");
    set(&mut test, 2);
    assert_eq!(test.granted(), [(b, 3)], "the refused waiter has left all its queues");
    let refused = Refusal::TooManySlots { capacity: 2, slots: 3 };
    assert_eq!(refusal(test.acquire(three_slots)), refused);
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(b, 2)]);
}

#[test]
fn larger_capacity_refuses_waiters_for_capacity_1() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let shared_token = token(&test.acquire(request(a, 1, "l").shared()));
    test.wait(b, 1, "l");
    test.acquire(request(b, 2, "l").shared());
    set(&mut test, 2);
    let differs = Refusal::CapacityMismatch { current: 2, requested: 1 };
    assert_eq!(refusal(test.acquire(request(b, 1, "l"))), differs);
    assert_eq!(refusal(test.acquire(request(b, 2, "l").shared())), differs);
    assert_eq!(test.table.counts().waiting, 0);
    // The shared holder stays, but others can't join it. The second slot is free.
    token(&test.acquire(request(b, 3, "l").semaphore(2, 1)));
    assert_eq!(slots(&test), [0, 1]);
    set(&mut test, 1);
    let joined = test.acquire(request(b, 4, "l").shared());
    assert_eq!(token(&joined), shared_token);
    assert_eq!(test.table.grant(id(b, 4)).unwrap().parts[0].mode, Mode::Shared);
}
