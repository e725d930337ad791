//! Tests of deadlock detection (docs/internals/spec.md, section 4).
//!
//! `task("x")` names the task that makes a request. Only requests with a task name can be part of a deadlock.
//! `semaphore(4, 3)` requests three slots of a lock with four.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, EndLockDelay, SetCapacity};
use crate::event::{Event, LockEvent, SessionEvent};
use crate::ids::{AcquisitionId, LogIndex, Slot};
use crate::reply::{Deadlock, EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request};

/// Returns the task, client, acquisition and lock of each step.
fn steps(deadlock: &Deadlock) -> Vec<(&str, &str, AcquisitionId, &str)> {
    let steps = deadlock
        .steps
        .iter()
        .map(|step| (step.task.as_str(), step.client.as_str(), step.acquisition, step.lock.as_str()));
    steps.collect()
}

fn assert_queued(reply: Reply) {
    assert!(matches!(reply, Reply::Queued { .. }), "{reply:?}");
}

fn refused_deadlock(reply: Reply) -> Deadlock {
    match reply {
        Reply::Refused(Refusal::WouldDeadlock(deadlock)) => deadlock,
        other => panic!("{other:?}"),
    }
}

fn search_aborted(test: &TestTable) -> bool {
    test.events
        .iter()
        .any(|event| matches!(event, Event::Session(SessionEvent::DeadlockSearchAborted { .. })))
}

#[test]
fn request_that_completes_a_deadlock_is_refused() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("host-a"), test.open("host-b"));
    test.acquire(request(a, 1, "l").task("indexer"));
    test.acquire(request(b, 1, "m").task("mailer"));
    assert_queued(test.acquire(request(a, 2, "m").task("indexer")));
    let last_request = || request(b, 2, "l").task("mailer");
    let deadlock = refused_deadlock(test.acquire(last_request()));
    let expected = [("mailer", "host-b", id(b, 2), "l"), ("indexer", "host-a", id(a, 2), "m")];
    assert_eq!(steps(&deadlock), expected);
    assert_eq!(test.table.counts().waiting, 1);
    // The refusal is remembered. A repeated request gets it even if the lock is free by then.
    test.cancel(a, 2);
    test.cancel(a, 1);
    assert_eq!(refused_deadlock(test.acquire(last_request())), deadlock);
    assert_eq!(test.renewed, Some(b));
}

#[test]
fn try_never_causes_a_deadlock() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").task("x"));
    test.acquire(request(b, 1, "m").task("y"));
    assert_queued(test.acquire(request(a, 2, "m").task("x")));
    let tried = refusal(test.acquire(request(b, 2, "l").task("y").no_wait()));
    assert!(matches!(tried, Refusal::Held { .. }), "{tried:?}");
    refused_deadlock(test.acquire(request(b, 3, "l").task("y").timeout(100)));
}

#[test]
fn unnamed_tasks_and_other_sessions_are_ignored() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").task("main"));
    test.acquire(request(b, 1, "m"));
    assert_queued(test.acquire(request(a, 2, "m").task("main")));
    assert_queued(test.acquire(request(b, 2, "l")));
    // The task `main` of b isn't the task `main` of `a`, so it can wait for l.
    assert_queued(test.acquire(request(b, 3, "l").task("main")));
    // Two tasks of one session are different tasks. One can wait for the other, and they can deadlock.
    test.acquire(request(a, 4, "n").task("other"));
    assert_queued(test.acquire(request(a, 5, "n").task("main")));
    refused_deadlock(test.acquire(request(a, 6, "l").task("other")));
}

#[test]
fn task_that_requests_its_own_lock_deadlocks() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.acquire(request(a, 1, "l").task("x"));
    let deadlock = refused_deadlock(test.acquire(request(a, 2, "l").task("x")));
    assert_eq!(steps(&deadlock), [("x", "a", id(a, 2), "l")]);
    // A shared hold can't be upgraded.
    test.acquire(request(a, 3, "m").shared().task("x"));
    test.acquire(request(b, 1, "m").shared().task("y"));
    refused_deadlock(test.acquire(request(a, 4, "m").task("x")));
    assert_queued(test.acquire(request(b, 2, "l").task("y")));
}

#[test]
fn incompatible_waiters_ahead_count_as_blockers() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(c, 1, "l");
    assert_queued(test.acquire(request(a, 1, "l").task("x")));
    test.acquire(request(b, 1, "k").task("y"));
    // In the queue of l, a waiter without a task name and a shared waiter stand between x and y.
    test.wait(c, 2, "l");
    assert_queued(test.acquire(request(c, 3, "l").shared().task("z")));
    assert_queued(test.acquire(request(b, 2, "l").task("y")));
    // y holds k, and can't get l before x does. So x must not wait for k, although neither task holds l.
    let deadlock = refused_deadlock(test.acquire(request(a, 2, "k").task("x")));
    assert_eq!(steps(&deadlock), [("x", "a", id(a, 2), "k"), ("y", "b", id(b, 2), "l")]);
}

#[test]
fn shared_waiters_do_not_block_each_other() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(c, 1, "l");
    assert_queued(test.acquire(request(a, 1, "l").shared().task("x")));
    test.acquire(request(b, 1, "k").task("y"));
    assert_queued(test.acquire(request(b, 2, "l").shared().task("y")));
    assert_queued(test.acquire(request(a, 2, "k").task("x")));
    test.release(c, 1, "l", held);
    assert_eq!(test.granted(), [(a, 1), (b, 2)]);
}

