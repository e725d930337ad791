//! Tests of acquire requests for one exclusive lock.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock. In test names, a *try* is a request that doesn't wait (`no_wait`).

use crate::event::{Event, SessionEvent};
use crate::reply::{Refusal, Reply};
use crate::table::tests::test_table::{DELAY, TestTable, id, lock, refusal, request, token};

#[test]
fn granting_a_free_lock_uses_its_log_index_as_token() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let Reply::Granted(grant) = test.acquire(request(a, 1, "l")) else { panic!("the lock is free") };
    assert_eq!((grant.acquisition, grant.grant_index), (id(a, 1), test.index));
    // The token base is 0 in these tests, so a token is equal to the log index of its grant.
    assert_eq!((grant.parts[0].token.get(), grant.parts[0].delay), (test.index, DELAY));
    assert_eq!(test.renewed, Some(a));
    assert_eq!(test.table.grant(id(a, 1)), Some(grant));
}

#[test]
fn requests_for_a_held_lock_queue_in_order() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.hold(a, 1, "l");
    assert_eq!(test.acquire(request(b, 1, "l")), Reply::Queued { acquisition: id(b, 1), queue_position: 1 });
    assert!(
        test.events.contains(&Event::Session(SessionEvent::Contended { holder: id(a, 1), lock: lock("l") }))
    );
    assert_eq!(test.acquire(request(b, 2, "l")), Reply::Queued { acquisition: id(b, 2), queue_position: 2 });
    assert_eq!(test.table.counts().waiting, 2);
    let queue = test.table.view(&lock("l")).queue;
    assert_eq!(queue.iter().map(|w| w.acquisition).collect::<Vec<_>>(), [id(b, 1), id(b, 2)]);
}

#[test]
fn two_acquisitions_of_one_session_exclude_each_other() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 1, "l");
    test.wait(a, 2, "l");
}

#[test]
fn failed_try_returns_the_holder() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    let Refusal::Held { holder, waiting } = refusal(test.acquire(request(b, 1, "l").no_wait())) else {
        panic!("the lock is held")
    };
    assert_eq!((holder.acquisition, holder.token, holder.client.as_str(), waiting), (id(a, 1), held, "a", 0));
    assert_eq!(test.table.counts().waiting, 0);
}

#[test]
fn try_gets_a_free_lock() {
    let mut test = TestTable::new();
    let a = test.open("a");
    token(&test.acquire(request(a, 1, "l").no_wait()));
}

#[test]
fn try_never_overtakes_a_waiter_in_lock_delay() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let ended = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.expire(&[a]);
    let (epoch, began) = (test.epoch(), test.index);
    let refused = refusal(test.acquire(request(c, 1, "l").no_wait()));
    assert_eq!(refused, Refusal::InLockDelay { began, delay: DELAY, ended });
    test.end_lock_delay(epoch, "l", began);
    assert_eq!(test.granted(), [(b, 1)]);
}

#[test]
fn lock_names_are_compared_byte_for_byte() {
    let mut test = TestTable::new();
    let a = test.open("a");
    for (number, name) in (1..).zip(["xy", "xyz", "x", "xy/", "xy/z", "XY", "é", "e\u{301}"]) {
        test.hold(a, number, name);
    }
    assert_eq!(test.table.lock_count(), 8);
}

#[test]
fn tokens_increase_after_a_lock_was_removed() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let mut last = None;
    for number in 1..=5 {
        let held = test.hold(a, number, "l");
        assert!(last < Some(held));
        last = Some(held);
        test.release(a, number, "l", held);
        assert_eq!(test.table.lock_count(), 0);
    }
}

#[test]
fn request_without_a_number_gets_the_next_one() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 7, "l");
    assert_eq!(
        test.acquire(request(a, 1, "l").without_number()),
        Reply::Queued { acquisition: id(a, 8), queue_position: 1 }
    );
    // The client won't repeat any request below 20. So the next number is 20, not 9.
    let Reply::Granted(grant) = test.acquire(request(a, 1, "m").without_number().first_incomplete(20)) else {
        panic!("the lock is free")
    };
    assert_eq!(grant.acquisition, id(a, 20));
}
