//! Tests when a session key (the secret that proves who owns a session) can no longer open a new session.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{BreakLock, Command, OpenSession, RetireKey};
use crate::ids::{KeyHash, Millis, Principal, SessionId, Slot};
use crate::reply::{EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, lock, refusal, request};

/// Closes the session of a key, and makes sure that the key never opens another one. The API call `Unlock` does this.
fn retire(test: &mut TestTable, key: KeyHash) -> Reply {
    test.apply(Command::RetireKey(RetireKey { key, principal: Principal::anonymous() }))
}

/// Tries to open a session with the key in `opening`, and returns the reply.
fn reopen(test: &mut TestTable, opening: &OpenSession) -> Reply {
    test.apply(Command::OpenSession(opening.clone()))
}

/// Opens a session with the key in `opening`, and returns its ID. Panics if the table refuses.
fn opened(test: &mut TestTable, opening: &OpenSession) -> SessionId {
    match reopen(test, opening) {
        Reply::SessionOpened { session, .. } => session,
        other => panic!("{other:?}"),
    }
}

/// Returns the error for a key whose session has ended for this reason.
fn session_ended(ended: EndReason) -> Refusal {
    Refusal::SessionEnded { ended, superseded: None }
}

#[test]
fn key_of_a_former_holder_opens_no_session() {
    type End = fn(&mut TestTable, SessionId);
    let ends: [(End, EndReason); 2] = [
        (|test, a| drop(test.close(a)), EndReason::Closed),
        (|test, a| test.expire(&[a]), EndReason::Expired),
    ];
    for (end, ended) in ends {
        let mut test = TestTable::new();
        let (holder, waiter) = (test.open_command("a"), test.open_command("b"));
        let (a, b) = (opened(&mut test, &holder), opened(&mut test, &waiter));
        test.hold(a, 1, "l");
        test.wait(b, 1, "l");
        end(&mut test, b);
        // The waiter never held a lock, so its key can open another session.
        opened(&mut test, &waiter);
        end(&mut test, a);
        assert_eq!(refusal(reopen(&mut test, &holder)), session_ended(ended));
        assert_eq!(test.table.ended_key(&holder.key).map(|session| session.ended), Some(ended));
    }
}

#[test]
fn key_of_a_granted_waiter_opens_no_session() {
    let mut test = TestTable::new();
    let (a, waiter) = (test.open("a"), test.open_command("b"));
    let b = opened(&mut test, &waiter);
    test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.close(a);
    test.close(b);
    assert_eq!(refusal(reopen(&mut test, &waiter)), session_ended(EndReason::Closed));
}

#[test]
fn retiring_a_key_releases_its_lock() {
    let mut test = TestTable::new();
    let (holder, unknown) = (test.open_command("a"), test.open_command("b"));
    let a = opened(&mut test, &holder);
    test.hold(a, 1, "l");
    // The table has never seen the key of `unknown`. Each key is retired twice, because a client may repeat the request.
    for opening in [&holder, &unknown] {
        for _ in 0..2 {
            assert_eq!(retire(&mut test, opening.key), Reply::SessionClosed);
        }
        assert_eq!(refusal(reopen(&mut test, opening)), session_ended(EndReason::Closed));
    }
    assert_eq!((test.table.lock_count(), test.table.session_count()), (0, 0));
    let last = test.table.slot_memory(&lock("l"), Slot(0)).and_then(|memory| memory.last.as_ref());
    assert_eq!(last.map(|holder| holder.ended), Some(EndReason::Released));
}

#[test]
fn key_of_a_former_waiter_can_be_retired() {
    let mut test = TestTable::new();
    let (a, waiter) = (test.open("a"), test.open_command("b"));
    let b = opened(&mut test, &waiter);
    test.hold(a, 1, "l");
    test.wait(b, 1, "l");
    test.close(b);
    assert_eq!(retire(&mut test, waiter.key), Reply::SessionClosed);
    assert_eq!(refusal(reopen(&mut test, &waiter)), session_ended(EndReason::Closed));
}

#[test]
fn retiring_a_key_says_how_its_lock_was_lost() {
    let mut test = TestTable::new();
    let (first, second) = (test.open_command("a"), test.open_command("b"));
    let (a, b) = (opened(&mut test, &first), opened(&mut test, &second));
    test.hold(a, 1, "l");
    let token = test.hold(b, 1, "m");
    test.expire(&[a]);
    let by = Principal::anonymous();
    let lock_delay = Some(Millis(0));
    test.apply(Command::BreakLock(BreakLock { lock: lock("m"), slot: Slot(0), token, lock_delay, by }));
    for _ in 0..2 {
        assert_eq!(refusal(retire(&mut test, first.key)), session_ended(EndReason::Expired));
        assert_eq!(refusal(retire(&mut test, second.key)), session_ended(EndReason::Broken));
    }
    assert_eq!(test.table.session_count(), 0);
}

#[test]
fn another_principal_cannot_retire_a_key() {
    let mut test = TestTable::new();
    let opening = test.open_command("a");
    let a = opened(&mut test, &opening);
    let principal = Principal::new("mallory").expect("a valid name");
    let retire = Command::RetireKey(RetireKey { key: opening.key, principal });
    for _ in 0..2 {
        // The session is live in the first round, and closed in the second.
        assert_eq!(refusal(test.apply(retire.clone())), Refusal::KeyInUse);
        test.close(a);
    }
}

#[test]
fn client_cannot_push_out_keys_of_others() {
    let mut test = TestTable::with_limits(|limits| limits.ended_sessions_max = 3);
    let other =
        OpenSession { principal: Principal::new("other").expect("a valid name"), ..test.open_command("a") };
    let a = opened(&mut test, &other);
    test.acquire(request(a, 1, "l"));
    test.close(a);
    let flood: Vec<_> = (0..5).map(|_| test.open_command("b").key).collect();
    for key in &flood {
        retire(&mut test, *key);
    }
    assert_eq!(refusal(reopen(&mut test, &other)), session_ended(EndReason::Closed));
    let known: Vec<_> = flood.iter().map(|key| test.table.ended_key(key).is_some()).collect();
    // The limit is 3: the session of the principal "other", and the last two keys of the flood.
    assert_eq!(known, [false, false, false, true, true]);
}

#[test]
fn only_its_own_principal_reopens_a_retired_key() {
    let mut test = TestTable::new();
    let opening = test.open_command("a");
    let first = opened(&mut test, &opening);
    test.hold(first, 1, "l");
    test.close(first);

    let foreign = OpenSession { principal: Principal::root(), ..opening.clone() };
    assert_eq!(refusal(test.apply(Command::ReopenSession(foreign))), session_ended(EndReason::Closed));
    let Reply::SessionOpened { session, .. } = test.apply(Command::ReopenSession(opening.clone())) else {
        panic!("no session was opened")
    };
    assert_ne!(session, first);
    assert_eq!(opened(&mut test, &opening), session, "a repeated request finds the new session");
}