#[test]
fn semaphore_blocks_only_if_all_slots_are_stuck() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.acquire(request(a, 1, "l").semaphore(2, 1).task("x"));
    test.acquire(request(b, 1, "l").semaphore(2, 1).task("y"));
    test.acquire(request(c, 1, "m").task("z"));
    assert_queued(test.acquire(request(a, 2, "m").task("x")));
    // z and x now wait for each other. That isn't a deadlock, because y can still release its slot of l.
    assert_queued(test.acquire(request(c, 2, "l").semaphore(2, 1).task("z")));
    let deadlock = refused_deadlock(test.acquire(request(b, 2, "m").task("y")));
    assert_eq!(steps(&deadlock)[0], ("y", "b", id(b, 2), "m"));
    assert_eq!(steps(&deadlock)[1], ("z", "c", id(c, 2), "l"));
    // A slot that is in lock-delay, or held without a task name, will become free. So it doesn't block.
    test.expire(&[b]);
    let began = test.index;
    assert_queued(test.acquire(request(a, 3, "l").semaphore(2, 1)));
    test.cancel(c, 2);
    let end = EndLockDelay { epoch: test.epoch(), lock: lock("l"), slot: Slot(1), began: LogIndex(began) };
    assert_queued(test.acquire(request(c, 3, "l").semaphore(2, 1).task("z")));
    test.apply(Command::EndLockDelay(end));
    assert_eq!(test.granted(), [(a, 3)]);
    assert_queued(test.acquire(request(c, 4, "l").semaphore(2, 1).task("w")));
}

#[test]
fn multi_lock_request_waits_for_each_lock() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.acquire(request(a, 1, "l").task("x"));
    test.acquire(request(b, 1, "n").task("y"));
    test.hold(c, 1, "m");
    assert_queued(test.acquire(request(a, 2, "m").and(request(a, 2, "n")).task("x")));
    refused_deadlock(test.acquire(request(b, 2, "o").and(request(b, 2, "l")).task("y")));
    assert!(test.table.lock(&lock("o")).is_none());
    // p is free, but w is first in its queue. w also waits behind x for m. So x must not wait for p.
    let d = test.open("d");
    assert_queued(test.acquire(request(d, 3, "p").task("w").and(request(d, 3, "m"))));
    refused_deadlock(test.acquire(request(a, 3, "p").task("x")));
}

#[test]
fn grant_that_leaves_no_waiters_starts_no_search() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.acquire(request(a, 2, "m").task("x"));
    assert_queued(test.acquire(request(b, 1, "l").task("y")));
    assert_queued(test.acquire(request(b, 2, "m").task("y")));
    // With this limit, a search from y would be aborted.
    test.set_search_limit(1);
    test.release(a, 1, "l", held);
    assert_eq!((test.granted(), search_aborted(&test)), (vec![(b, 1)], false));
}

#[test]
fn aborted_search_lets_the_request_wait() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.acquire(request(a, 1, "l").task("x"));
    test.acquire(request(b, 1, "m").task("y"));
    assert_queued(test.acquire(request(a, 2, "m").task("x")));
    let held = test.hold(c, 1, "n");
    assert_queued(test.acquire(request(a, 3, "n").task("x")));
    test.wait(c, 2, "n");
    // The next request completes a deadlock of x and y. The search may visit only 2 acquisitions, so it gives up.
    test.set_search_limit(2);
    assert_queued(test.acquire(request(b, 2, "l").task("y")));
    assert!(search_aborted(&test));
    // A later grant finds the deadlock and ends the youngest waiter.
    test.set_search_limit(100);
    test.release(c, 1, "n", held);
    assert_eq!(test.granted(), [(a, 3)]);
    let ended = test.events.iter().find_map(|event| match event {
        Event::Lock(LockEvent::WaitEnded {
            acquisition,
            ended: EndReason::Deadlocked,
            deadlock: Some(deadlock),
            ..
        }) => Some((*acquisition, deadlock.steps.len())),
        _ => None,
    });
    assert_eq!(ended, Some((id(b, 2), 2)));
    let repeat = refusal(test.acquire(request(b, 2, "l").task("y")));
    let Refusal::AlreadyEnded { ended: EndReason::Deadlocked, superseded: None } = repeat else {
        panic!("{repeat:?}")
    };
    assert_eq!(test.table.check_no_deadlocks(), Ok(()));
    test.cancel(b, 1);
    assert_eq!(test.granted(), [(a, 2)]);
}

#[test]
fn tasks_without_locks_need_no_search() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.set_search_limit(0);
    test.acquire(request(a, 1, "l").task("x"));
    for _ in 0..20 {
        let other = test.open("b");
        assert_queued(test.acquire(request(other, 1, "l").task("y")));
        assert!(!search_aborted(&test));
    }
}

#[test]
fn deadlock_by_smaller_capacity_ends_youngest_waiter() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.acquire(request(a, 1, "l").semaphore(2, 1).task("x"));
    test.acquire(request(c, 1, "l").semaphore(2, 1));
    test.acquire(request(b, 1, "m").task("y"));
    assert_queued(test.acquire(request(a, 2, "m").task("x")));
    assert_queued(test.acquire(request(b, 2, "l").semaphore(2, 1).task("y")));
    // There is no deadlock yet: c holds slot 1 without a task name, so it can release it to y. With a capacity of 1, y
    // can get only slot 0. x holds that slot and waits for y's lock m.
    let set = SetCapacity { lock: lock("l"), capacity: 1 };
    assert_eq!(test.apply(Command::SetCapacity(set)), Reply::Done);
    let deadlocked = test.events.iter().any(|event| {
        matches!(event, Event::Lock(LockEvent::WaitEnded { acquisition, ended: EndReason::Deadlocked, .. }) if *acquisition == id(b, 2))
    });
    assert!(deadlocked, "{:?}", test.events);
    assert_eq!(test.table.counts().waiting, 1);
}
