//! Distributes new events to the watches that selected them. This runs outside of the apply loop, so it can't slow down grants.
//!
//! Each watch registers a `Watcher`, which is its filter and a buffer. One task (`Watches::run`) reads new entries from the
//! event log (`log.rs`), and adds each to the buffers of the matching watchers. The task of each watch (`stream.rs`) empties its
//! buffer and sends the events to the client.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use palisade_core::ids::LockName;
use palisade_proto::convert::watch::Filter;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Watches;
use super::log::{EntryEvents, TooOld};

/// Number of log entries that are distributed before other tasks can run.
const BATCH: usize = 256;

/// All watchers of this node, by what they watch.
#[derive(Default)]
pub(super) struct Registry {
    /// The watchers of a single lock. The inner keys are their IDs.
    by_lock: HashMap<LockName, BTreeMap<u64, Arc<Watcher>>>,
    /// The watchers of a prefix, by their IDs.
    by_prefix: BTreeMap<u64, Arc<Watcher>>,
    next_id: u64,
    count: usize,
    /// All events up to this index are in the buffers of their watchers.
    distributed_index: u64,
}

/// The buffer of one watch. The distributing task fills it, and the task of the watch empties it.
pub(super) struct Watcher {
    id: u64,
    filter: Filter,
    buffer: Mutex<Buffer>,
    /// Notified when the buffer has new items, or was closed.
    changed: Notify,
}

#[derive(Default)]
struct Buffer {
    items: VecDeque<Item>,
    /// Number of events in `items` for this watcher.
    events: usize,
    /// Set when the buffer was full. It gets no more items.
    is_closed: bool,
}

/// An item in the buffer of a watcher.
pub(super) enum Item {
    /// An entry with at least one event for this watcher.
    Entry(Arc<EntryEvents>),
    /// Events were removed from the event log before they were distributed. The watch must send a snapshot.
    Gap,
}

/// The watcher's buffer was full, so it gets no more events.
pub(super) struct BufferClosed;

impl Watcher {
    /// Returns the items that arrived since the last call.
    pub(super) fn take(&self) -> Result<VecDeque<Item>, BufferClosed> {
        let mut buffer = self.buffer.lock();
        if buffer.is_closed {
            return Err(BufferClosed);
        }
        buffer.events = 0;
        Ok(std::mem::take(&mut buffer.items))
    }

    /// Waits until there may be new items.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until the buffer is closed. This consumes notifications of new items, so call `take` again afterwards.
    pub(super) async fn closed(&self) {
        while !self.buffer.lock().is_closed {
            self.changed.notified().await;
        }
    }

    /// Adds an item with this number of events. Returns false if the buffer was full, and closes it. An empty buffer accepts an
    /// item of any size.
    fn push(&self, item: Item, events: usize, max: usize) -> bool {
        let mut buffer = self.buffer.lock();
        if buffer.events + events > max && !buffer.items.is_empty() {
            *buffer = Buffer { is_closed: true, ..Buffer::default() };
        } else {
            buffer.events += events;
            buffer.items.push_back(item);
        }
        self.changed.notify_one();
        !buffer.is_closed
    }
}

impl Registry {
    fn add(&mut self, filter: Filter) -> Arc<Watcher> {
        let id = self.next_id;
        self.next_id += 1;
        self.count += 1;
        let watcher = Arc::new(Watcher { id, filter, buffer: Mutex::default(), changed: Notify::new() });
        match &watcher.filter {
            Filter::Lock(lock) => {
                self.by_lock.entry(lock.clone()).or_default().insert(id, watcher.clone());
            }
            Filter::Prefix(_) => {
                self.by_prefix.insert(id, watcher.clone());
            }
        }
        watcher
    }

