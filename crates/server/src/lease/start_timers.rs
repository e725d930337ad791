//! Starts timers: all of them when this node begins to lead, and single ones for new sessions, delays and waits.

use std::time::Duration;

use palisade_core::command::Wait;
use palisade_core::ids::{AcquisitionId, LockName, LogIndex, Millis, SessionId, Slot};
use palisade_core::lease::CLOCK_DRIFT;
use palisade_core::limits::LONG_LEASE;
use palisade_core::lock::SlotState;
use palisade_core::session::AcquisitionState;
use palisade_core::table::LockTable;
use palisade_host::Moment;

use super::LeaseClock;
use super::leader_minutes::MINUTE;
use super::timers::{Deadline, Lease, PendingCount};

impl LeaseClock {
    /// Starts all timers when this node begins to lead. A timer may end late, but never early. So each one is shortened only by
    /// time that has certainly passed (`docs/internals/spec.md`, section 3):
    ///
    /// - Lock-delays, waits with a timeout and maximum hold times (`hold_max`) count from the time at which this node applied the
    ///   entry that started them. After a restart, that is the time of the restart, because only a wall clock could say more.
    /// - Short leases (up to 60 s) start again in full, because earlier leaders may have renewed them without a log entry.
    /// - Long leases lose one minute for each `Tick` in the log since the session's last entry (see `leader_minutes`). The first
    ///   of these ticks doesn't count, because most of its minute may have passed before that entry.
    pub(super) fn start_all(&mut self, now: Moment, table: &LockTable) {
        for (id, session) in table.sessions() {
            let left = match session.ttl {
                ttl if ttl > LONG_LEASE => {
                    let minutes = table.ticks_since(id).saturating_sub(1);
                    Millis(ttl.0.saturating_sub(minutes.saturating_mul(MINUTE.0)))
                }
                ttl => ttl,
            };
            self.start_session(id, now, session.ttl, left, session.last_command);
            // The lock table stores simple acquisitions in a compact form. These have no timeout or deadline, so skip them.
            let full = session.acquisitions.iter_full().filter_map(|(number, full)| Some((number, full?)));
            for (number, acquisition) in full {
                let id = AcquisitionId { session: id, number };
                match (&acquisition.state, acquisition.wait) {
                    (AcquisitionState::Waiting, Wait::Timeout(timeout)) => {
                        self.start_wait(id, self.applied_times.applied_by(acquisition.arrived, now), timeout);
                    }
                    (AcquisitionState::Holding { .. }, _) => self.start_holder(now, id, table),
                    (AcquisitionState::Waiting, _) => {}
                }
            }
        }
        // There may be a million locks, most of them without a lock-delay. Stop after the last delay.
        let slots = table.locks().flat_map(|(name, lock)| lock.slots.iter().map(move |slot| (name, slot)));
        let delayed = slots.filter_map(|(name, (slot, state))| match state {
            SlotState::Delayed(delay) => Some((name, *slot, delay)),
            SlotState::Held(_) => None,
        });
        let count = usize::try_from(table.counts().delayed).unwrap_or(usize::MAX);
        for (name, slot, delay) in delayed.take(count) {
            let started = self.applied_times.applied_by(delay.began, now);
            self.start_delay(name, slot, started, delay.began, delay.delay);
        }
    }

    /// Starts the lease of a session. It ends after `left`, and each renewal gives it the full `ttl`.
    pub(super) fn start_session(
        &mut self,
        id: SessionId,
        now: Moment,
        ttl: Millis,
        left: Millis,
        last_command: LogIndex,
    ) {
        let mut deadline = Deadline::new(now, Self::with_drift(ttl));
        deadline.at = now + Self::with_drift(left);
        let check_at = deadline.at;
        let pending = PendingCount::default();
        let lease = Lease {
            deadline,
            last_command,
            last_renewal: None,
            pending,
            expiring: None,
            unnotified: Vec::new(),
            check_at,
        };
        self.timers.insert_session(id, lease);
    }

    /// Starts a lock-delay. `began` is the log entry that began it, and `started` the time from which this node counts.
    pub(super) fn start_delay(
        &mut self,
        lock: &LockName,
        slot: Slot,
        started: Moment,
        began: LogIndex,
        delay: Millis,
    ) {
        self.timers.insert_delay(lock, slot, began, started + Self::with_drift(delay));
    }

    /// Starts the timeout of a wait. The clock drift isn't added, because no guarantee depends on this time.
    pub(super) fn start_wait(&mut self, acquisition: AcquisitionId, started: Moment, timeout: Millis) {
        self.timers.insert_wait(acquisition, started + Duration::from_millis(timeout.0));
    }

    /// Adds the maximum drift between two clocks to a time. When the result has passed on this node, the time itself has also
    /// passed on a machine with a slower clock.
    pub(super) fn with_drift(time: Millis) -> Duration {
        let time = Duration::from_millis(time.0);
        time + time.mul_f64(CLOCK_DRIFT)
    }
}
