//! Tests of what happens when a proposed expiry, end of a lock-delay or end of a wait fails.

use std::mem::discriminant;
use std::time::Duration;

use palisade_core::command::{Command, Wait};
use palisade_core::ids::{AcquisitionId, Millis, RequestNumber};

use super::super::clock::RETRY_FAILED;
use super::{LEASE, Leader, MILLISECOND};

/// Each of these starts one timer, which runs out within `LEASE`.
const TIMERS: [fn(&mut Leader); 4] = [start_lease, start_unnotified_lease, start_lock_delay, start_wait];

fn start_lease(leader: &mut Leader) {
    leader.open();
}

fn start_unnotified_lease(leader: &mut Leader) {
    let session = leader.open();
    leader.acquire(session, 1, Wait::Unlimited, 5_000);
    leader.clock.grant_unsent(AcquisitionId { session, number: RequestNumber(1) });
}

fn start_lock_delay(leader: &mut Leader) {
    let session = leader.open();
    leader.acquire(session, 1, Wait::Unlimited, 5_000);
    leader.advance(LEASE);
    leader.apply_due();
}

fn start_wait(leader: &mut Leader) {
    let session = leader.open_with(Duration::from_secs(60));
    leader.acquire(session, 1, Wait::Unlimited, 0);
    leader.acquire(session, 2, Wait::Timeout(Millis(5_000)), 0);
}

/// Lets the timer run out, and returns its command.
fn proposal(leader: &mut Leader) -> Command {
    leader.advance(LEASE);
    let [command] = leader.due().try_into().expect("one command is due");
    command
}

#[test]
fn a_failed_command_is_due_again_after_50_ms() {
    for start in TIMERS {
        let mut leader = Leader::ready();
        start(&mut leader);
        let command = proposal(&mut leader);
        leader.clock.failed(leader.now, &command);
        leader.advance(RETRY_FAILED - MILLISECOND);
        assert_eq!(leader.due(), []);
        leader.advance(MILLISECOND);
        assert_eq!(
            leader.due().iter().map(discriminant).collect::<Vec<_>>(),
            [discriminant(&command)],
            "{command:?}"
        );
    }
}

#[test]
fn a_failure_in_an_earlier_epoch_moves_no_timer() {
    for start in TIMERS {
        let mut leader = Leader::ready();
        start(&mut leader);
        let old = proposal(&mut leader);
        leader.lead(2);
        proposal(&mut leader);
        leader.clock.failed(leader.now, &old);
        leader.advance(RETRY_FAILED);
        assert_eq!(leader.due(), [], "{old:?}");
    }
}
