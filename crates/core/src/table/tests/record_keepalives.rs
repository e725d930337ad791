//! Tests of the command `RecordKeepalives`, which writes the renewal of long leases to the log. A *tick* is a command
//! that counts one minute.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, ExpireSessions, Expiry, RecordKeepalives};
use crate::event::{Event, SessionEvent};
use crate::ids::{LogIndex, SessionId};
use crate::limits::KEEPALIVE_BATCH_MAX;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};
use crate::table::tests::test_table::{TestTable, refusal};

fn record(test: &mut TestTable, sessions: &[SessionId]) -> Reply {
    test.apply(Command::RecordKeepalives(RecordKeepalives { sessions: sessions.to_vec() }))
}

#[test]
fn reply_lists_ended_and_unknown_sessions() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.close(b);
    let unknown = SessionId(999);
    let ended = vec![(b, Some(EndReason::Closed)), (unknown, None)];
    assert_eq!(record(&mut test, &[a, b, unknown, c]), Reply::KeepalivesRecorded { ended });
    let recorded = [a, c].map(|session| Event::Session(SessionEvent::KeepaliveRecorded { session }));
    assert_eq!((&test.events[..], test.renewed), (&recorded[..], None));
    assert_eq!(test.table.session(a).unwrap().last_command, LogIndex(test.index));
}

/// The leader decides to expire a session, but a keepalive reaches the log first. The expiry then has no effect.
#[test]
fn recorded_keepalive_prevents_an_earlier_expiry() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let epoch = test.epoch();
    // With a token base of 0, the session ID is the index of the session's first command.
    let decided = ExpireSessions { epoch, sessions: vec![Expiry::new(a, LogIndex(a.0))] };
    record(&mut test, &[a]);
    test.apply(Command::ExpireSessions(decided));
    assert!(test.table.session(a).is_some());
    test.expire(&[a]);
    assert!(test.table.session(a).is_none());
}

#[test]
fn ticks_are_counted_since_the_last_keepalive() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    test.tick();
    test.tick();
    record(&mut test, &[a]);
    test.tick();
    assert_eq!((test.table.ticks_since(a), test.table.ticks_since(b)), (1, 3));
    test.hold(b, 1, "l");
    assert_eq!(test.table.ticks_since(b), 0, "a command resets the count, too");
    assert_eq!(test.table.ticks_since(SessionId(999)), 0);
}

#[test]
fn keepalive_batch_is_limited() {
    let mut test = TestTable::new();
    let a = test.open("a");
    let many = vec![a; KEEPALIVE_BATCH_MAX + 1];
    assert_eq!(refusal(record(&mut test, &many)), Refusal::BadArgument(BadArgument::Sessions));
    assert_eq!(record(&mut test, &many[1..]), Reply::KeepalivesRecorded { ended: vec![] });
}