    fn remove(&mut self, watcher: &Watcher) {
        let removed = match &watcher.filter {
            Filter::Lock(lock) => {
                let Some(of_lock) = self.by_lock.get_mut(lock) else { return };
                let removed = of_lock.remove(&watcher.id);
                if of_lock.is_empty() {
                    self.by_lock.remove(lock);
                }
                removed
            }
            Filter::Prefix(_) => self.by_prefix.remove(&watcher.id),
        };
        self.count -= usize::from(removed.is_some());
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Watcher>> {
        self.by_lock.values().flat_map(BTreeMap::values).chain(self.by_prefix.values())
    }

    /// Returns the watchers that selected events of an entry, with the number of these events.
    fn watchers_of(&self, entry: &EntryEvents) -> BTreeMap<u64, (Arc<Watcher>, usize)> {
        let mut watchers: BTreeMap<u64, (Arc<Watcher>, usize)> = BTreeMap::new();
        let mut count = |watcher: &Arc<Watcher>| {
            watchers.entry(watcher.id).or_insert_with(|| (watcher.clone(), 0)).1 += 1;
        };
        for event in entry.events.iter() {
            self.by_lock.get(&event.lock).into_iter().flat_map(BTreeMap::values).for_each(&mut count);
            let prefixed = self.by_prefix.values().filter(|w| w.filter.concerns(event.lock.as_str()));
            prefixed.for_each(&mut count);
        }
        watchers
    }
}

impl Watches {
    /// Distributes events, forever.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.new_events.notified().await;
            while self.distribute_batch() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Distributes one batch. Returns whether there may be more.
    fn distribute_batch(&self) -> bool {
        let mut registry = self.registry.lock();
        let (batch, applied) = {
            let log = self.log.lock();
            if registry.count == 0 {
                registry.distributed_index = log.applied();
                return false;
            }
            (log.after(registry.distributed_index, BATCH), log.applied())
        };
        let Ok(entries) = batch else {
            // The events are no longer in memory. Each watcher will send a snapshot instead.
            for watcher in registry.all() {
                watcher.push(Item::Gap, 1, self.limits.buffer_max);
            }
            registry.distributed_index = applied;
            return false;
        };
        let mut closed = Vec::new();
        for entry in &entries {
            for (watcher, events) in registry.watchers_of(entry).into_values() {
                if !watcher.push(Item::Entry(entry.clone()), events, self.limits.buffer_max) {
                    closed.push(watcher);
                }
            }
        }
        closed.iter().for_each(|watcher| registry.remove(watcher));
        self.watcher_count.store(registry.count, Ordering::Relaxed);
        let more = entries.len() == BATCH;
        // Without a full batch, all entries up to `applied` have been read.
        registry.distributed_index =
            if more { entries.last().map_or(applied, |entry| entry.index) } else { applied };
        more
    }

    /// Adds a watcher, which gets all later events in its buffer. Also returns the entries after `position` that were
    /// distributed before. The caller must send these itself.
    pub(super) fn register(
        &self,
        filter: &Filter,
        position: u64,
    ) -> Result<(Arc<Watcher>, Vec<Arc<EntryEvents>>), TooOld> {
        let mut registry = self.registry.lock();
        let is_first = registry.count == 0;
        let watcher = registry.add(filter.clone());
        // Raise the count before reading the event log. The apply loop wakes the distributing task only if the count isn't 0.
        // In the other order, an entry that it appends right after the read could stay undistributed.
        self.watcher_count.store(registry.count, Ordering::Relaxed);
        let log = self.log.lock();
        if is_first {
            // The distributing task isn't woken while there are no watchers, so `distributed_index` may be far behind.
            registry.distributed_index = log.applied();
        }
        let missed = match log.after(position, usize::MAX) {
            Ok(missed) => missed,
            Err(too_old) => {
                registry.remove(&watcher);
                self.watcher_count.store(registry.count, Ordering::Relaxed);
                return Err(too_old);
            }
        };
        let distributed_index = registry.distributed_index;
        Ok((watcher, missed.into_iter().filter(|entry| entry.index <= distributed_index).collect()))
    }

    pub(super) fn unregister(&self, watcher: &Watcher) {
        let mut registry = self.registry.lock();
        registry.remove(watcher);
        self.watcher_count.store(registry.count, Ordering::Relaxed);
    }

    /// Returns the index up to which all events are in the buffers of their watchers.
    pub(super) fn distributed_index(&self) -> u64 {
        self.registry.lock().distributed_index
    }
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{AcquisitionId, ClientName, RequestNumber, SessionId, WallTime};
    use palisade_core::table::LockTable;
    use palisade_proto::convert::watch::{LockEvent, LockEventKind};

    use super::*;
    use crate::config::WatchLimits;

    fn lock(name: &str) -> Filter {
        Filter::Lock(LockName::new(name).expect("a valid name"))
    }

    fn prefix(prefix: &str) -> Filter {
        Filter::Prefix(prefix.to_owned())
    }

    fn watches(buffer_max: usize) -> Arc<Watches> {
        Watches::new(WatchLimits { buffer_max, history_max: 8, ..WatchLimits::default() })
    }

