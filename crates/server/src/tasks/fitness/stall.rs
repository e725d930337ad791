//! Notices that the log makes no progress although heartbeats pass (docs/internals/spec.md, section 3).
//!
//! Heartbeats are small and need no disk. So they can pass while entries don't, for example with a wrong MTU or a hung disk. This
//! module looks at the entries instead. A leader that commits none is *stalled*, and a follower that doesn't get them is *behind*.

use std::time::Duration;

use palisade_core::ids::RaftIndex;
use palisade_raft::Role;

use super::hand_over::{Handovers, Unfit};
use crate::coordinator::Coordinator;
use crate::node_state::NodeState;

const TICK: Duration = Duration::from_millis(250);
/// How long a node may wait for an entry, or a leader for its disk.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// An older flush says nothing about the disk. It is less than `WAIT_MAX`, so one slow flush isn't reported.
const FLUSH_AGE_MAX: Duration = Duration::from_secs(2);

/// Measures how long a node has waited for one entry. It counts ticks, so a pause of the process isn't a wait.
#[derive(Default)]
struct Wait {
    entry: RaftIndex,
    time: Duration,
}

impl Wait {
    /// Returns how long the wait has lasted. Once `reached` includes the entry, the wait for `next` begins.
    fn tick(&mut self, reached: RaftIndex, next: RaftIndex) -> Duration {
        if reached >= self.entry || reached >= next {
            *self = Self { entry: next, time: Duration::ZERO };
        } else {
            self.time += TICK;
        }
        self.time
    }
}

/// Measures for how long each flush has been slow. A time without flushes changes nothing: only a fast flush ends a bad result.
#[derive(Default)]
struct Slowness(Duration);

impl Slowness {
    /// Returns whether the disk has been slow for too long. `is_slow` is for the latest flush, and `None` if that one is too old.
    fn tick(&mut self, is_slow: Option<bool>) -> bool {
        match is_slow {
            Some(true) => self.0 += TICK,
            Some(false) => self.0 = Duration::ZERO,
            None => {}
        }
        self.0 >= WAIT_MAX
    }
}

/// Runs forever.
pub(super) async fn run(coordinator: &Coordinator, handovers: &Handovers) {
    let NodeState { config, replica, vitals, .. } = &*coordinator.state;
    let wait_max = replica.stretch(WAIT_MAX);
    let mut commit = Wait::default();
    let mut copy = Wait::default();
    let mut term = replica.status().term;
    let mut slowness = Slowness::default();
    loop {
        tokio::time::sleep(TICK).await;
        let latest_flush = replica.latest_flush_within(FLUSH_AGE_MAX);
        // If the link alone is too slow, the disk isn't to blame.
        let election_min = config.timing.election_min;
        let flush_max = election_min - vitals.links.lock().longest_round_trip().min(election_min / 2);
        let is_too_slow = slowness.tick(latest_flush.map(|took| took >= flush_max));
        let earlier_flush = *vitals.slow_flush.lock();
        *vitals.slow_flush.lock() = latest_flush.or(earlier_flush).filter(|_| is_too_slow);

        let status = replica.status();
        if std::mem::replace(&mut term, status.term) != status.term {
            commit = Wait::default();
        }
        let leads = status.role == Role::Leader;
        let stored = replica.log_end();
        let is_behind = copy.tick(stored, if leads { stored } else { status.leader_committed }) >= wait_max;
        vitals.is_behind.set(is_behind);

        // Any commit is progress, so a busy leader isn't stalled. A leader without a majority has another problem.
        let is_pending = replica.leads_majority() && status.last_log > status.committed;
        let next = RaftIndex(status.committed.0 + u64::from(is_pending));
        let is_stalled = commit.tick(status.committed, next) >= wait_max;
        if !vitals.is_stalled.set(is_stalled) && is_stalled {
            tracing::warn!(
                "this leader has committed no entry for {wait_max:?}, although a majority responds; it refuses requests"
            );
            coordinator.fail_open_requests();
        }

        // An idle leader renews leases without its disk. The others may have the same fault, and could then elect nobody.
        let is_idle = vitals.storage.lock().is_only_probing(stored);
        let waits_for_disk = leads && !is_idle && replica.flush_pending_for() >= wait_max;
        if is_stalled || waits_for_disk {
            handovers.hand_over(&coordinator.state, Unfit::Stuck { term, waits_for_disk }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether any of 100 ticks reports a long wait. `at` returns the reached and the next entry of a tick.
    fn is_ever_too_long(at: fn(u64) -> (u64, u64)) -> bool {
        let mut wait = Wait::default();
        (0..100).map(at).any(|(reached, next)| wait.tick(RaftIndex(reached), RaftIndex(next)) >= WAIT_MAX)
    }

    #[test]
    fn the_lag_is_measured_in_time() {
        assert!(!is_ever_too_long(|_| (7, 7)), "an idle cluster");
        assert!(!is_ever_too_long(|tick| (tick * 9_000, (tick + 2) * 9_000)), "half a second behind");
        assert!(is_ever_too_long(|_| (7, 8)), "one entry never arrives");
        assert!(is_ever_too_long(|tick| (tick, tick * 10)), "entries arrive too slowly");
    }

    #[test]
    fn a_slow_disk_stays_slow_until_a_flush_is_fast() {
        let mut slowness = Slowness::default();
        let mut last_of = |ticks, is_slow| (0..ticks).fold(None, |_, _| Some(slowness.tick(is_slow)));
        assert_eq!(last_of(8, Some(true)), Some(false), "one slow flush");
        assert_eq!(last_of(4, Some(true)), Some(true));
        assert_eq!(last_of(20, None), Some(true));
        assert_eq!(last_of(1, Some(true)), Some(true));
        assert_eq!(last_of(1, Some(false)), Some(false));
        assert_eq!(last_of(1, Some(true)), Some(false));
    }
}
