//! Tests of the renewal and the expiry of one session.

use std::time::Duration;

use palisade_core::command::{Command, ExpireSessions, Expiry};
use palisade_core::ids::Millis;
use palisade_core::lease::renew_after;

use super::{LEASE, Leader, MILLISECOND, TTL, cancel, expired, open};

#[test]
fn a_session_expires_one_ttl_after_its_last_keepalive() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(Duration::from_secs(4));
    let received = leader.now;
    leader.advance(Duration::from_secs(1));
    assert!(leader.renew(session, received));
    assert_eq!(leader.clock.deadline(session), Some(received + LEASE));
    leader.now = received + LEASE - MILLISECOND;
    assert_eq!(leader.due(), []);
    leader.advance(MILLISECOND);
    let commands = leader.due();
    assert_eq!(expired(&commands), [session]);
    leader.apply(commands[0].clone());
    leader.clock.committed(leader.now, &commands[0]);
    assert!(leader.table.session(session).is_none());
    assert_eq!(leader.clock.timers.next(), None);
}

#[test]
fn a_session_that_renews_never_expires() {
    let mut leader = Leader::ready();
    let session = leader.open();
    for _ in 0..100 {
        leader.advance(Duration::from_secs(3));
        assert!(leader.renew(session, leader.now));
        assert_eq!(leader.due(), []);
    }
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn an_older_keepalive_never_shortens_a_lease() {
    let mut leader = Leader::ready();
    let session = leader.open();
    let early = leader.now;
    leader.advance(Duration::from_secs(5));
    assert!(leader.renew(session, leader.now));
    let deadline = leader.clock.deadline(session);
    assert!(leader.renew(session, early));
    assert_eq!(leader.clock.deadline(session), deadline);
}

#[test]
fn a_session_without_any_keepalive_expires_after_a_minute() {
    let mut leader = Leader::ready();
    // Until its first renewal, a lease lasts at most a minute, even with a TTL of an hour.
    let silent = leader.open_with(Duration::from_secs(3_600));
    let renewed = leader.open_with(Duration::from_secs(3_600));
    assert!(leader.renew(renewed, leader.now));
    // A minute plus the maximum clock drift.
    leader.advance(Duration::from_millis(60_600));
    assert_eq!(expired(&leader.due()), [silent]);
    leader.advance(Duration::from_secs(3_600));
    assert!(expired(&leader.due()).contains(&renewed));
}

// Case B64 in tests/CASES.md, which lists failures of other lock services.
#[test]
fn b64_a_short_lease_expires_before_an_older_long_one() {
    let mut leader = Leader::ready();
    let long = leader.open_with(Duration::from_secs(50));
    assert!(leader.renew(long, leader.now));
    leader.advance(Duration::from_secs(1));
    let short = leader.open();
    assert_eq!(leader.clock.timers.next(), Some(leader.now + LEASE));
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [short]);
}

#[test]
fn a_repeated_open_renews_the_lease() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(Duration::from_secs(9));
    // This is the key of the session that was just opened.
    let key = leader.keys;
    leader.apply(open(key, Millis(10_000)));
    assert_eq!(leader.clock.deadline(session), Some(leader.now + LEASE));
}

#[test]
fn keepalive_that_outlasts_the_expiry_is_not_confirmed() {
    let mut leader = Leader::ready();
    let session = leader.open();
    let [fast, slow] = [(); 2].map(|()| leader.clock.begin_keepalive(session, leader.now).unwrap().0);
    assert!(leader.clock.confirm_keepalive(fast));
    leader.advance(2 * LEASE);
    assert_eq!(expired(&leader.due()), [session]);
    assert!(!leader.clock.confirm_keepalive(slow));
}

#[test]
fn an_expiring_session_is_refused() {
    let mut leader = Leader::ready();
    let session = leader.open();
    assert!(leader.can_renew(session));
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [session]);
    assert!(!leader.can_renew(session));
    assert!(!leader.renew(session, leader.now));
    assert!(leader.clock.begin_activity(session, leader.now).is_none());
    // This also applies to a keepalive that was received before the expiry was proposed.
    assert!(!leader.renew(session, leader.now - TTL));
}

