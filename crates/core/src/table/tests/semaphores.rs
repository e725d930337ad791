//! Tests of locks with more than one slot (docs/internals/spec.md, section 4). `semaphore(4, 3)` requests three slots of a lock
//! with four.
//!
//! `test_table.rs` has the helpers. In calls like `request(a, 1, "l")`, the arguments are a session, a request number
//! and a lock.

use crate::command::{Command, Release};
use crate::ids::{LogIndex, SessionId, Slot};
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::CheckResult;
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request, token};
use crate::token::Token;

/// Releases one slot of the lock `l`.
fn release(test: &mut TestTable, session: SessionId, number: u64, slot: u32, token: Token) -> Reply {
    let part = Some((lock("l"), Some(Slot(slot))));
    test.apply(Command::Release(Release { acquisition: id(session, number), part, token }))
}

/// Returns the held slots with their tokens. The token base is 0, so a token is equal to the log index of its grant.
fn taken(test: &TestTable) -> Vec<(u32, u64)> {
    test.holders("l").into_iter().map(|(slot, _, _, token)| (slot, token)).collect()
}

#[test]
fn each_holder_gets_the_lowest_free_slot_and_a_token() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let tokens: Vec<_> =
        (1..=3).map(|number| token(&test.acquire(request(a, number, "l").semaphore(3, 1)))).collect();
    assert_eq!(taken(&test), [(0, tokens[0].get()), (1, tokens[1].get()), (2, tokens[2].get())]);
    let tried = refusal(test.acquire(request(a, 4, "l").semaphore(3, 1).no_wait()));
    assert!(matches!(tried, Refusal::Held { waiting: 0, .. }), "{tried:?}");
    test.acquire(request(a, 5, "l").semaphore(3, 1));
    release(&mut test, a, 2, 1, tokens[1]);
    assert_eq!(test.granted(), [(a, 5)]);
    assert_eq!(taken(&test)[1], (1, test.index));
    release(&mut test, a, 3, 2, tokens[2]);
    release(&mut test, a, 1, 0, tokens[0]);
    token(&test.acquire(request(a, 6, "l").semaphore(3, 1)));
    assert_eq!(taken(&test)[0], (0, test.index));
}

#[test]
fn repeated_request_gets_the_same_slot() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let first = test.acquire(request(a, 1, "l").semaphore(2, 1));
    // The client repeats its request twice, as if the responses were lost.
    for _ in 0..2 {
        assert_eq!(test.acquire(request(a, 1, "l").semaphore(2, 1)), first);
    }
    assert_eq!(taken(&test), [(0, token(&first).get())]);
    let second = token(&test.acquire(request(b, 1, "l").semaphore(2, 1)));
    test.acquire(request(b, 2, "l").semaphore(2, 1));
    release(&mut test, a, 1, 0, token(&first));
    assert_eq!(test.granted(), [(b, 2)], "the freed slot is granted");
    assert_eq!(taken(&test), [(0, test.index), (1, second.get())]);
}

#[test]
fn request_with_a_different_capacity_is_refused() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = token(&test.acquire(request(a, 1, "l").semaphore(3, 1)));
    let differs = |current, requested| Refusal::CapacityMismatch { current, requested };
    assert_eq!(refusal(test.acquire(request(a, 2, "l").semaphore(4, 1))), differs(3, 4));
    assert_eq!(refusal(test.acquire(request(a, 3, "l"))), differs(3, 1));
    assert_eq!(refusal(test.acquire(request(a, 4, "l").shared())), differs(3, 1));
    release(&mut test, a, 1, 0, held);
    // The table forgets the capacity of an idle lock, so the next request can choose another one.
    token(&test.acquire(request(a, 5, "l").semaphore(4, 1)));
}

#[test]
fn several_slots_are_granted_under_one_token() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let one = token(&test.acquire(request(a, 1, "l").semaphore(4, 1)));
    let Reply::Granted(three) = test.acquire(request(b, 1, "l").semaphore(4, 3)) else {
        panic!("three slots are free")
    };
    let slots: Vec<_> = three.parts.iter().map(|part| (part.slot.0, part.token.get())).collect();
    assert_eq!(slots, [(1, test.index), (2, test.index), (3, test.index)]);
    assert_eq!(test.table.counts().held, 4);
    // The next request needs two slots, and the release frees only one. Later requests can't overtake it.
    test.acquire(request(c, 1, "l").semaphore(4, 2));
    release(&mut test, a, 1, 0, one);
    assert_eq!(test.granted(), []);
    test.acquire(request(c, 2, "l").semaphore(4, 1));
    let tried = refusal(test.acquire(request(c, 3, "l").semaphore(4, 1).no_wait()));
    assert_eq!(tried, Refusal::Queue { waiting: 2 });
    release(&mut test, b, 1, 2, three.parts[0].token);
    assert_eq!(test.granted(), [(c, 1)]);
    let newest = test.index;
    let three = three.parts[0].token.get();
    assert_eq!(taken(&test), [(0, newest), (1, three), (2, newest), (3, three)]);
}

