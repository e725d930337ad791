//! Tests of leases that are longer than a minute. Their keepalives are in the log, and new leaders continue them.
//!
//! The leader writes a *tick* to the log once a minute. A new leader counts the ticks since a session's last keepalive, and
//! subtracts these minutes from the lease. The first tick doesn't count, because it may have come right after the keepalive.

use std::time::Duration;

use palisade_core::command::{Command, RecordKeepalives, Tick};
use palisade_core::ids::SessionId;

use super::{LEASE, Leader, MILLISECOND, expired};

const HOUR: Duration = Duration::from_secs(3_600);
const MINUTE: Duration = Duration::from_secs(60);
/// The time between two ticks: a minute plus the maximum clock drift.
const TICK: Duration = Duration::from_millis(60_600);

fn with_drift(time: Duration) -> Duration {
    time + time / 100
}

impl Leader {
    /// Receives a keepalive of a long lease, and commits it to the log.
    fn log_keepalive(&mut self, session: SessionId) {
        let (activity, _) =
            self.clock.begin_keepalive(session, self.now).expect("the session is not expiring");
        self.apply(Command::RecordKeepalives(RecordKeepalives { sessions: vec![session] }));
        assert!(self.clock.confirm_keepalive(activity));
    }

    /// Lets this number of minutes pass, with a tick for each.
    fn advance_minutes(&mut self, count: u64) {
        for _ in 0..count {
            self.advance(TICK);
            let before = self.table.ticks().count;
            self.due();
            assert_eq!(self.table.ticks().count, before + 1);
        }
    }

    fn lease_left(&self, session: SessionId) -> Duration {
        self.clock.deadline(session).expect("a live session").since(self.now)
    }
}

#[test]
fn a_tick_is_logged_each_minute_and_counts_once() {
    let mut leader = Leader::ready();
    let epoch = leader.table.header().applied;
    leader.advance(TICK - MILLISECOND);
    assert_eq!(leader.clock.due(leader.now, &leader.table), []);
    leader.advance(MILLISECOND);
    let first = Command::Tick(Tick { epoch, previous: None });
    assert_eq!(leader.clock.due(leader.now, &leader.table), std::slice::from_ref(&first));
    assert_eq!(leader.clock.due(leader.now, &leader.table), [], "the tick is pending");
    leader.clock.failed(leader.now, &first);
    leader.advance(Duration::from_millis(50));
    assert_eq!(leader.clock.due(leader.now, &leader.table), std::slice::from_ref(&first));
    leader.apply(first.clone());
    let previous = Some(leader.table.header().applied);
    leader.clock.committed(leader.now, &first);
    leader.apply(first);
    assert_eq!(leader.table.ticks().count, 1, "a repeated tick counts once");
    leader.advance(TICK - MILLISECOND);
    assert_eq!(leader.clock.due(leader.now, &leader.table), []);
    leader.advance(MILLISECOND);
    assert_eq!(leader.clock.due(leader.now, &leader.table), [Command::Tick(Tick { epoch, previous })]);
}

#[test]
fn a_new_leader_starts_a_new_minute() {
    let mut leader = Leader::ready();
    leader.advance_minutes(2);
    leader.advance(TICK - MILLISECOND);
    leader.lead(2);
    let epoch = leader.table.header().lease.expect("a leader").epoch;
    leader.advance(TICK - MILLISECOND);
    assert_eq!(leader.clock.due(leader.now, &leader.table), []);
    leader.advance(MILLISECOND);
    assert_eq!(leader.clock.due(leader.now, &leader.table), [Command::Tick(Tick { epoch, previous: None })]);
    leader.clock.follow();
    leader.advance(HOUR);
    assert_eq!(leader.clock.due(leader.now, &leader.table), []);
}

#[test]
fn only_leases_above_a_minute_are_kept_in_the_log() {
    let mut leader = Leader::ready();
    let (short, long) = (leader.open_with(MINUTE), leader.open_with(MINUTE + MILLISECOND));
    assert_eq!((leader.clock.is_kept_in_log(short), leader.clock.is_kept_in_log(long)), (false, true));
    assert!(!leader.clock.is_kept_in_log(SessionId(99)));
    leader.clock.follow();
    assert!(!leader.clock.is_kept_in_log(long));
}

#[test]
fn a_logged_keepalive_renews_and_cancels_an_expiry() {
    let mut leader = Leader::ready();
    let session = leader.open_with(HOUR);
    leader.log_keepalive(session);
    assert_eq!(leader.lease_left(session), with_drift(HOUR));
    leader.advance(with_drift(HOUR));
    let due = leader.due();
    assert_eq!(expired(&due), [session]);
    // This keepalive was committed before the expiry.
    leader.apply(Command::RecordKeepalives(RecordKeepalives { sessions: vec![session] }));
    leader.apply(due[0].clone());
    leader.clock.committed(leader.now, &due[0]);
    assert!(leader.table.session(session).is_some());
    assert!(leader.can_renew(session));
    assert_eq!(leader.lease_left(session), with_drift(HOUR));
}

#[test]
fn a_new_leader_subtracts_all_minutes_but_the_first() {
    let mut leader = Leader::ready();
    let session = leader.open_with(HOUR);
    for (minutes, left) in [(0, HOUR), (1, HOUR), (2, HOUR - MINUTE), (10, HOUR - 9 * MINUTE)] {
        leader.log_keepalive(session);
        leader.advance_minutes(minutes);
        leader.lead(minutes + 2);
        assert_eq!(leader.lease_left(session), with_drift(left), "{minutes}");
    }
}

#[test]
fn leader_changes_do_not_restart_a_long_lease() {
    let mut leader = Leader::ready();
    let session = leader.open_with(5 * MINUTE);
    leader.log_keepalive(session);
    let mut waited = Duration::ZERO;
    for term in 2..5 {
        leader.advance_minutes(1);
        leader.lead(term);
        waited += TICK;
    }
    assert_eq!(
        leader.lease_left(session),
        with_drift(3 * MINUTE),
        "the first of the three minutes doesn't count"
    );
    leader.advance(with_drift(3 * MINUTE));
    waited += with_drift(3 * MINUTE);
    assert_eq!(expired(&leader.due()), [session]);
    assert!(waited <= with_drift(5 * MINUTE) + 3 * TICK, "each leader adds at most one minute");
    assert!(waited >= with_drift(5 * MINUTE), "the session has its whole TTL");
}

#[test]
fn a_new_leader_restarts_short_leases() {
    let mut leader = Leader::ready();
    let session = leader.open();
    for _ in 0..10 {
        leader.advance(Duration::from_secs(9));
        assert!(leader.renew(session, leader.now));
        leader.due();
    }
    leader.lead(2);
    assert_eq!(leader.lease_left(session), LEASE);
}

#[test]
fn a_new_leader_subtracts_no_ticks_from_a_60_s_lease() {
    let mut leader = Leader::ready();
    let session = leader.open_with(MINUTE);
    // These keepalives aren't in the log, so the session looks silent for all three ticks.
    for _ in 0..6 {
        leader.advance(TICK / 2);
        assert!(leader.renew(session, leader.now));
        assert_eq!(leader.due(), []);
    }
    assert_eq!(leader.table.ticks_since(session), 3);
    leader.lead(2);
    assert_eq!(leader.lease_left(session), with_drift(MINUTE));
}