    /// Appends an entry with one event for each of these locks.
    fn append(watches: &Watches, index: u64, locks: &[&str]) {
        let acquisition = AcquisitionId { session: SessionId(1), number: RequestNumber(1) };
        let events = locks.iter().map(|name| LockEvent {
            lock: LockName::new(name).expect("a valid name"),
            what: LockEventKind::Queued((acquisition, ClientName::unnamed())),
        });
        watches.log.lock().append(index, WallTime(0), events.collect(), Vec::new());
    }

    fn watch(watches: &Watches, filter: &Filter, position: u64) -> Arc<Watcher> {
        watches.register(filter, position).unwrap_or_else(|TooOld| panic!("too old")).0
    }

    /// Returns the indexes of the items in a buffer, with 0 for a gap. `None` means that the buffer is closed.
    fn taken(watcher: &Watcher) -> Option<Vec<u64>> {
        let items = watcher.take().ok()?;
        let index = |item: Item| match item {
            Item::Entry(entry) => entry.index,
            Item::Gap => 0,
        };
        Some(items.into_iter().map(index).collect())
    }

    // Case B97 in tests/CASES.md, which lists failures of other lock services.
    #[test]
    fn b97_watchers_get_exactly_the_events_they_selected() {
        let watches = watches(100);
        let filters = [lock("a"), lock("a/b"), prefix("a/"), prefix(""), prefix("b")];
        let watchers = filters.map(|filter| watch(&watches, &filter, 0));
        append(&watches, 1, &["a"]);
        append(&watches, 2, &["a/b", "a/c"]);
        append(&watches, 3, &["ab"]);
        append(&watches, 4, &[]);
        assert!(!watches.distribute_batch());
        let received: Vec<_> =
            watchers.iter().map(|watcher| taken(watcher).expect("an open buffer")).collect();
        assert_eq!(received, [vec![1], vec![2], vec![2], vec![1, 2, 3], vec![]]);
        assert_eq!(watches.distributed_index(), 4);
        watches.unregister(&watchers[3]);
        append(&watches, 5, &["a"]);
        watches.distribute_batch();
        assert_eq!((taken(&watchers[3]), taken(&watchers[0])), (Some(vec![]), Some(vec![5])));
    }

    #[test]
    fn a_full_buffer_closes_only_its_own_watcher() {
        let watches = watches(2);
        let (slow, fast) = (watch(&watches, &prefix(""), 0), watch(&watches, &prefix(""), 0));
        for index in 1..=3 {
            append(&watches, index, &["a"]);
            watches.distribute_batch();
            assert_eq!(taken(&fast), Some(vec![index]));
        }
        assert_eq!(taken(&slow), None);
        append(&watches, 4, &["a"]);
        watches.distribute_batch();
        assert_eq!((taken(&slow), taken(&fast)), (None, Some(vec![4])));
        // One entry alone may be larger than the buffer.
        append(&watches, 5, &["a", "b", "c"]);
        watches.distribute_batch();
        assert_eq!(taken(&fast), Some(vec![5]));
    }

    #[test]
    fn a_new_watcher_gets_the_earlier_entries_separately() {
        let watches = watches(100);
        let _other = watch(&watches, &prefix(""), 0);
        for index in 1..=3 {
            append(&watches, index, &["a"]);
        }
        watches.distribute_batch();
        append(&watches, 4, &["a"]);
        let Ok((watcher, earlier)) = watches.register(&lock("a"), 1) else {
            panic!("the position is too old")
        };
        assert_eq!(earlier.iter().map(|entry| entry.index).collect::<Vec<_>>(), [2, 3]);
        watches.distribute_batch();
        assert_eq!(taken(&watcher), Some(vec![4]));
    }

    #[test]
    fn all_watchers_are_notified_of_a_gap() {
        let watches = watches(100);
        let watcher = watch(&watches, &lock("a"), 0);
        append(&watches, 1, &["a"]);
        watches.distribute_batch();
        watches.log.lock().restart(&LockTable::new(), 50);
        append(&watches, 51, &["a"]);
        watches.distribute_batch();
        assert_eq!(taken(&watcher), Some(vec![1, 0]));
        assert!(watches.register(&lock("a"), 49).is_err());
        // These are more events than the log keeps.
        for index in 52..=60 {
            append(&watches, index, &["a"]);
        }
        watches.distribute_batch();
        assert_eq!(taken(&watcher), Some(vec![0]));
    }
}
