//! Keeps the timers of the lease clock in a queue sorted by time. The lease clock (`clock.rs`) is the part of the leader that
//! measures leases, lock-delays, wait timeouts and the deadlines of holders.
//!
//! Each timer is in a map with its state, and in the queue with the time at which it must be checked (`check_at`). That time can
//! differ from the timer's deadline.
//!
//! For example, keepalives are frequent, so they change only the deadline in the map. The session stays in the queue at its old
//! deadline. When that time comes, the lease clock finds that the lease was renewed, and queues the session again at its new
//! deadline.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use palisade_core::command::Expiry;
use palisade_core::ids::{AcquisitionId, LockName, LogIndex, Millis, RequestNumber, SessionId, Slot};
use palisade_host::Moment;

use super::deadlines::Holder;

/// Identifies a timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Session(SessionId),
    Delay(LockName, Slot),
    Wait(AcquisitionId),
    Holder(AcquisitionId),
}

/// A deadline that moves with each renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Deadline {
    /// The time from a renewal to the deadline, including the maximum clock drift.
    pub(super) length: Duration,
    pub(super) at: Moment,
    /// The time by which pauses of the leader have moved the deadline since the last renewal.
    extended: Duration,
}

/// Counts the requests that were received, but have no result yet. While there are any, the expiry of their session or hold is
/// postponed, at most to the time `until`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PendingCount {
    count: u32,
    until: Moment,
}