#[test]
fn slots_are_released_separately() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = token(&test.acquire(request(a, 1, "l").semaphore(3, 3)));
    assert_eq!(release(&mut test, a, 1, 1, held), Reply::Released(EndReason::Released));
    assert_eq!(
        release(&mut test, a, 1, 1, held),
        Reply::Released(EndReason::Released),
        "a repeated release succeeds"
    );
    let other = token(&test.acquire(request(b, 1, "l").semaphore(3, 1)));
    assert_eq!(test.holders("l")[1], (1, b, 1, other.get()));
    assert_eq!(release(&mut test, a, 1, 1, held), Reply::Released(EndReason::Released));
    release(&mut test, b, 1, 1, other);
    // The slot remembers only its last holder, which is b now.
    assert_eq!(release(&mut test, a, 1, 1, held), Reply::Released(EndReason::Forgotten));
    assert!(matches!(refusal(release(&mut test, a, 1, 1, other)), Refusal::NotHeld { .. }));
    assert_eq!(taken(&test), [(0, held.get()), (2, held.get())]);
    let claim = |slot| crate::table::ClaimedHold {
        lock: lock("l"),
        slot: Slot(slot),
        mode: crate::mode::Mode::Exclusive,
        token: held,
        acquisition: id(a, 1),
    };
    let forgotten =
        CheckResult::Ended { ended: EndReason::Forgotten, superseded_by: None, in_lock_delay: false };
    assert_eq!(test.table.check(&claim(1)), forgotten);
    assert_eq!(test.table.check(&claim(2)), CheckResult::Current);
    let all = Release { acquisition: id(a, 1), part: None, token: held };
    assert_eq!(test.apply(Command::Release(all)), Reply::Released(EndReason::Released));
    assert_eq!(release(&mut test, a, 1, 2, held), Reply::Released(EndReason::Released));
    assert_eq!(test.table.lock_count(), 0);
}

#[test]
fn each_slot_has_its_own_delay() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.acquire(request(a, 1, "l").semaphore(3, 2));
    let other = token(&test.acquire(request(b, 1, "l").semaphore(3, 1)));
    test.expire(&[a]);
    let began = LogIndex(test.index);
    assert_eq!((test.table.counts().held, test.table.counts().delayed), (1, 2));
    test.acquire(request(c, 1, "l").semaphore(3, 1));
    test.acquire(request(c, 2, "l").semaphore(3, 1));
    release(&mut test, b, 1, 2, other);
    assert_eq!(test.granted(), [(c, 1)]);
    let end = crate::command::EndLockDelay { epoch: test.epoch(), lock: lock("l"), slot: Slot(1), began };
    test.apply(Command::EndLockDelay(end));
    assert_eq!(test.granted(), [(c, 2)]);
    assert_eq!(test.holders("l").iter().map(|holder| holder.0).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn largest_semaphore_can_be_filled_in_one_request() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let max = crate::limits::CAPACITY_MAX;
    let held = token(&test.acquire(request(a, 1, "l").semaphore(max, max - 1)));
    token(&test.acquire(request(b, 1, "l").semaphore(max, 1)));
    test.acquire(request(b, 2, "l").semaphore(max, 2));
    release(&mut test, a, 1, 7, held);
    assert_eq!(test.granted(), []);
    release(&mut test, a, 1, 5, held);
    assert_eq!(test.granted(), [(b, 2)]);
    let slots: Vec<_> = test.holders("l").iter().filter(|held| held.1 == b).map(|held| held.0).collect();
    assert_eq!(slots, [5, 7, max - 1]);
}

#[test]
fn releasing_a_lock_releases_all_its_slots() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let Reply::Granted(grant) = test.acquire(request(a, 1, "l").semaphore(3, 2)) else {
        panic!("all slots are free")
    };
    let first = grant.parts[0].token;
    test.acquire(request(b, 1, "l").semaphore(3, 1));
    let part = Some((lock("l"), None));
    let release = Command::Release(Release { acquisition: id(a, 1), part, token: first });
    assert_eq!(test.apply(release.clone()), Reply::Released(EndReason::Released));
    assert_eq!(test.table.counts().held, 1, "b keeps its slot");
    assert_eq!(
        test.apply(release),
        Reply::Released(EndReason::Released),
        "a repeated request has the same reply"
    );
}

#[test]
fn releasing_a_partly_released_lock_frees_its_other_slots() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = token(&test.acquire(request(a, 1, "l").semaphore(3, 3)));
    release(&mut test, a, 1, 1, held);
    test.apply(Command::Release(Release {
        acquisition: id(a, 1),
        part: Some((lock("l"), None)),
        token: held,
    }));
    assert_eq!(taken(&test), []);
}
