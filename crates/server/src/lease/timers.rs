//! The timers of the lease clock, in a queue sorted by time.
//!
//! Keepalives are frequent, so they change only the deadline in a map. The queue still has the session at its earlier time. When
//! this time comes, the session is put back with its new deadline.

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
#[derive(Debug)]
pub(super) struct Deadline {
    /// The time from a renewal to the deadline, including the maximum clock drift.
    pub(super) length: Duration,
    pub(super) at: Moment,
    /// The time by which pauses of the leader have moved the deadline since the last renewal.
    extended: Duration,
}

/// Counts pending requests. They delay an expiry, but at most until `until`.
#[derive(Debug, Default)]
pub(super) struct PendingCount {
    count: u32,
    until: Moment,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) deadline: Deadline,
    /// The session's last applied command.
    pub(super) last_command: LogIndex,
    /// When this leader received the last renewal. `None` if it has received none.
    pub(super) last_heard: Option<Moment>,
    /// Pending requests and keepalives.
    pub(super) pending: PendingCount,
    /// The value of `last_command` in the proposed expiry. While there is one, the session can't renew. `None` if no expiry is
    /// proposed.
    pub(super) expiring: Option<LogIndex>,
    /// Acquisitions whose grant was sent to nobody. Empty once this node has received anything from the client.
    pub(super) unnotified: Vec<RequestNumber>,
    /// The time of the session's entry in the queue.
    pub(super) check_at: Moment,
}

#[derive(Debug)]
pub(super) struct DelayTimer {
    /// The log entry that started the lock-delay.
    pub(super) began: LogIndex,
    pub(super) deadline: Moment,
    /// The time of the entry in the queue. It is later than `deadline` once the end of the delay has been proposed.
    pub(super) check_at: Moment,
}

#[derive(Debug, Default)]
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

    /// Returns the previous time, or `None` if there is no such timer.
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

    /// Counts again from the receipt of a renewal. Never shortens the time. If a pause has moved the deadline further,
    /// it stays there, and the difference still counts as `extended`.
    pub(super) fn renew(&mut self, received: Moment) {
        let renewed = received + self.length;
        self.at = self.at.max(renewed);
        self.extended = self.at.since(renewed);
    }

    /// Moves the deadline after this node was paused for `gap`. It never ends later than a full length from now, and
    /// moves by at most one length between two renewals. Returns the extension.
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

    /// Returns when a deadline must be checked: later if it has passed and activity is pending.
    pub(super) fn next_check(&self, deadline: Moment, now: Moment) -> Moment {
        if self.count > 0 && deadline <= now { self.until } else { deadline }
    }
}

impl Lease {
    pub(super) fn renew(&mut self, received: Moment) {
        self.deadline.renew(received);
        self.last_heard = self.last_heard.max(Some(received));
    }

    /// Returns the expiry to propose if the lease has ended. From then on, the session can't renew.
    pub(super) fn due(&mut self, session: SessionId, now: Moment) -> Option<Expiry> {
        if self.expiring.is_none() && now >= self.next_check(now) {
            self.expiring = Some(self.last_command);
        }
        let since = |heard| Millis(u64::try_from(now.since(heard).as_millis()).unwrap_or(u64::MAX));
        Some(Expiry { session, last_command: self.expiring?, silence: self.last_heard.map(since) })
    }

    /// Returns when the session must be checked next.
    pub(super) fn next_check(&self, now: Moment) -> Moment {
        self.pending.next_check(self.deadline.at, now)
    }
}
