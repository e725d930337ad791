//! Tests of commands that affect only some of the holders or slots (docs/internals/spec.md, sections 3 to 5).
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{
    Acquire, BreakLock, Command, EndOverdue, EndSession, HoldOptions, MissedDeadline, OpenSession,
    SetCheckpoint, SetMetadata,
};
use crate::event::{Event, LockEvent};
use crate::ids::{AcquisitionId, LogIndex, Millis, Principal, SessionId, Slot};
use crate::lock::ActiveDelay;
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::tests::test_table::{DELAY, TestTable, id, lock, payload, refusal, request, token};
use crate::token::Token;

/// The lock-delay if an admin ends a hold without choosing one: the TTL of 10 s plus the normal lock-delay. The holder
/// may rely on its lease for up to its TTL.
const TTL_PLUS_DELAY: Millis = Millis(10_000 + DELAY.0);

/// Creates one request for the locks `l` and `m`.
fn both(session: SessionId, number: u64) -> Acquire {
    request(session, number, "l").and(request(session, number, "m"))
}

fn break_slot(test: &mut TestTable, name: &str, slot: u32, token: Token, lock_delay: Option<u64>) -> Reply {
    let (lock, slot, by) = (lock(name), Slot(slot), Principal::anonymous());
    test.apply(Command::BreakLock(BreakLock { lock, slot, token, lock_delay: lock_delay.map(Millis), by }))
}

fn delay<'a>(test: &'a TestTable, name: &str, slot: u32) -> Option<&'a ActiveDelay> {
    test.table.delay(&lock(name), Slot(slot))
}

/// Saves a checkpoint for the next holder of a slot. Revision 0 stands for the next revision.
fn save_checkpoint(
    test: &mut TestTable,
    acquisition: AcquisitionId,
    name: &str,
    slot: u32,
    token: Token,
    text: &str,
) -> Reply {
    let (lock, slot, checkpoint) = (lock(name), Slot(slot), payload(text));
    test.apply(Command::SetCheckpoint(SetCheckpoint {
        acquisition,
        lock,
        slot,
        token,
        revision: 0,
        checkpoint,
    }))
}

#[test]
fn breaking_one_lock_keeps_the_others() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(both(a, 1)));
    let Reply::Broken { lock_delay: TTL_PLUS_DELAY, .. } = break_slot(&mut test, "m", 0, held, None) else {
        panic!("the lock is held")
    };
    assert_eq!(test.holder("l"), Some((a, 1, held)));
    assert!(delay(&test, "m", 0).is_some());
    // A checkpoint for the lost lock m is refused. The holder can still save one for l, and set its metadata.
    let late = refusal(save_checkpoint(&mut test, id(a, 1), "m", 0, held, "x"));
    assert_eq!(late, Refusal::AlreadyEnded { ended: EndReason::Broken, superseded: None });
    assert_eq!(save_checkpoint(&mut test, id(a, 1), "l", 0, held, "x"), Reply::Written { revision: 1 });
    let set =
        SetMetadata { acquisition: id(a, 1), token: held, revision: 0, metadata: payload("still here") };
    test.apply(Command::SetMetadata(set));
    let (acquisition, metadata) = (id(a, 1), payload("still here"));
    assert_eq!(
        test.events,
        [Event::Lock(LockEvent::MetadataSet { acquisition, locks: vec![lock("l")], metadata })]
    );
    break_slot(&mut test, "l", 0, held, Some(0));
    test.hold(b, 1, "l");
    // Now a has lost l as well. A checkpoint for m still gets the same error as before.
    let late = refusal(save_checkpoint(&mut test, id(a, 1), "m", 0, held, "x"));
    assert_eq!(late, Refusal::AlreadyEnded { ended: EndReason::Broken, superseded: None });
    let late = refusal(test.report(a, 1, held, 0));
    let Refusal::AlreadyEnded { ended: EndReason::Broken, superseded: Some(holder) } = late else {
        panic!("{late:?}")
    };
    assert_eq!(holder.acquisition, id(b, 1));
}

