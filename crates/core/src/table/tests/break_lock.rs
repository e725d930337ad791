//! Tests of the command `BreakLock`, with which an admin takes a lock away from its holder.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{AcquirePart, BreakLock, Command, LockDelay};
use crate::event::{Event, LockEvent};
use crate::ids::{Millis, Principal, Slot};
use crate::limits::ADMIN_LOCK_DELAY_MAX;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};
use crate::table::tests::test_table::{DELAY, TestTable, id, lock, refusal, request, resource, token};
use crate::token::Token;

fn break_command(name: &str, token: Token, lock_delay: Option<u64>) -> Command {
    let by = Principal::new("root").unwrap();
    Command::BreakLock(BreakLock {
        lock: lock(name),
        slot: Slot(0),
        token,
        lock_delay: lock_delay.map(Millis),
        by,
    })
}

/// The lock-delay if an admin ends a hold without choosing one: the TTL of 10 s plus the normal lock-delay. The holder
/// may rely on its lease for up to its TTL.
const TTL_PLUS_DELAY: Millis = Millis(10_000 + DELAY.0);

#[test]
fn broken_lock_is_delayed_by_ttl_and_lock_delay() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    let Reply::Broken { holders, lock_delay } = test.apply(break_command("l", held, None)) else {
        panic!("the lock is held")
    };
    assert_eq!((holders.len(), holders[0].acquisition, lock_delay), (1, id(a, 1), TTL_PLUS_DELAY));
    let by = Principal::new("root").unwrap();
    let (slot, ended) = (Slot(0), EndReason::Broken);
    assert_eq!(
        test.events[..2],
        [
            Event::Lock(LockEvent::Broken { lock: lock("l"), slot, token: held, by }),
            Event::Lock(LockEvent::HoldEnded {
                acquisition: id(a, 1),
                lock: lock("l"),
                slot,
                token: held,
                ended
            })
        ]
    );
    assert!(matches!(test.events[2], Event::Lock(LockEvent::DelayStarted { delay: TTL_PLUS_DELAY, .. })));
    assert_eq!((test.granted(), test.renewed), (vec![], None));
    assert!(test.table.session(a).is_some());
    let began = test.index;
    let late = refusal(test.release(a, 1, "l", held));
    assert_eq!(late, Refusal::AlreadyEnded { ended, superseded: None });
    test.end_lock_delay(test.epoch(), "l", began);
    assert_eq!(test.granted(), [(b, 1)]);
    let last = test.table.history().expired().next().expect("the hold is remembered");
    assert_eq!((last.token, last.ended), (held, ended));
}

#[test]
fn admin_chooses_the_delay_of_a_broken_lock() {
    for (lock_delay, delayed_slots) in [(0, 0), (1, 1), (ADMIN_LOCK_DELAY_MAX.0, 1)] {
        let mut test = TestTable::new();
        let (a, b) = (test.open("a"), test.open("b"));
        let held = test.hold(a, 1, "l");
        test.wait(b, 1, "l");
        let reply = test.apply(break_command("l", held, Some(lock_delay)));
        assert!(matches!(reply, Reply::Broken { lock_delay: Millis(chosen), .. } if chosen == lock_delay));
        assert_eq!(test.table.counts().delayed, delayed_slots);
        assert_eq!(test.holder("l").is_some_and(|holder| holder.0 == b), lock_delay == 0);
    }
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    let bad = Refusal::BadArgument(BadArgument::AdminLockDelay);
    assert_eq!(refusal(test.apply(break_command("l", held, Some(ADMIN_LOCK_DELAY_MAX.0 + 1)))), bad);
    assert!(test.holder("l").is_some());
}

#[test]
fn broken_lock_without_delay_is_delayed_by_the_ttl() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.acquire(request(a, 1, "l").delay(LockDelay::Explicit(Millis(0))));
    let held = test.holder("l").expect("a must hold the lock").2;
    let reply = test.apply(break_command("l", held, None));
    assert!(matches!(reply, Reply::Broken { lock_delay: Millis(10_000), .. }));
}

#[test]
fn break_with_an_old_token_spares_the_next_holder() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let old = test.hold(a, 1, "l");
    test.release(a, 1, "l", old);
    let new = test.hold(b, 1, "l");
    let Refusal::NotHeld { superseded: Some(holder) } = refusal(test.apply(break_command("l", old, None)))
    else {
        panic!("b must hold the lock")
    };
    assert_eq!((holder.acquisition, holder.token), (id(b, 1), new));
    assert_eq!(test.holder("l"), Some((b, 1, new)));
    test.apply(break_command("l", new, None));
    for (name, token) in [("l", new), ("m", new)] {
        let nobody = Refusal::NotHeld { superseded: None };
        assert_eq!(refusal(test.apply(break_command(name, token, None))), nobody);
    }
    assert_eq!(test.table.counts().delayed, 1);
}

#[test]
fn break_replaces_delay_but_not_resources_of_lost_holder() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(request(a, 1, "l").shared()));
    let with_resource = |part: &mut AcquirePart| part.fenced_by = vec![resource("store")];
    test.acquire(request(b, 1, "l").shared().part(with_resource));
    test.expire(&[a]);
    test.apply(break_command("l", held, Some(7)));
    // The admin's 7 ms replace the delay of the expired holder `a`. But `a` named no resource, so nothing can confirm that
    // its writes are rejected. So the delay can't end early, although b named a resource.
    let delay = test.table.delay(&lock("l"), Slot(0)).expect("the slot is in lock-delay");
    assert_eq!((delay.delay, delay.resources.len()), (Millis(7), 0));
}
