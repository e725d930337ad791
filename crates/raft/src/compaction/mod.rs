//! Takes the snapshots and purges the entries that openraft doesn't ask for, because it only counts entries.
//!
//! `size` keeps the log below a number of bytes, and `repair` removes damaged entries. This file has their common steps.

mod repair;
mod size;

use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::engine::Engine;
use crate::log_sizes::LogSizes;
use crate::replica::SizeLimit;
use crate::state_machine::{Raft, Shared};

/// Time between two looks at the log.
const TICK: Duration = Duration::from_millis(100);
/// A purge waits this long for followers that still need its entries.
const FOLLOWER_WAIT: Duration = Duration::from_millis(500);
/// openraft ignores the request for a snapshot while it builds one, so the request is repeated after this time.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct Compaction {
    pub(crate) raft: Raft,
    pub(crate) shared: Arc<Shared>,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) sizes: Arc<Mutex<LogSizes>>,
    pub(crate) limit: SizeLimit,
    /// See `ReplicaConfig::keep_log`.
    pub(crate) keep_log: u64,
    /// The leader no longer sends entries before this index. A follower that needs one gets a snapshot.
    pub(crate) first_offered: watch::Sender<u64>,
}

/// The index after the last entry that is purged, in the snapshot, and applied.
struct Ends {
    purged: u64,
    snapshot: u64,
    applied: u64,
}

impl Compaction {
    /// Runs forever.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.limit_size(), self.report_full_log(), self.scrub(), self.repair());
    }

    fn ends(&self) -> Ends {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        Ends {
            purged: metrics.purged.next_index(),
            snapshot: metrics.snapshot.next_index(),
            applied: metrics.last_applied.next_index(),
        }
    }

    /// Asks for a snapshot, and waits a while for it.
    async fn take_snapshot(&self) {
        let before = self.ends().snapshot;
        if self.raft.trigger().snapshot().await.is_ok() {
            self.wait_for(SNAPSHOT_WAIT, |ends| ends.snapshot > before).await;
        }
    }

    /// Purges the entries before `end`, which must be in the snapshot.
    async fn purge_before(&self, end: u64) {
        if end <= self.ends().purged || self.raft.trigger().purge_log(end - 1).await.is_err() {
            return;
        }
        // openraft postpones a purge for as long as it sends any of the entries, which is forever if a follower is slow.
        if !self.wait_for(FOLLOWER_WAIT, |ends| ends.purged >= end).await {
            self.first_offered.send_modify(|first| *first = end.max(*first));
            if !self.wait_for(FOLLOWER_WAIT, |ends| ends.purged >= end).await {
                return;
            }
        }
        // The engine frees the files with its next flush, and an idle node has none.
        self.engine.flush_again(Box::new(drop));
    }

    /// Returns whether the condition held within `time`.
    async fn wait_for(&self, time: Duration, condition: impl Fn(Ends) -> bool) -> bool {
        let holds = async {
            while !condition(self.ends()) {
                sleep(TICK / 5).await;
            }
        };
        timeout(time, holds).await.is_ok()
    }
}