/// The timer of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) deadline: Deadline,
    /// The log index of the session's last applied command. An expiry names it, and the lock table ignores the expiry if the
    /// session has a newer command by then.
    pub(super) last_command: LogIndex,
    /// When this leader received the last renewal. `None` if it has received none.
    pub(super) last_renewal: Option<Moment>,
    /// Pending requests and keepalives.
    pub(super) pending: PendingCount,
    /// `Some` while an expiry of the session is proposed, with the `last_command` that the expiry names. The session can't renew
    /// during this time.
    pub(super) expiring: Option<LogIndex>,
    /// The acquisitions whose grant could not be sent to the client. If the session expires, their locks need no lock-delay (see
    /// `unnotified.rs`). The list is cleared whenever the client could learn of its grants.
    pub(super) unnotified: Vec<RequestNumber>,
    /// The time of the session's entry in the queue.
    pub(super) check_at: Moment,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DelayTimer {
    /// The log entry that started the lock-delay.
    pub(super) began: LogIndex,
    pub(super) deadline: Moment,
    /// The time of the entry in the queue. It is later than `deadline` once the end of the delay has been proposed.
    pub(super) check_at: Moment,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Timers {
    pub(super) sessions: HashMap<SessionId, Lease>,
    pub(super) delays: HashMap<(LockName, Slot), DelayTimer>,
    /// The waits with a timeout, and the time of each in the queue.
    pub(super) waits: HashMap<AcquisitionId, Moment>,
    /// The holders that have set themselves a deadline.
    pub(super) holders: HashMap<AcquisitionId, Holder>,
    queue: BTreeSet<(Moment, Key)>,
}

impl Timers {
    #[cfg(test)]
    pub(super) fn next(&self) -> Option<Moment> {
        self.queue.first().map(|(check_at, _)| *check_at)
    }

    /// Removes the next timer from the queue if it is due. `put_back` adds it again.
    pub(super) fn take_due(&mut self, now: Moment) -> Option<Key> {
        let (check_at, _) = self.queue.first()?;
        if *check_at > now {
            return None;
        }
        self.queue.pop_first().map(|(_, key)| key)
    }

    /// Adds a timer to the queue again, after `take_due`.
    pub(super) fn put_back(&mut self, key: Key, check_at: Moment) {
        self.set_check_time(&key, check_at);
        self.queue.insert((check_at, key));
    }

    /// Moves a timer in the queue.
    pub(super) fn move_to(&mut self, key: Key, check_at: Moment) {
        let Some(earlier) = self.set_check_time(&key, check_at) else { return };
        let mut entry = (earlier, key);
        self.queue.remove(&entry);
        entry.0 = check_at;
        self.queue.insert(entry);
    }

    pub(super) fn insert_session(&mut self, id: SessionId, lease: Lease) {
        self.forget_session(id);
        self.queue.insert((lease.check_at, Key::Session(id)));
        self.sessions.insert(id, lease);
    }

    pub(super) fn insert_delay(&mut self, lock: &LockName, slot: Slot, began: LogIndex, deadline: Moment) {
        self.forget_delay(lock, slot);
        self.queue.insert((deadline, Key::Delay(lock.clone(), slot)));
        self.delays.insert((lock.clone(), slot), DelayTimer { began, deadline, check_at: deadline });
    }

    pub(super) fn insert_wait(&mut self, acquisition: AcquisitionId, check_at: Moment) {
        self.forget_wait(acquisition);
        self.queue.insert((check_at, Key::Wait(acquisition)));
        self.waits.insert(acquisition, check_at);
    }

    pub(super) fn insert_holder(&mut self, acquisition: AcquisitionId, holder: Holder) {
        self.forget_holder(acquisition);
        self.queue.insert((holder.check_at, Key::Holder(acquisition)));
        self.holders.insert(acquisition, holder);
    }

    pub(super) fn forget_session(&mut self, id: SessionId) {
        if let Some(lease) = self.sessions.remove(&id) {
            self.queue.remove(&(lease.check_at, Key::Session(id)));
        }
    }

    pub(super) fn forget_delay(&mut self, lock: &LockName, slot: Slot) {
        if let Some(timer) = self.delays.remove(&(lock.clone(), slot)) {
            self.queue.remove(&(timer.check_at, Key::Delay(lock.clone(), slot)));
        }
    }

    pub(super) fn forget_wait(&mut self, acquisition: AcquisitionId) {
        if let Some(check_at) = self.waits.remove(&acquisition) {
            self.queue.remove(&(check_at, Key::Wait(acquisition)));
        }
    }

    pub(super) fn forget_holder(&mut self, acquisition: AcquisitionId) {
        if let Some(holder) = self.holders.remove(&acquisition) {
            self.queue.remove(&(holder.check_at, Key::Holder(acquisition)));
        }
    }

    /// Sets a timer's `check_at` without changing the queue. Returns the previous value, or `None` if there is no such timer.
    fn set_check_time(&mut self, key: &Key, check_at: Moment) -> Option<Moment> {
        let current = match key {
            Key::Session(id) => self.sessions.get_mut(id).map(|lease| &mut lease.check_at),
            Key::Delay(lock, slot) => {
                self.delays.get_mut(&(lock.clone(), *slot)).map(|timer| &mut timer.check_at)
            }
            Key::Wait(acquisition) => self.waits.get_mut(acquisition),
            Key::Holder(acquisition) => self.holders.get_mut(acquisition).map(|holder| &mut holder.check_at),
        };
        current.map(|current| std::mem::replace(current, check_at))
    }
}

impl Deadline {
    /// Starts with the full length.
    pub(super) fn new(now: Moment, length: Duration) -> Self {
        Self { length, at: now + length, extended: Duration::ZERO }
    }

    /// Sets the deadline to `length` after the receipt of a renewal, unless it is later already, for example after a pause. In
    /// that case, the excess counts as `extended`, so it reduces what further pauses can add.
    pub(super) fn renew(&mut self, received: Moment) {
        let renewed = received + self.length;
        self.at = self.at.max(renewed);
        self.extended = self.at.since(renewed);
    }

    /// Moves the deadline by up to `gap`, after this node was paused for that time, and returns the extension. Two limits apply:
    /// the deadline is at most `length` from now, and all extensions between two renewals add up to at most `length`.
    pub(super) fn extend(&mut self, now: Moment, gap: Duration) -> Duration {
        let max = (now + self.length).since(self.at);
        let extension = gap.min(max).min(self.length.saturating_sub(self.extended));
        self.at = self.at + extension;
        self.extended += extension;
        extension
    }
}

impl PendingCount {
    pub(super) fn add(&mut self, until: Moment) {
        self.count += 1;
        self.until = self.until.max(until);
    }

    pub(super) fn remove(&mut self) {
        self.count = self.count.saturating_sub(1);
    }

    pub(super) fn is_zero(&self) -> bool {
        self.count == 0
    }

    /// Returns when `deadline` must be checked: at the deadline itself, or at `until` if it has passed while requests are
    /// pending.
    pub(super) fn next_check(&self, deadline: Moment, now: Moment) -> Moment {
        if self.count > 0 && deadline <= now { self.until } else { deadline }
    }
}

impl Lease {
    pub(super) fn renew(&mut self, received: Moment) {
        self.deadline.renew(received);
        self.last_renewal = self.last_renewal.max(Some(received));
    }

    /// Returns the expiry to propose if the lease has ended. From then on, the session can't renew.
    pub(super) fn due(&mut self, session: SessionId, now: Moment) -> Option<Expiry> {
        if self.expiring.is_none() && now >= self.next_check(now) {
            self.expiring = Some(self.last_command);
        }
        let since = |renewed| Millis(u64::try_from(now.since(renewed).as_millis()).unwrap_or(u64::MAX));
        Some(Expiry { session, last_command: self.expiring?, silence: self.last_renewal.map(since) })
    }

    /// Returns when the session must be checked next.
    pub(super) fn next_check(&self, now: Moment) -> Moment {
        self.pending.next_check(self.deadline.at, now)
    }
}
