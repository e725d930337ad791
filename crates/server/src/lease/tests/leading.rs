//! Tests of lock-delays, waits, changes of the leader, and pauses of the leader.

use std::time::Duration;

use palisade_core::command::{Command, OpenSession, Wait};
use palisade_core::ids::{AcquisitionId, KeyHash, Millis, RequestNumber, Slot};
use palisade_core::reply::Reply;

use super::{LEASE, Leader, LeaseClock, MILLISECOND, TTL, cancel, expired, lock, open};

#[test]
fn expiries_are_proposed_in_batches() {
    let mut leader = Leader::ready();
    for _ in 0..600 {
        // `open` has only 256 keys, so make a key from the log index.
        let mut key = [0; 32];
        key[..8].copy_from_slice(&leader.table.header().applied.0.to_le_bytes());
        let Command::OpenSession(open) = open(0, Millis(10_000)) else { panic!("expected OpenSession") };
        leader.apply(Command::OpenSession(OpenSession { key: KeyHash(key), ..open }));
    }
    leader.advance(LEASE);
    let commands = leader.due();
    let sizes: Vec<_> = commands.iter().map(|command| expired(std::slice::from_ref(command)).len()).collect();
    // One command expires at most 256 sessions.
    assert_eq!(sizes, [256, 256, 88]);
    for command in &commands {
        leader.apply(command.clone());
        leader.clock.committed(leader.now, command);
    }
    assert_eq!((leader.table.session_count(), leader.clock.timers.next()), (0, None));
}

#[test]
fn due_commands_are_returned_in_limited_batches() {
    let mut leader = Leader::ready();
    let session = leader.open();
    for number in 0..1_500 {
        let acquisition = AcquisitionId { session, number: RequestNumber(number) };
        leader.clock.start_wait(acquisition, leader.now, Millis(1));
    }
    leader.advance(MILLISECOND);
    // Call `due` three times. Each call returns at most 1,024 commands, and none is returned twice.
    assert_eq!([1_024, 476, 0].map(|_| leader.due().len()), [1_024, 476, 0]);
}

#[test]
fn the_waiter_is_granted_after_the_lock_delay() {
    let mut leader = Leader::ready();
    let holder = leader.open();
    assert!(matches!(leader.acquire(holder, 1, Wait::Unlimited, 15_000), Reply::Granted(_)));
    leader.advance(Duration::from_secs(5));
    let waiter = leader.open_with(Duration::from_secs(60));
    assert!(matches!(leader.acquire(waiter, 1, Wait::Unlimited, 0), Reply::Queued { .. }));
    leader.advance(LEASE - Duration::from_secs(5));
    assert_eq!(leader.apply_due(), 1);
    // The lock-delay of 15 s plus the maximum clock drift.
    let delay = Duration::from_millis(15_150);
    assert_eq!(leader.clock.delay_left(&lock(), Slot(0), leader.now), Some(delay));
    leader.advance(delay - MILLISECOND);
    assert_eq!(leader.due(), []);
    leader.advance(MILLISECOND);
    assert_eq!(leader.apply_due(), 1);
    assert_eq!(leader.clock.delay_left(&lock(), Slot(0), leader.now), None);
    let id = AcquisitionId { session: waiter, number: RequestNumber(1) };
    assert!(leader.table.grant(id).is_some());
}

#[test]
fn a_wait_ends_at_its_timeout_unless_granted() {
    let mut leader = Leader::ready();
    let holder = leader.open();
    leader.acquire(holder, 1, Wait::Unlimited, 0);
    leader.acquire(holder, 2, Wait::Timeout(Millis(1_000)), 0);
    leader.acquire(holder, 3, Wait::Timeout(Millis(2_000)), 0);
    leader.advance(Duration::from_millis(999));
    assert_eq!(leader.due(), []);
    leader.advance(MILLISECOND);
    assert_eq!(leader.apply_due(), 1);
    assert_eq!(leader.table.counts().waiting, 1);
    // Request 2 has timed out. Canceling request 1 releases the lock to request 3, whose timeout then no longer counts.
    leader.apply(cancel(holder, 1));
    leader.advance(Duration::from_secs(2));
    assert_eq!(leader.due(), []);
}

// Case B19 in tests/CASES.md, which lists failures of other lock services.
#[test]
fn b19_a_wait_timeout_continues_while_others_are_granted() {
    let mut leader = Leader::ready();
    let session = leader.open();
    for number in 1..=3 {
        leader.acquire(session, number, Wait::Unlimited, 0);
    }
    leader.acquire(session, 4, Wait::Timeout(Millis(2_000)), 0);
    for holder in 1..=2 {
        leader.advance(Duration::from_millis(900));
        leader.apply(cancel(session, holder));
        assert_eq!(leader.due(), []);
    }
    leader.advance(Duration::from_millis(199));
    assert_eq!(leader.due(), []);
    leader.advance(MILLISECOND);
    assert_eq!(leader.apply_due(), 1);
    assert_eq!((leader.table.counts().held, leader.table.counts().waiting), (1, 0));
}

