//! Tests of the command `SetCheckpoint`, with which a holder saves data for the next holder.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, SetCheckpoint};
use crate::ids::{Principal, SessionId, Slot};
use crate::payload::{Checkpoint, Payload};
use crate::reply::{EndReason, LimitName, PreviousHolder, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, id, lock, payload, refusal, request};
use crate::token::Token;

/// Saves a checkpoint as request 1 of the session, with the next revision.
pub(super) fn save_checkpoint(
    test: &mut TestTable,
    session: SessionId,
    name: &str,
    token: Token,
    text: &str,
) -> Reply {
    save_revision(test, session, name, token, 0, payload(text))
}

/// Saves a checkpoint with this revision. 0 means the next revision. Any other value must be higher than the current
/// revision, so a late or repeated copy of a request has no effect.
fn save_revision(
    test: &mut TestTable,
    session: SessionId,
    name: &str,
    token: Token,
    revision: u64,
    checkpoint: Payload,
) -> Reply {
    let acquisition = id(session, 1);
    let set = SetCheckpoint { acquisition, lock: lock(name), slot: Slot(0), token, revision, checkpoint };
    test.apply(Command::SetCheckpoint(set))
}

/// Acquires the lock in a new session and closes that session. Returns what the grant said about the previous holder.
pub(super) fn inherited(test: &mut TestTable, name: &str) -> Option<std::sync::Arc<PreviousHolder>> {
    let next = test.open("next");
    let Reply::Granted(grant) = test.acquire(request(next, 1, name)) else { panic!("the lock is free") };
    test.close(next);
    grant.parts[0].inherited.clone()
}

pub(super) fn checkpoint(test: &TestTable, name: &str) -> Option<Checkpoint> {
    test.table.slot_memory(&lock(name), Slot(0)).and_then(|memory| memory.checkpoint.clone())
}

#[test]
fn next_holder_gets_checkpoint_and_end_reason() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    assert_eq!(save_checkpoint(&mut test, a, "l", held, "page 7"), Reply::Written { revision: 1 });
    test.wait(b, 1, "l");
    test.expire(&[a]);
    test.end_lock_delay(test.epoch(), "l", test.index);
    let grant = test.table.grant(id(b, 1)).expect("b must hold the lock");
    let inherited = grant.parts[0].inherited.as_deref().expect("the previous holder is remembered");
    assert_eq!((inherited.token, inherited.ended), (held, EndReason::Expired));
    assert_eq!((&inherited.checkpoint, inherited.checkpoint_token), (&payload("page 7"), Some(held)));
    assert_eq!(inherited.client.as_str(), "a");
}

#[test]
fn checkpoint_stays_until_another_one_is_saved() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    save_checkpoint(&mut test, a, "l", held, "page 7");
    test.release(a, 1, "l", held);
    assert_eq!(test.table.lock_count(), 0);
    let first = inherited(&mut test, "l").expect("the previous holder is remembered");
    assert_eq!((first.token, first.checkpoint_token), (held, Some(held)));
    let second = inherited(&mut test, "l").expect("the previous holder is remembered");
    assert_eq!((&second.checkpoint, second.checkpoint_token), (&payload("page 7"), Some(held)));
    assert!(second.token > held && second.ended == EndReason::Closed);
}

#[test]
fn later_holder_replaces_or_deletes_the_checkpoint() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let first = test.hold(a, 1, "l");
    save_checkpoint(&mut test, a, "l", first, "page 7");
    test.release(a, 1, "l", first);
    let second = test.hold(b, 1, "l");
    assert_eq!(save_checkpoint(&mut test, b, "l", second, "page 9"), Reply::Written { revision: 1 });
    assert_eq!(
        checkpoint(&test, "l"),
        Some(Checkpoint { owner: Principal::anonymous(), token: second, data: payload("page 9") })
    );
    save_checkpoint(&mut test, b, "l", second, "");
    assert_eq!(checkpoint(&test, "l"), None);
    test.release(b, 1, "l", second);
    let inherited = inherited(&mut test, "l").expect("the previous holder is remembered");
    assert!(inherited.checkpoint.is_empty() && inherited.checkpoint_token.is_none());
}

#[test]
fn a_copy_that_comes_late_or_twice_changes_nothing() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    save_revision(&mut test, a, "l", held, 3, payload("third"));
    for (revision, text) in [(3, "third"), (2, "second"), (3, "other")] {
        let reply = save_revision(&mut test, a, "l", held, revision, payload(text));
        assert_eq!(reply, Reply::Written { revision: 3 });
    }
    assert_eq!(
        checkpoint(&test, "l"),
        Some(Checkpoint { owner: Principal::anonymous(), token: held, data: payload("third") })
    );
}

