//! Tests that sessions with many locks expire a few at a time.

use palisade_core::command::{Acquire, AcquirePart, Command, HoldOptions, LockDelay, Wait};
use palisade_core::ids::{LockName, Millis, RequestNumber, SessionId};
use palisade_core::limits::{EXPIRE_LOCKS_MAX, PARTS_MAX};
use palisade_core::mode::Mode;

use super::{LEASE, Leader, expired};

/// Opens a session that requests the locks `0` to `count - 1`, with `per_request` of them in each request.
fn open_with_locks(leader: &mut Leader, count: usize, per_request: usize) -> SessionId {
    let session = leader.open();
    let part = |number: usize| AcquirePart {
        lock: LockName::new(&number.to_string()).expect("a valid name"),
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay: LockDelay::Explicit(Millis(60_000)),
        fenced_by: Vec::new(),
    };
    for first in (0..count).step_by(per_request) {
        let number = RequestNumber(first as u64 + 1);
        leader.apply(Command::Acquire(Acquire {
            session,
            number: Some(number),
            first_incomplete: number,
            parts: (first..first + per_request).map(part).collect(),
            wait: Wait::Unlimited,
            task: None,
            options: HoldOptions::default(),
        }));
    }
    session
}

#[test]
fn held_and_awaited_locks_limit_the_sessions_that_expire() {
    let mut leader = Leader::ready();
    let holder = open_with_locks(&mut leader, EXPIRE_LOCKS_MAX / 2, 1);
    let waiter = open_with_locks(&mut leader, EXPIRE_LOCKS_MAX / 2, PARTS_MAX);
    let others = [leader.open(), leader.open()];
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [holder, waiter]);
    assert_eq!(expired(&leader.due()), others);
}

#[test]
fn a_session_with_more_locks_than_the_limit_still_expires() {
    let mut leader = Leader::ready();
    let large = open_with_locks(&mut leader, EXPIRE_LOCKS_MAX + PARTS_MAX, PARTS_MAX);
    let next = leader.open();
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [large]);
    assert_eq!(expired(&leader.due()), [next]);
}
