//! Writes a `Tick` entry to the log every minute, so that the next leader knows how much of a long lease has passed.
//!
//! A lease is *long* if its TTL is above 60 s. A new leader starts short leases again in full. With a TTL of 24 h, that would
//! keep the locks of a dead holder for another day. So the keepalives of long leases go through the log, and a new leader counts
//! the ticks since a session's last entry (see `start_timers`).

use palisade_core::command::{Command, Tick};
use palisade_core::ids::{LogIndex, Millis, SessionId};
use palisade_core::limits::LONG_LEASE;
use palisade_core::table::LockTable;
use palisade_host::Moment;

use super::LeaseClock;

/// Time between two ticks. The maximum clock drift is added to it, so that a minute has passed even by the slowest clock.
pub(super) const MINUTE: Millis = Millis(60_000);

/// The schedule of the current leader's ticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Minutes {
    /// The log index of the current leader's last tick. `None` before its first one.
    last: Option<LogIndex>,
    /// The time when the next tick is due.
    next: Moment,
}

impl LeaseClock {
    /// Schedules this leader's first tick for a minute from now, unless a tick is scheduled already.
    pub(super) fn start_minutes(&mut self, now: Moment, table: &LockTable) {
        if self.minutes.is_none() {
            self.minutes = Some(Minutes { last: table.ticks().last, next: now + Self::with_drift(MINUTE) });
        }
    }

    /// Returns the tick if it is due. It names the previous one, so that a repeated tick doesn't count twice.
    pub(super) fn due_tick(&mut self, now: Moment, epoch: LogIndex) -> Option<Command> {
        let next = now + Self::with_drift(MINUTE);
        let minutes = self.minutes.as_mut().filter(|minutes| minutes.next <= now)?;
        minutes.next = next;
        Some(Command::Tick(Tick { epoch, previous: minutes.last }))
    }

    /// Makes a tick that wasn't committed due again at `at`.
    pub(super) fn retry_tick(&mut self, at: Moment) {
        if let Some(minutes) = &mut self.minutes {
            minutes.next = at;
        }
    }

    /// Starts the next minute after a tick was applied.
    pub(super) fn tick_applied(&mut self, now: Moment, index: LogIndex) {
        self.minutes = Some(Minutes { last: Some(index), next: now + Self::with_drift(MINUTE) });
    }

    /// Returns whether the session's keepalives go through the log, because its lease is longer than a minute.
    pub(crate) fn is_kept_in_log(&self, session: SessionId) -> bool {
        let longer = |lease: &super::timers::Lease| lease.deadline.length > Self::with_drift(LONG_LEASE);
        self.minutes.is_some() && self.timers.sessions.get(&session).is_some_and(longer)
    }
}