#[test]
fn breaking_a_shared_lock_uses_the_longest_delay() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let long = OpenSession { ttl: Millis(70_000), ..test.open_command("c") };
    test.apply(Command::OpenSession(long));
    let c = SessionId(test.index);
    let held = token(&test.acquire(request(a, 1, "l").shared()));
    test.acquire(request(b, 1, "l").shared().and(request(b, 1, "m")));
    test.acquire(request(c, 1, "l").shared());
    let reply = break_slot(&mut test, "l", 0, held, None);
    let Reply::Broken { holders, lock_delay } = reply else { panic!("{reply:?}") };
    let broken: Vec<_> = holders.iter().map(|holder| holder.acquisition).collect();
    assert_eq!((broken, lock_delay), (vec![id(a, 1), id(b, 1), id(c, 1)], Millis(70_000 + DELAY.0)));
    let ends =
        test.events.iter().filter(|event| matches!(event, Event::Lock(LockEvent::HoldEnded { .. }))).count();
    assert_eq!((ends, test.holder("m").map(|holder| holder.0)), (3, Some(b)));
}

#[test]
fn admin_delay_replaces_that_of_expired_holders() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(request(a, 1, "l").shared()));
    test.acquire(request(b, 1, "l").shared());
    test.expire(&[a]);
    assert!(delay(&test, "l", 0).is_none(), "b still holds the lock");
    break_slot(&mut test, "l", 0, held, Some(0));
    assert_eq!((test.table.lock_count(), test.table.counts().delayed), (0, 0));
}

#[test]
fn shared_holder_ended_by_admin_delays_the_lock() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(request(a, 1, "l").shared()));
    test.acquire(request(b, 1, "l").shared());
    test.apply(Command::EndSession(EndSession { session: a, lock_delay: None, by: Principal::anonymous() }));
    assert!(delay(&test, "l", 0).is_none());
    test.release(b, 1, "l", held);
    assert_eq!(delay(&test, "l", 0).map(|delay| delay.delay), Some(TTL_PLUS_DELAY));
}

#[test]
fn checkpoints_and_breaks_apply_to_one_slot() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let Reply::Granted(grant) = test.acquire(request(a, 1, "l").semaphore(3, 2)) else {
        panic!("the slots are free")
    };
    let held = grant.parts[0].token;
    save_checkpoint(&mut test, id(a, 1), "l", 0, held, "zero");
    save_checkpoint(&mut test, id(a, 1), "l", 1, held, "one");
    let never = refusal(save_checkpoint(&mut test, id(a, 1), "l", 2, held, "two"));
    assert_eq!(never, Refusal::NotHeld { superseded: None });
    break_slot(&mut test, "l", 0, held, Some(0));
    let b = test.open("b");
    let Reply::Granted(next) = test.acquire(request(b, 1, "l").semaphore(3, 1)) else {
        panic!("one slot is free")
    };
    assert_eq!(
        (next.parts[0].slot, &next.parts[0].inherited.as_ref().unwrap().checkpoint),
        (Slot(0), &payload("zero"))
    );
    assert_eq!(test.table.grant(id(a, 1)).unwrap().parts.len(), 1);
    let view = test.table.view(&lock("l"));
    let checkpoints: Vec<_> =
        view.checkpoints.iter().map(|(slot, checkpoint)| (slot.0, checkpoint.data.clone())).collect();
    assert_eq!(checkpoints, [(0, payload("zero")), (1, payload("one"))]);
}

#[test]
fn overdue_hold_loses_all_its_locks() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let options = HoldOptions { hold_max: Some(Millis(1_000)), ..HoldOptions::default() };
    let held = test.hold_with(both(a, 1), options);
    let (epoch, acquisition, missed) = (test.epoch(), id(a, 1), MissedDeadline::HoldMax);
    let grant = LogIndex(held.get());
    test.apply(Command::EndOverdue(EndOverdue { epoch, acquisition, grant, missed }));
    assert_eq!((test.table.counts().held, test.table.counts().delayed), (0, 2));
}
