//! Tests of early fencing: a lock-delay ends early once all resources that the lost holder named have confirmed that
//! they reject its token. They confirm a token floor, which is the lowest token that they still accept.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{BreakLock, Command, ConfirmFloor};
use crate::event::{Event, LockEvent};
use crate::ids::{LogIndex, Millis, Principal, Slot};
use crate::limits::TOKEN_MAX;
use crate::reply::{BadArgument, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request, resource};
use crate::token::{Token, TokenBase};

/// Lets a resource confirm that it rejects all tokens below `floor` for the lock `name`.
fn confirm(test: &mut TestTable, name: &str, resource_name: &str, floor: u64) -> Reply {
    test.apply(Command::ConfirmFloor(ConfirmFloor {
        resource: resource(resource_name),
        lock: lock(name),
        slot: Slot(0),
        floor: Token::new(floor).unwrap(),
        by: Principal::anonymous(),
    }))
}

/// Expires a holder with these resources while another client waits. Returns the index at which the delay
/// started. With a token base of 0, this is also the lowest floor that the resources can confirm.
fn start_delay(test: &mut TestTable, resources: &[&str]) -> u64 {
    let (a, b) = (test.open("a"), test.open("b"));
    let fenced_by = resources.iter().map(|name| resource(name)).collect();
    test.acquire(request(a, 1, "l").part(|part| part.fenced_by = fenced_by));
    test.wait(b, 1, "l");
    test.expire(&[a]);
    test.index
}

#[test]
fn delay_ends_when_all_resources_have_confirmed() {
    let mut test = TestTable::new();
    let began = start_delay(&mut test, &["db", "store"]);
    assert_eq!(confirm(&mut test, "l", "db", began), Reply::Done);
    let (l, slot) = (lock("l"), Slot(0));
    assert_eq!(
        test.events,
        [Event::Lock(LockEvent::FloorConfirmed { lock: l.clone(), slot, resource: resource("db") })]
    );
    assert_eq!(test.table.delay(&l, slot).unwrap().confirmed.len(), 1);
    assert_eq!(confirm(&mut test, "l", "store", began + 100), Reply::Done);
    assert_eq!(
        test.events[..2],
        [
            Event::Lock(LockEvent::FloorConfirmed { lock: l.clone(), slot, resource: resource("store") }),
            Event::Lock(LockEvent::DelayEnded { lock: l, slot, began: LogIndex(began) })
        ]
    );
    assert_eq!(test.granted().len(), 1);
    assert_eq!(test.holder("l").map(|holder| holder.2.get()), Some(test.index));
    assert_eq!(test.table.counts().delayed, 0);
}

#[test]
fn unknown_repeated_or_late_confirmation_is_ignored() {
    let mut test = TestTable::new();
    let began = start_delay(&mut test, &["db", "store"]);
    confirm(&mut test, "l", "db", began);
    // These are a resource that the holder didn't name, a repeated confirmation, and a lock without a delay.
    for (name, resource_name) in [("l", "other"), ("l", "db"), ("m", "store")] {
        assert_eq!(confirm(&mut test, name, resource_name, began), Reply::Done);
        assert!(test.events.is_empty());
    }
    assert_eq!(confirm(&mut test, "l", "db", 1), Reply::Done, "the resource has already confirmed");
    test.end_lock_delay(test.epoch(), "l", began);
    assert_eq!(confirm(&mut test, "l", "store", began), Reply::Done);
    assert!(test.events.is_empty() && test.holder("l").is_some());
}

#[test]
fn delay_without_resources_cannot_end_early() {
    let mut test = TestTable::new();
    let began = start_delay(&mut test, &[]);
    assert_eq!(confirm(&mut test, "l", "db", began), Reply::Done);
    assert_eq!(test.table.counts().delayed, 1);
}

#[test]
fn confirmation_of_a_lower_floor_is_refused() {
    let base = 1_000_000;
    let limits = crate::limits::Limits::default();
    let mut test = TestTable::bootstrapped_at(0, TokenBase::new(base).unwrap(), limits);
    let began = start_delay(&mut test, &["db"]);
    // The floor must be at least the token base plus the index at which the delay began.
    for low in [1, began, base + began - 1] {
        let bad = Refusal::BadArgument(BadArgument::Floor);
        assert_eq!(refusal(confirm(&mut test, "l", "db", low)), bad);
    }
    assert_eq!(test.table.counts().delayed, 1);
    confirm(&mut test, "l", "db", base + began);
    assert_eq!(test.table.counts().delayed, 0);
}

#[test]
fn confirmation_of_the_highest_token_ends_the_delay() {
    let mut test = TestTable::new();
    start_delay(&mut test, &["db"]);
    assert_eq!(confirm(&mut test, "l", "db", TOKEN_MAX), Reply::Done);
    assert_eq!(test.table.counts().delayed, 0);
}

#[test]
fn confirmation_does_not_count_for_the_next_delay() {
    let mut test = TestTable::new();
    let began = start_delay(&mut test, &["db", "store"]);
    confirm(&mut test, "l", "db", began);
    test.end_lock_delay(test.epoch(), "l", began);
    let (b, number, held) = test.holder("l").expect("b must hold the lock");
    test.release(b, number, "l", held);
    let next = start_delay(&mut test, &["db"]);
    assert_eq!(refusal(confirm(&mut test, "l", "db", began)), Refusal::BadArgument(BadArgument::Floor));
    confirm(&mut test, "l", "db", next);
    assert!(test.holder("l").is_some());
}

#[test]
fn confirmation_ends_the_delay_of_a_broken_lock() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let request = request(a, 1, "l").part(|part| part.fenced_by = vec![resource("db")]);
    test.acquire(request);
    let token = test.holder("l").expect("a must hold the lock").2;
    let by = Principal::anonymous();
    let lock_delay = Some(Millis(60_000));
    test.apply(Command::BreakLock(BreakLock { lock: lock("l"), slot: Slot(0), token, lock_delay, by }));
    let began = test.index;
    confirm(&mut test, "l", "db", began);
    let b = test.open("b");
    test.hold(b, 1, "l");
    assert_eq!(test.holder("l").map(|holder| id(holder.0, holder.1)), Some(id(b, 1)));
}