#[test]
fn a_new_leader_continues_delays_and_restarts_leases() {
    let mut leader = Leader::ready();
    let holder = leader.open();
    leader.acquire(holder, 1, Wait::Unlimited, 15_000);
    leader.advance(LEASE);
    leader.apply_due();
    let waiter = leader.open();
    leader.acquire(waiter, 1, Wait::Timeout(Millis(8_000)), 0);
    leader.advance(Duration::from_secs(7));
    leader.clock.follow();
    assert_eq!((leader.due(), leader.clock.timers.next()), (Vec::new(), None));
    leader.lead(2);
    assert_eq!(leader.clock.deadline(waiter), Some(leader.now + LEASE));
    // 7 s of the lock-delay and of the waiter's 8 s have already passed.
    assert_eq!(leader.clock.delay_left(&lock(), Slot(0), leader.now), Some(Duration::from_millis(8_150)));
    assert_eq!(leader.clock.timers.next(), Some(leader.now + Duration::from_secs(1)));
}

#[test]
fn a_restarted_leader_starts_delays_again() {
    let mut leader = Leader::ready();
    let holder = leader.open();
    leader.acquire(holder, 1, Wait::Unlimited, 15_000);
    leader.advance(LEASE);
    leader.apply_due();
    leader.advance(Duration::from_secs(7));
    // A restarted node only knows when it read its snapshot, not when the lock-delay began. So of the 15.15 s (with drift), only
    // the 1 s since the restart counts as passed.
    leader.clock = LeaseClock::default();
    leader.clock.installed(leader.now, leader.table.header().applied);
    leader.advance(Duration::from_secs(1));
    leader.lead(2);
    assert_eq!(leader.clock.delay_left(&lock(), Slot(0), leader.now), Some(Duration::from_millis(14_150)));
}

#[test]
fn a_wait_ignores_the_wall_clock_of_a_restarted_leader() {
    let mut leader = Leader::ready();
    let holder = leader.open();
    leader.acquire(holder, 1, Wait::Unlimited, 0);
    leader.acquire(holder, 2, Wait::Timeout(Millis(8_000)), 0);
    leader.clock = LeaseClock::default();
    leader.clock.installed(leader.now, leader.table.header().applied);
    leader.advance(Duration::from_secs(1));
    // The machine has booted with a clock that is an hour ahead.
    leader.wall.0 += 3_600_000_000;
    leader.lead(2);
    assert_eq!(leader.clock.timers.next(), Some(leader.now + Duration::from_secs(7)));
}

#[test]
fn a_deposed_leader_expires_nobody() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE);
    let late = leader.due();
    assert_eq!(expired(&late), [session]);
    leader.lead(2);
    leader.apply(late[0].clone());
    leader.clock.committed(leader.now, &late[0]);
    assert!(leader.table.session(session).is_some());
    assert!(leader.can_renew(session));
    assert_eq!(leader.clock.deadline(session), Some(leader.now + LEASE));
}

/// An *activity* is a pending request or keepalive, which delays the expiry of its session. Here, `old` begins before this node
/// is re-elected, and `new` afterwards. When `old` ends, `new` must still delay the expiry.
#[test]
fn activity_of_an_earlier_epoch_has_no_effect() {
    let mut leader = Leader::ready();
    let session = leader.open();
    let old = leader.clock.begin_activity(session, leader.now).expect("the session is not expiring");
    leader.lead(2);
    leader.advance(LEASE - MILLISECOND);
    let new = leader.clock.begin_activity(session, leader.now).expect("the session is not expiring");
    leader.advance(MILLISECOND);
    leader.clock.end_activity(old);
    assert_eq!(leader.due(), []);
    leader.clock.end_activity(new);
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn a_pause_of_the_leader_extends_leases() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(Duration::from_secs(8));
    let gap = Duration::from_secs(5);
    leader.advance(gap);
    let extended = leader.clock.paused(leader.now, gap);
    assert_eq!(extended, gap);
    assert_eq!(leader.due(), []);
    leader.advance(LEASE - Duration::from_secs(8));
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn a_pause_extends_a_lease_to_at_most_one_ttl() {
    let mut leader = Leader::ready();
    let session = leader.open();
    let gap = Duration::from_secs(600);
    leader.advance(gap);
    leader.clock.paused(leader.now, gap);
    // A pause adds at most one TTL. The lease ended during this longer pause, so the session still expires.
    assert_eq!(expired(&leader.due()), [session]);

    // A lease that has just begun isn't extended, because it already ends a full TTL from now.
    let fresh = leader.open();
    leader.clock.paused(leader.now, gap);
    assert_eq!(leader.clock.deadline(fresh), Some(leader.now + LEASE));
}

#[test]
fn pauses_between_two_renewals_add_at_most_one_ttl() {
    let mut leader = Leader::ready();
    let session = leader.open();
    let opened = leader.now;
    let gap = Duration::from_secs(3);
    let mut extended = Duration::ZERO;
    for _ in 0..8 {
        leader.advance(gap);
        extended += leader.clock.paused(leader.now, gap);
    }
    assert_eq!(extended, LEASE);
    assert_eq!(leader.clock.deadline(session), Some(opened + LEASE + LEASE));
    // After a renewal, pauses can extend the lease again.
    assert!(leader.renew(session, leader.now));
    leader.advance(gap);
    assert_eq!(leader.clock.paused(leader.now, gap), gap);
}

#[test]
fn a_pause_does_not_extend_an_expiring_session() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [session]);
    assert_eq!(leader.clock.paused(leader.now, TTL), Duration::ZERO);
    assert!(!leader.can_renew(session));
}