#[test]
fn pending_commands_delay_the_expiry() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE - MILLISECOND);
    let received = leader.now;
    let first = leader.clock.begin_activity(session, received).expect("the session is not expiring");
    let second = leader.clock.begin_activity(session, received).expect("the session is not expiring");
    leader.advance(Duration::from_secs(3));
    assert_eq!(leader.due(), []);
    leader.clock.end_activity(first);
    assert_eq!(leader.due(), []);
    leader.clock.end_activity(second);
    assert!(leader.clock.timers.next().is_some_and(|due| due <= leader.now));
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn a_slow_command_renews_as_soon_as_it_is_applied() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE - MILLISECOND);
    let received = leader.now;
    let activity = leader.clock.begin_activity(session, received).expect("the session is not expiring");
    leader.advance(Duration::from_secs(10));
    leader.apply(cancel(session, 1));
    // The request no longer delays the expiry, and another thread could ask the clock before the request is ended.
    assert_eq!(leader.due(), []);
    leader.clock.end_request(activity, Some(leader.table.header().applied));
    assert_eq!(leader.clock.deadline(session), Some(leader.now + LEASE));
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn a_command_without_result_delays_the_expiry_for_10_s() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE - MILLISECOND);
    let _lost = leader.clock.begin_activity(session, leader.now);
    leader.advance(Duration::from_secs(10) - MILLISECOND);
    assert_eq!(leader.due(), []);
    leader.advance(MILLISECOND);
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn a_command_before_the_expiry_cancels_it() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE - MILLISECOND);
    let _lost = leader.clock.begin_activity(session, leader.now);
    leader.advance(Duration::from_secs(10));
    let commands = leader.due();
    assert_eq!(expired(&commands), [session]);
    // The command took longer than `PENDING_MAX`, but was committed before the expiry.
    leader.apply(cancel(session, 1));
    leader.apply(commands[0].clone());
    leader.clock.committed(leader.now, &commands[0]);
    assert!(leader.table.session(session).is_some());
    assert!(leader.can_renew(session));
    assert_eq!(leader.due(), []);
    // An expiry takes effect only if it names the session's last command. The first expiry didn't, but the next one does.
    leader.advance(LEASE);
    assert_eq!(leader.apply_due(), 1);
    assert!(leader.table.session(session).is_none());
}

#[test]
fn an_expiry_names_the_last_command_that_was_applied() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.command(session, 1);
    let last_command = leader.table.header().applied;
    leader.advance(LEASE);
    let epoch = leader.table.header().lease.expect("a leader").epoch;
    let expiry =
        Expiry { session, last_command, silence: Some(Millis(LEASE.as_millis().try_into().unwrap())) };
    let expected = Command::ExpireSessions(ExpireSessions { epoch, sessions: vec![expiry] });
    assert_eq!(leader.due(), [expected]);
}

#[test]
fn an_expiry_is_proposed_again_after_failure_or_timeout() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE);
    let first = leader.due();
    assert_eq!(expired(&first), [session]);
    assert_eq!(leader.due(), []);
    // A failed command is due again after 50 ms, and one without a result after 5 s.
    leader.clock.failed(leader.now, &first[0]);
    assert!(!leader.can_renew(session));
    assert_eq!(leader.due(), []);
    leader.advance(Duration::from_millis(50));
    assert_eq!(expired(&leader.due()), [session]);
    leader.advance(Duration::from_secs(5));
    assert_eq!(expired(&leader.due()), [session]);
}

#[test]
fn an_expiry_has_the_time_since_the_last_renewal() {
    let mut leader = Leader::ready();
    let [renewed, silent] = [leader.open(), leader.open()];
    // A new leader knows only the renewals that it has received itself.
    leader.lead(9);
    for _ in 0..2 {
        leader.advance(Duration::from_secs(1));
        assert!(leader.renew(renewed, leader.now));
    }
    leader.advance(Duration::from_secs(30));
    let [Command::ExpireSessions(expire)] = &leader.due()[..] else { panic!("one command") };
    let silence = |session| expire.sessions.iter().find(|expiry| expiry.session == session).unwrap().silence;
    assert_eq!([renewed, silent].map(silence), [Some(Millis(30_000)), None]);
}

#[test]
fn a_request_that_ends_late_does_not_repeat_the_expiry() {
    let mut leader = Leader::ready();
    let session = leader.open();
    let slow = leader.clock.begin_activity(session, leader.now).expect("the session is not expiring");
    leader.advance(LEASE);
    assert_eq!(expired(&leader.due()), [session]);
    leader.clock.end_request(slow, None);
    assert_eq!(leader.due(), []);
}

#[test]
fn a_postponed_timer_stays_while_a_request_is_pending() {
    let mut leader = Leader::ready();
    let session = leader.open();
    leader.advance(LEASE);
    let [first, _second] = [(); 2].map(|()| leader.clock.begin_activity(session, leader.now).unwrap());
    assert_eq!(leader.due(), []);
    leader.clock.end_activity(first);
    assert_eq!(leader.clock.timers.next(), Some(leader.now + Duration::from_secs(10)));
}

#[test]
fn only_a_late_keepalive_of_a_short_lease_has_a_lateness() {
    let mut leader = Leader::ready();
    let (short, long) = (leader.open(), leader.open_with(Duration::from_secs(3_600)));
    let scheduled = leader.now + renew_after(LEASE);
    assert_eq!(leader.clock.lateness(short, scheduled - MILLISECOND), None);
    assert_eq!(leader.clock.lateness(short, scheduled + LEASE / 4), Some(0.25));
    assert_eq!(leader.clock.lateness(long, scheduled + LEASE / 4), None);
}
