//! Keeps the events of recent log entries in memory, so that a watch can continue from an earlier position.
//!
//! In this file, an *index* or a *position* is the lock table's index of an entry plus the token base.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;

use palisade_core::floors::SlotFloor;
use palisade_core::ids::{Incarnation, WallTime};
use palisade_core::table::LockTable;
use palisade_proto::convert::watch::LockEvent;

/// Maximum number of events of one entry. An entry can have more, for example if it ends a session with very many locks. They
/// wouldn't fit into one message, so the event log is cleared, and the watches send a snapshot of their locks instead.
const ENTRY_EVENTS_MAX: usize = 16_384;

/// The lock events of one log entry.
#[derive(Clone, Debug)]
pub(crate) struct EntryEvents {
    /// The log index plus the token base.
    pub(super) index: u64,
    pub(super) wall: WallTime,
    pub(super) events: MostlyOne<LockEvent>,
    /// The token floors that the entry changed.
    pub(super) slots: MostlyOne<SlotFloor>,
}

/// A list that usually has one element, which is stored without an allocation.
#[derive(Clone, Debug)]
pub(super) enum MostlyOne<T> {
    One(T),
    /// No element, or more than one.
    Others(Box<[T]>),
}

impl<T> From<Vec<T>> for MostlyOne<T> {
    fn from(all: Vec<T>) -> Self {
        match <[T; 1]>::try_from(all) {
            Ok([one]) => Self::One(one),
            Err(others) => Self::Others(others.into()),
        }
    }
}

impl<T> Deref for MostlyOne<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Others(others) => others,
        }
    }
}

/// The events after a position are no longer in memory.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooOld;

/// The recent log entries that had events, in log order.
pub(super) struct EventLog {
    /// Maximum number of events.
    max: usize,
    /// `None` before the cluster is bootstrapped.
    incarnation: Option<Incarnation>,
    entries: VecDeque<EntryEvents>,
    /// Number of events in `entries`.
    events: usize,
    /// Invariant: `entries` has all events after this index, up to `applied`.
    complete_after: u64,
    /// The index of the last applied entry, even if it had no events.
    applied: u64,
}

impl EventLog {
    pub(super) fn new(max: usize) -> Self {
        Self { max, incarnation: None, entries: VecDeque::new(), events: 0, complete_after: 0, applied: 0 }
    }

    /// Takes the incarnation of the cluster from the table, after it was bootstrapped.
    pub(super) fn bootstrapped(&mut self, table: &LockTable) {
        self.incarnation = table.header().identity.as_ref().map(|identity| identity.incarnation);
    }

    /// Clears the event log, because a Raft snapshot has replaced the table with its state at `index`.
    pub(super) fn restart(&mut self, table: &LockTable, index: u64) {
        self.bootstrapped(table);
        self.clear_through(index);
    }

    /// Removes all entries. Afterwards, a watch can only continue from `index` or a later position.
    fn clear_through(&mut self, index: u64) {
        self.entries.clear();
        self.events = 0;
        self.complete_after = index;
        self.applied = index;
    }

    /// Adds the events and the changed token floors of an applied entry, and removes the oldest entries if there are too many
    /// events.
    pub(super) fn append(
        &mut self,
        index: u64,
        wall: WallTime,
        events: Vec<LockEvent>,
        slots: Vec<SlotFloor>,
    ) {
        if events.len() > ENTRY_EVENTS_MAX {
            return self.clear_through(index);
        }
        self.applied = index;
        // An entry that changes a token floor always has a lock event, so `slots` is empty if `events` is.
        if events.is_empty() {
            return;
        }
        self.events += events.len();
        // Remove old entries before adding the new one. Otherwise a full `VecDeque` would double its memory. If this entry
        // alone exceeds the maximum, its events are dropped as well.
        while self.events > self.max {
            let Some(oldest) = self.entries.pop_front() else { return self.clear_through(index) };
            self.events -= oldest.events.len();
            self.complete_after = oldest.index;
        }
        self.entries.push_back(EntryEvents { index, wall, events: events.into(), slots: slots.into() });
    }

    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the oldest position from which a watch can continue.
    pub(super) fn oldest(&self) -> u64 {
        self.complete_after
    }

    /// Returns the next entries after a position, at most `max`.
    pub(super) fn after(&self, position: u64, max: usize) -> Result<Vec<Arc<EntryEvents>>, TooOld> {
        if position < self.complete_after {
            return Err(TooOld);
        }
        let from = self.entries.partition_point(|entry| entry.index <= position);
        Ok(self.entries.range(from..).take(max).cloned().map(Arc::new).collect())
    }
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{AcquisitionId, ClientName, LockName, RequestNumber, SessionId};
    use palisade_proto::convert::watch::LockEventKind;

    use super::*;

    fn events(count: usize) -> Vec<LockEvent> {
        let acquisition = AcquisitionId { session: SessionId(1), number: RequestNumber(1) };
        let who = (acquisition, ClientName::unnamed());
        let lock = LockName::new("l").expect("a valid name");
        vec![LockEvent { lock, what: LockEventKind::Queued(who) }; count]
    }

    fn indexes(log: &EventLog, after: u64) -> Result<Vec<u64>, TooOld> {
        log.after(after, 100).map(|entries| entries.iter().map(|entry| entry.index).collect())
    }

    #[test]
    fn old_positions_fail_after_their_events_are_removed() {
        let mut log = EventLog::new(4);
        for index in 1..=3 {
            log.append(index, WallTime(0), events(2), Vec::new());
        }
        assert_eq!(indexes(&log, 0), Err(TooOld));
        assert_eq!(indexes(&log, 1), Ok(vec![2, 3]));
        assert_eq!(indexes(&log, 2), Ok(vec![3]));
        assert_eq!(indexes(&log, 3), Ok(vec![]));
        assert_eq!(log.after(1, 1).map(|entries| entries.len()), Ok(1));
    }

    #[test]
    fn entries_without_events_only_advance_the_index() {
        let mut log = EventLog::new(2);
        log.append(1, WallTime(0), events(1), Vec::new());
        for index in 2..1_000 {
            log.append(index, WallTime(0), Vec::new(), Vec::new());
        }
        assert_eq!((indexes(&log, 0), log.applied()), (Ok(vec![1]), 999));
    }

    #[test]
    fn an_entry_with_too_many_events_leaves_a_gap() {
        let mut log = EventLog::new(1 << 20);
        log.append(1, WallTime(0), events(1), Vec::new());
        log.append(2, WallTime(0), events(ENTRY_EVENTS_MAX + 1), Vec::new());
        log.append(3, WallTime(0), events(ENTRY_EVENTS_MAX), Vec::new());
        assert_eq!((indexes(&log, 1), indexes(&log, 2)), (Err(TooOld), Ok(vec![3])));
    }

    #[test]
    fn a_snapshot_leaves_a_gap() {
        let mut log = EventLog::new(100);
        log.append(1, WallTime(0), events(1), Vec::new());
        log.restart(&LockTable::new(), 50);
        assert_eq!((indexes(&log, 1), indexes(&log, 50)), (Err(TooOld), Ok(vec![])));
        assert_eq!(log.applied(), 50);
    }
}
