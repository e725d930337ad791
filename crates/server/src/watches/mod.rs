//! Watches: streams of lock events, in log order and without gaps (`docs/internals/spec.md`, section 10).
//!
//! The apply loop appends events to the *event log* ([`log`]), which keeps recent events in memory and is separate from Raft's
//! log. Each watch has a *watcher*, which is its filter and a buffer. One task distributes new events to the watchers
//! ([`spread`]), and each watch has a task that sends them to its client ([`stream`]). A client that reads too slowly loses its
//! watch, but delays nobody else.
//!
//! Every node serves watches from its own state, without the leader. Floor watches use the same events in another format
//! ([`stream_format`]). Floor watches continue when there is no leader: a floor never falls, so an outdated one is still valid.
//!
//! All indexes in these modules are log indexes plus the token base, as in the API.
//!
//! To avoid deadlocks between threads, lock in this order: the lock table, then `Watches::registry`, then `Watches::log`.

mod frames;
mod lock_events;
mod log;
mod observers;
mod spread;
mod stream;
mod stream_format;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use palisade_core::command::Command;
use palisade_core::floors;
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use self::log::EventLog;
use self::observers::Observers;
use self::spread::Registry;
use crate::config::WatchLimits;

pub(crate) use self::frames::Frames;
pub(crate) use self::stream::open;
pub(crate) use self::stream_format::{FloorFormat, StreamFormat, WatchFormat};

/// All watches of a node.
pub(crate) struct Watches {
    /// The waiting `observe_holders` calls, which don't count as watches.
    pub(crate) observers: Observers,
    limits: WatchLimits,
    log: Mutex<EventLog>,
    registry: Mutex<Registry>,
    /// Number of watchers in the registry. Only changed while the registry is locked.
    watcher_count: AtomicUsize,
    /// Notified when there are new events and at least one watcher.
    new_events: Notify,
    /// Wakes the callers of `caught_up` after each applied entry. They ignore this value, and read the applied index from `log`.
    applied: watch::Sender<u64>,
    /// Each open watch holds one permit.
    streams: Arc<Semaphore>,
    /// Each watch that is sending a snapshot holds one permit.
    snapshots: Arc<Semaphore>,
    stopped: CancellationToken,
}

impl Watches {
    pub(crate) fn new(limits: WatchLimits) -> Arc<Self> {
        let limits = WatchLimits {
            streams_max: limits.streams_max.min(Semaphore::MAX_PERMITS),
            snapshots_max: limits.snapshots_max.min(Semaphore::MAX_PERMITS),
            ..limits
        };
        Arc::new(Self {
            observers: Observers::default(),
            limits,
            log: Mutex::new(EventLog::new(limits.history_max)),
            registry: Mutex::default(),
            watcher_count: AtomicUsize::new(0),
            new_events: Notify::new(),
            applied: watch::Sender::new(0),
            streams: Arc::new(Semaphore::new(limits.streams_max)),
            snapshots: Arc::new(Semaphore::new(limits.snapshots_max)),
            stopped: CancellationToken::new(),
        })
    }

    /// Adds the events of an entry. The apply loop calls this for each entry, in log order.
    pub(crate) fn applied(&self, at: EntryMeta, command: &Command, applied: &Applied, table: &LockTable) {
        let index = table.header().token_base.at(at.index);
        let events = lock_events::lock_events(&applied.events, table);
        self.observers.wake(&events);
        let slots = floors::changed_slots(&applied.events, table);
        {
            let mut log = self.log.lock();
            if command.as_bootstrap().is_some() {
                log.bootstrapped(table);
            }
            log.append(index, at.wall, events, slots);
        }
        self.notify_applied(index);
    }

    /// Notes that a Raft snapshot replaced the table. The events before it are unknown.
    pub(crate) fn installed(&self, table: &LockTable) {
        let index = table.header().token_base.at(table.header().applied);
        self.log.lock().restart(table, index);
        self.notify_applied(index);
    }

    fn notify_applied(&self, index: u64) {
        if self.applied.receiver_count() > 0 {
            self.applied.send_replace(index);
        }
        // A watcher that registers later reads these events from the log.
        if self.watcher_count.load(Ordering::Relaxed) > 0 {
            self.new_events.notify_one();
        }
    }

    /// Waits until this node has applied `index` and knows the incarnation of the cluster. Returns false if that takes longer
    /// than `behind_wait`.
    pub(crate) async fn caught_up(&self, index: u64) -> bool {
        let mut applied = self.applied.subscribe();
        let caught_up = async {
            loop {
                applied.borrow_and_update();
                let (is_bootstrapped, applied_index) = {
                    let log = self.log.lock();
                    (log.incarnation().is_some(), log.applied())
                };
                if is_bootstrapped && applied_index >= index {
                    return;
                }
                if applied.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::time::timeout(self.limits.behind_wait, caught_up).await.is_ok()
    }

    /// Returns the number of open watches.
    pub(crate) fn stream_count(&self) -> usize {
        self.limits.streams_max - self.streams.available_permits().min(self.limits.streams_max)
    }

    /// Ends all watches, because this node stops.
    pub(crate) fn stop(&self) {
        self.stopped.cancel();
    }
}
