//! Tests of lock-delays, and of the command `EndLockDelay`, which the leader proposes when the delay has passed.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::LockDelay;
use crate::event::{Event, LockEvent, SessionEvent};
use crate::ids::{LogIndex, Millis, Slot};
use crate::lock::SlotState;
use crate::table::tests::test_table::{DELAY, TestTable, lock, request};

#[test]
fn lock_of_expired_holder_is_granted_after_the_delay() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let old_token = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    test.expire(&[a]);
    let began = test.index;
    assert_eq!(test.granted(), []);
    let Some(SlotState::Delayed(delay)) = test.table.lock(&lock("l")).unwrap().slots.get(&Slot(0)) else {
        panic!("the slot is in lock-delay")
    };
    // `ended` is the token of the hold that has ended.
    assert_eq!((delay.began, delay.delay, delay.ended), (LogIndex(began), DELAY, old_token));
    test.end_lock_delay(test.epoch(), "l", began);
    assert_eq!(test.granted(), [(b, 1)]);
    assert_eq!(
        test.events[0],
        Event::Lock(LockEvent::DelayEnded { lock: lock("l"), slot: Slot(0), began: LogIndex(began) })
    );
    assert_eq!(
        test.events[2],
        Event::Session(SessionEvent::Contended {
            holder: crate::table::tests::test_table::id(b, 1),
            lock: lock("l")
        })
    );
    // The token of the new holder is the log index of the `EndLockDelay` entry.
    let (_, _, new_token) = test.holder("l").unwrap();
    assert_eq!(new_token.get(), test.index);
}

#[test]
fn lock_delay_of_zero_frees_the_lock_immediately() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").delay(LockDelay::Explicit(Millis(0))));
    test.wait(b, 1, "l");
    test.expire(&[a]);
    assert_eq!(test.granted(), [(b, 1)]);
    assert_eq!(test.table.counts().delayed, 0);
}

#[test]
fn lock_delay_is_the_holders_not_the_waiters() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").delay(LockDelay::Explicit(Millis(60_000))));
    test.acquire(request(b, 1, "l").delay(LockDelay::Explicit(Millis(1))));
    test.expire(&[a]);
    let started = test.events.iter().find_map(|event| match event {
        Event::Lock(LockEvent::DelayStarted { delay, .. }) => Some(*delay),
        _ => None,
    });
    assert_eq!(started, Some(Millis(60_000)));
}

#[test]
fn lock_without_waiters_is_removed_after_the_delay() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 1, "l");
    test.expire(&[a]);
    assert_eq!((test.table.lock_count(), test.table.counts().delayed), (1, 1));
    test.end_lock_delay(test.epoch(), "l", test.index);
    assert_eq!((test.table.lock_count(), test.table.counts().delayed), (0, 0));
}

#[test]
fn outdated_end_of_a_delay_has_no_effect() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.hold(a, 1, "l");
    test.expire(&[a]);
    let (old_epoch, first) = (test.epoch(), test.index);
    let epoch = test.new_leader(2);
    // The first command comes from a former leader. The second names the wrong start of the delay, and the third the
    // wrong lock.
    test.end_lock_delay(old_epoch, "l", first);
    test.end_lock_delay(epoch, "l", first - 1);
    test.end_lock_delay(epoch, "m", first);
    assert_eq!(test.table.counts().delayed, 1);
    test.end_lock_delay(epoch, "l", first);
    test.hold(b, 1, "l");
    test.end_lock_delay(epoch, "l", first);
    assert!(test.holder("l").is_some());
    test.expire(&[b]);
    test.end_lock_delay(epoch, "l", first);
    assert_eq!(test.table.counts().delayed, 1, "the command must not end the second delay");
}
