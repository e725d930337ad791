//! Tests the disk of a replica, and reports how it works.

use std::io;
use std::time::Duration;

use palisade_host::BoxFuture;
use tokio::sync::oneshot;

use super::Replica;
use crate::engine::{Damage, result_of};
use crate::flush_meter::FlushTimes;

impl Replica {
    /// Fails if a restart wouldn't find a file of the log. The replica continues all the same. Returns `None` if the log has stopped
    /// before it could look.
    pub fn check_files(&self) -> BoxFuture<'_, Option<io::Result<()>>> {
        let (sender, result) = oneshot::channel();
        self.inner.engine.check_files(Box::new(move |checked| drop(sender.send(checked))));
        Box::pin(async { result.await.ok() })
    }

    /// Flushes the log although nothing has changed. This counts like any other flush: a failure stops the replica, and a full disk
    /// makes it wait.
    pub fn flush_again(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(result_of(|done| self.inner.engine.flush_again(done)))
    }

    /// Returns how long the running flush of the log has taken so far, or zero if none runs.
    pub fn flush_pending_for(&self) -> Duration {
        self.inner.engine.flushes().pending_for()
    }

    /// Returns how long the latest flush of the log took, if it ended within the last `age`.
    pub fn latest_flush_within(&self, age: Duration) -> Option<Duration> {
        self.inner.engine.flushes().latest_within(age)
    }

    /// Returns the free disk space below which the log can't grow.
    pub fn free_bytes_min(&self) -> u64 {
        self.inner.engine.free_bytes_min()
    }

    /// Returns the most disk space that the log and the snapshots can need, with the default settings and the current table.
    pub fn disk_bytes_max(&self) -> u64 {
        self.inner.compaction.disk_bytes_max()
    }

    /// Returns the size of the entries in the log, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.inner.compaction.sizes.lock().total()
    }

    /// Returns the size of the newest snapshot in bytes, or 0 if there is none.
    pub fn snapshot_bytes(&self) -> u64 {
        self.inner.shared.snapshots.newest_bytes()
    }

    /// Returns the damage in the log that isn't repaired yet.
    pub fn log_damage(&self) -> Option<Damage> {
        self.inner.engine.damage()
    }

    /// Returns how many damaged files of the log this replica has replaced.
    pub fn log_repairs(&self) -> u64 {
        self.inner.engine.repairs()
    }

    /// Returns whether the log waits because the disk is full.
    pub fn is_disk_full(&self) -> bool {
        self.inner.engine.flushes().waits_for_room()
    }

    /// Returns why this node has no good newest snapshot, if that is so. The text continues the sentence "this node …", and ends
    /// with [`LOG_IS_FULL`](crate::LOG_IS_FULL) while the log stays at its size limit.
    pub fn snapshot_problem(&self) -> Option<String> {
        self.inner.shared.snapshots.problem()
    }

    /// Returns how long the latest flushes of the log took.
    pub fn flush_times(&self) -> FlushTimes {
        self.inner.engine.flushes().times()
    }
}
