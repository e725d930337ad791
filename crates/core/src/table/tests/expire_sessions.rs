//! Tests of the commands with which the leader ends sessions whose leases have run out.
//!
//! An `Expiry` names a session and the log index of its last command, as the leader saw it. It has no effect if the
//! session has sent another command since then.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, ExpireSessions, ExpireUnnotified, Expiry, LockDelay};
use crate::ids::{LogIndex, Millis, RequestNumber};
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, refusal, request};

#[test]
fn waiter_of_an_expired_session_is_not_granted() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.expire(&[b]);
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), []);
    assert_eq!(test.table.lock_count(), 0);
    let ended = Refusal::SessionEnded { ended: EndReason::Expired, superseded: None };
    assert_eq!(refusal(test.acquire(request(b, 1, "l"))), ended);
    assert_eq!(test.renewed, None);
}

#[test]
fn release_skips_the_waiter_of_an_expired_session() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.wait(c, 1, "l");
    test.expire(&[b]);
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(c, 1)]);
}

#[test]
fn expiring_holder_and_waiters_grants_first_live_one() {
    let mut test = TestTable::new();
    let ids: Vec<_> = ["a", "b", "c", "d", "e"].iter().map(|name| test.open(name)).collect();
    let [a, b, c, d, e] = ids[..] else { panic!("there are five sessions") };
    let zero = LockDelay::Explicit(Millis(0));
    test.acquire(request(a, 1, "l").delay(zero));
    for session in [b, c, d, e] {
        test.acquire(request(session, 1, "l").delay(zero));
    }
    // The order of the sessions doesn't matter: all of them end before a lock is granted.
    test.expire(&[a, c, b]);
    assert_eq!(test.granted(), [(d, 1)]);
    assert_eq!(test.holder("l").map(|holder| (holder.0, holder.2.get())), Some((d, test.index)));
    assert_eq!(test.table.counts().waiting, 1);
}

#[test]
fn one_entry_can_expire_several_sessions() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(a, 1, "l");
    test.hold(b, 1, "m");
    test.wait(a, 2, "m");
    test.wait(b, 2, "l");
    test.wait(c, 1, "l");
    test.wait(c, 2, "m");
    test.expire(&[a, b, a]);
    assert_eq!((test.table.counts().held, test.table.counts().delayed), (0, 2));
    assert_eq!((test.table.counts().waiting, test.table.session_count()), (2, 1));
    let began = test.index;
    test.end_lock_delay(test.epoch(), "l", began);
    test.end_lock_delay(test.epoch(), "m", began);
    assert_eq!(test.table.counts().held, 2);
}

#[test]
fn former_leader_cannot_expire_sessions() {
    let mut test = TestTable::new();
    let a = test.open("a");
    test.hold(a, 1, "l");
    let stale = ExpireSessions { epoch: test.epoch(), sessions: vec![Expiry::new(a, LogIndex(test.index))] };
    test.new_leader(2);
    assert_eq!(test.apply(Command::ExpireSessions(stale)), Reply::Done);
    assert!(test.table.session(a).is_some() && test.holder("l").is_some());
}

#[test]
fn command_after_the_decision_prevents_the_expiry() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    // With a token base of 0, a session ID is the index of the entry that opened the session. The leader has seen no
    // later command.
    let decided = [Expiry::new(a, LogIndex(a.0)), Expiry::new(b, LogIndex(b.0))];
    // The session `a` sends a command, which renews its lease.
    test.cancel(a, 1);
    let epoch = test.epoch();
    test.apply(Command::ExpireSessions(ExpireSessions { epoch, sessions: decided.to_vec() }));
    assert!(test.table.session(a).is_some());
    assert!(test.table.session(b).is_none());
    // An index in the future doesn't match either.
    let ahead = vec![Expiry::new(a, LogIndex(u64::MAX))];
    test.apply(Command::ExpireSessions(ExpireSessions { epoch, sessions: ahead }));
    assert!(test.table.session(a).is_some());
}

#[test]
fn undelivered_grant_leaves_no_lock_delay() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    let held = test.hold(a, 1, "l");
    test.hold(b, 1, "m");
    test.wait(b, 2, "l");
    test.wait(c, 1, "l");
    test.release(a, 1, "l", held);
    assert_eq!(test.granted(), [(b, 2)]);
    let last_command = test.table.session(b).expect("live").last_command;
    // The leader never sent the grant of request 2 to the client, so the client can't have used this lock.
    let unnotified = vec![RequestNumber(2)];
    let expire = ExpireUnnotified { epoch: test.epoch(), expiry: Expiry::new(b, last_command), unnotified };
    for stale in [LogIndex(last_command.0 - 1), LogIndex(last_command.0 + 1)] {
        test.apply(Command::ExpireUnnotified(ExpireUnnotified {
            expiry: Expiry::new(b, stale),
            ..expire.clone()
        }));
        assert!(test.table.session(b).is_some(), "a client that sent a command may know of its grant");
    }
    test.apply(Command::ExpireUnnotified(expire));
    assert_eq!(test.granted(), [(c, 1)]);
    assert_eq!(test.table.counts().delayed, 1, "the other lock enters its delay");
}

#[test]
fn repeated_expiry_spares_a_newer_session() {
    let mut test = TestTable::new();
    let opening = test.open_command("a");
    test.apply(Command::OpenSession(opening.clone()));
    let first = crate::ids::SessionId(test.index);
    let expire =
        ExpireSessions { epoch: test.epoch(), sessions: vec![Expiry::new(first, LogIndex(first.0))] };
    test.apply(Command::ExpireSessions(expire.clone()));
    test.apply(Command::OpenSession(opening));
    let second = crate::ids::SessionId(test.index);
    test.hold(second, 1, "l");
    test.apply(Command::ExpireSessions(expire));
    assert!(test.events.is_empty());
    assert!(test.table.session(second).is_some());
}

#[test]
fn new_session_of_a_client_waits_for_the_old_delay() {
    let mut test = TestTable::new();
    let old = test.open("worker");
    let before = test.hold(old, 1, "l");
    test.expire(&[old]);
    let began = test.index;
    let new = test.open("worker");
    test.wait(new, 1, "l");
    test.end_lock_delay(test.epoch(), "l", began);
    let (session, _, after) = test.holder("l").expect("the waiter is granted");
    assert!(session == new && after > before);
}

#[test]
fn previous_holder_of_an_idle_lock_is_remembered() {
    let mut test = TestTable::with_limits(|limits| limits.slot_memories_max = 1);
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    test.expire(&[a]);
    test.end_lock_delay(test.epoch(), "l", test.index);
    let last = test.table.view(&lock("l")).predecessor.expect("the holder is remembered");
    assert_eq!((last.acquisition, last.token, last.ended), (id(a, 1), held, EndReason::Expired));
    let b = test.open("b");
    test.hold(b, 1, "m");
    test.close(b);
    assert!(test.table.view(&lock("l")).predecessor.is_none(), "the oldest one is dropped");
    assert!(test.table.view(&lock("m")).predecessor.is_some());
}
