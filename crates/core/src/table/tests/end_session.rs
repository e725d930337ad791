//! Tests of the command `EndSession`, with which an admin ends the session of a client.
//!
//! `test_table.rs` has the helpers. In calls like `hold(a, 1, "l")`, the arguments are a session, a request number and
//! a lock.

use crate::command::{Command, EndSession};
use crate::event::{Event, LockEvent, SessionEvent};
use crate::ids::{LockName, Millis, Principal, SessionId};
use crate::limits::ADMIN_LOCK_DELAY_MAX;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};
use crate::table::tests::test_table::{DELAY, TestTable, lock, refusal};

fn end_command(session: SessionId, lock_delay: Option<u64>) -> Command {
    let by = Principal::anonymous();
    Command::EndSession(EndSession { session, lock_delay: lock_delay.map(Millis), by })
}

fn started_delays(test: &TestTable) -> Vec<(LockName, Millis)> {
    let started = test.events.iter().filter_map(|event| match event {
        Event::Lock(LockEvent::DelayStarted { lock, delay, .. }) => Some((lock.clone(), *delay)),
        _ => None,
    });
    started.collect()
}

#[test]
fn ending_a_session_delays_its_locks_by_ttl_and_lock_delay() {
    let mut test = TestTable::new();
    let (a, b) = (test.open("a"), test.open("b"));
    let held = test.hold(a, 1, "l");
    test.hold(a, 2, "m");
    test.hold(b, 1, "n");
    test.wait(a, 3, "n");
    test.wait(b, 2, "l");
    assert_eq!(test.apply(end_command(a, None)), Reply::SessionEnded { held: 2, waited: 1 });
    // The client may rely on its lease for up to its TTL of 10 s, so the TTL is added to the lock-delay.
    let ttl_plus_delay = Millis(10_000 + DELAY.0);
    assert_eq!(started_delays(&test), [(lock("l"), ttl_plus_delay), (lock("m"), ttl_plus_delay)]);
    assert_eq!(
        test.events.last(),
        Some(&Event::Session(SessionEvent::Ended { session: a, ended: EndReason::ByAdmin }))
    );
    assert_eq!((test.table.counts().waiting, test.granted().len(), test.renewed), (1, 0, None));
    let ended = Refusal::SessionEnded { ended: EndReason::ByAdmin, superseded: None };
    assert_eq!(refusal(test.apply(end_command(a, None))), ended);
    assert_eq!(refusal(test.release(a, 1, "l", held)), ended);
    assert_eq!(test.table.history().expired().count(), 2);
}

#[test]
fn admin_chooses_the_delay_of_an_ended_session() {
    let mut test = TestTable::new();
    let (a, b, c) = (test.open("a"), test.open("b"), test.open("c"));
    test.hold(a, 1, "l");
    test.hold(b, 1, "m");
    test.wait(c, 1, "l");
    let bad = Refusal::BadArgument(BadArgument::AdminLockDelay);
    assert_eq!(refusal(test.apply(end_command(a, Some(ADMIN_LOCK_DELAY_MAX.0 + 1)))), bad);
    assert_eq!(test.apply(end_command(a, Some(0))), Reply::SessionEnded { held: 1, waited: 0 });
    assert_eq!(test.granted(), [(c, 1)]);
    test.apply(end_command(b, Some(7)));
    assert_eq!(started_delays(&test), [(lock("m"), Millis(7))]);
    assert_eq!(refusal(test.apply(end_command(SessionId(99), None))), Refusal::SessionUnknown);
}
