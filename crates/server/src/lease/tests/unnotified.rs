//! Tests of grants that the leader could not send to the client. If the session expires, such a lock needs no lock-delay.

use palisade_core::command::{Command, Wait};
use palisade_core::ids::{AcquisitionId, RequestNumber, SessionId};

use super::super::Untold;
use super::{LEASE, Leader, MILLISECOND, cancel, expired};

/// Returns the session of a waiter that was granted the lock after its client had died. So the grant was sent to nobody.
fn dead_holder(leader: &mut Leader) -> SessionId {
    let (holder, waiter) = (leader.open(), leader.open());
    leader.acquire(holder, 1, Wait::Unlimited, 0);
    leader.acquire(waiter, 1, Wait::Unlimited, 15_000);
    leader.advance(MILLISECOND);
    // Renew the holder's session, and release its lock, which grants it to the waiter.
    leader.command(holder, 2);
    leader.apply(cancel(holder, 1));
    leader.clock.grant_unsent(AcquisitionId { session: waiter, number: RequestNumber(1) });
    waiter
}

/// Lets the leases pass, and returns the number of lock-delays that follow.
fn delays_after_expiry(leader: &mut Leader) -> u64 {
    leader.advance(LEASE);
    leader.apply_due();
    assert_eq!(leader.table.session_count(), 0);
    leader.table.counts().delayed
}

#[test]
fn a_holder_that_was_never_notified_leaves_no_delay() {
    let mut leader = Leader::ready();
    dead_holder(&mut leader);
    assert_eq!(delays_after_expiry(&mut leader), 0);
}

#[test]
fn any_contact_with_the_client_keeps_the_delay() {
    let contacts: [fn(&mut Leader, SessionId); 4] = [
        |leader, waiter| assert_eq!(leader.clock.notify(waiter, &leader.table), Ok(())),
        |leader, waiter| assert!(leader.renew(waiter, leader.now)),
        |leader, waiter| _ = leader.apply(cancel(waiter, 9)),
        // A new leader doesn't know whether its predecessor notified the client.
        |leader, _| leader.lead(2),
    ];
    for (number, contact) in contacts.iter().enumerate() {
        let mut leader = Leader::ready();
        let waiter = dead_holder(&mut leader);
        contact(&mut leader, waiter);
        assert_eq!(delays_after_expiry(&mut leader), 1, "contact {number}");
    }
}

/// After the leader has proposed an expiry without a lock-delay, it must no longer tell the client about the grant.
#[test]
fn a_client_learns_nothing_while_its_session_expires() {
    let mut leader = Leader::ready();
    let waiter = dead_holder(&mut leader);
    leader.advance(LEASE);
    let due = leader.due();
    let expires_waiter = |command: &Command| matches!(command, Command::ExpireUnnotified(expire) if expire.expiry.session == waiter);
    assert!(due.iter().any(expires_waiter), "{due:?}");
    assert!(!expired(&due).contains(&waiter));
    assert_eq!(leader.clock.notify(waiter, &leader.table), Err(Untold::Expiring));
    // The command is repeated if it fails.
    for command in &due {
        leader.clock.failed(leader.now, command);
    }
    assert_eq!(delays_after_expiry(&mut leader), 0);
}