#[test]
fn stale_holder_cannot_save_a_checkpoint() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let old = test.hold(a, 1, "l");
    test.hold(b, 2, "m");
    test.wait(b, 1, "l");
    let waiting = refusal(save_checkpoint(&mut test, b, "l", old, "x"));
    let Refusal::NotHeld { superseded: Some(holder) } = waiting else { panic!("{waiting:?}") };
    assert_eq!(holder.acquisition, id(a, 1));
    assert!(matches!(refusal(save_checkpoint(&mut test, a, "m", old, "x")), Refusal::NotHeld { .. }));
    test.expire(&[a]);
    let late = refusal(save_checkpoint(&mut test, a, "l", old, "x"));
    assert_eq!(late, Refusal::SessionEnded { ended: EndReason::Expired, superseded: None });
    // The lock-delay began with the expiry, which is the entry before the last one.
    test.end_lock_delay(test.epoch(), "l", test.index - 1);
    let late = refusal(save_checkpoint(&mut test, a, "l", old, "x"));
    let Refusal::SessionEnded { superseded: Some(holder), .. } = late else { panic!("{late:?}") };
    assert_eq!(holder.acquisition, id(b, 1));
    assert_eq!((checkpoint(&test, "l"), checkpoint(&test, "m")), (None, None));
}

#[test]
fn in_version_1_the_oldest_checkpoint_is_dropped_at_the_limit() {
    let mut test = TestTable::with_limits(|limits| limits.slot_memories_max = 2).in_version(1);
    let sessions: Vec<_> = ["l", "m", "n"]
        .map(|name| {
            let session = test.open("a");
            let held = test.hold(session, 1, name);
            save_checkpoint(&mut test, session, name, held, name);
            (session, held)
        })
        .into();
    assert!(
        checkpoint(&test, "l").is_none()
            && checkpoint(&test, "m").is_some()
            && checkpoint(&test, "n").is_some()
    );
    // The total size of the checkpoints is limited, too.
    test.change_limits(|limits| limits.checkpoint_bytes_max = 5_000);
    let full = Payload::new(&[b'x'; 4_000]).expect("the data is short enough");
    save_revision(&mut test, sessions[1].0, "m", sessions[1].1, 0, full.clone());
    assert!(checkpoint(&test, "m").is_some() && checkpoint(&test, "n").is_some());
    save_revision(&mut test, sessions[2].0, "n", sessions[2].1, 0, full.clone());
    assert!(checkpoint(&test, "m").is_none(), "there is space for one checkpoint only");
    assert_eq!(checkpoint(&test, "n").map(|checkpoint| checkpoint.data), Some(full));
}

#[test]
fn locks_without_a_checkpoint_push_out_none() {
    let mut test = TestTable::with_limits(|limits| limits.slot_memories_max = 2);
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    save_checkpoint(&mut test, a, "l", held, "row 7");
    test.close(a);
    for name in ["m", "n", "o"] {
        inherited(&mut test, name);
    }
    assert_eq!(checkpoint(&test, "l").map(|checkpoint| checkpoint.data), Some(payload("row 7")));
    let is_remembered = |name| test.table.slot_memory(&lock(name), Slot(0)).is_some();
    assert_eq!(["m", "n", "o"].map(is_remembered), [false, true, true]);
}

#[test]
fn at_a_limit_the_new_checkpoint_is_refused() {
    let mut test =
        TestTable::with_limits(|limits| (limits.slot_memories_max, limits.checkpoint_bytes_max) = (2, 10));
    let holds = ["l", "m", "n"].map(|name| {
        let session = test.open("a");
        (name, session, test.hold(session, 1, name))
    });
    let save = |test: &mut TestTable, at: usize, text: &str| {
        let (name, session, token) = holds[at];
        save_checkpoint(test, session, name, token, text)
    };
    let reached = |limit, max| Reply::Refused(Refusal::LimitReached { limit, max });
    assert_eq!(save(&mut test, 0, "123456"), Reply::Written { revision: 1 });
    assert_eq!(save(&mut test, 1, "12345"), reached(LimitName::CheckpointBytes, 10));
    assert_eq!(save(&mut test, 1, "123"), Reply::Written { revision: 1 }, "a refusal uses no revision");
    assert_eq!(save(&mut test, 2, "1"), reached(LimitName::SlotMemories, 2));
    // Lower limits drop nothing, and holders can still replace their checkpoints with ones of the same size.
    test.change_limits(|limits| (limits.slot_memories_max, limits.checkpoint_bytes_max) = (1, 5));
    assert_eq!(save(&mut test, 0, "abcdef"), Reply::Written { revision: 2 });
    assert_eq!((test.table.checkpoints(), test.table.checkpoint_bytes()), (2, 9));
    save(&mut test, 0, "");
    save(&mut test, 1, "");
    assert_eq!(save(&mut test, 2, "1"), Reply::Written { revision: 1 });
}

#[test]
fn first_holder_does_not_inherit_its_own_checkpoint() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let held = test.hold(a, 1, "l");
    assert_eq!(save_checkpoint(&mut test, a, "l", held, "mine"), Reply::Written { revision: 1 });
    assert_eq!(test.table.grant(id(a, 1)).unwrap().parts[0].inherited, None);
}
