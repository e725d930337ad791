//! Keeps a node running if it can't write or read its snapshot, and repairs the snapshot when that is possible.
//!
//! openraft stops after any error of a snapshot. But the node still has its table in memory and its log on the disk. So a failed save
//! is repeated until it works, and a damaged file is replaced by a new snapshot. Meanwhile, `problem` has the reason.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::error::OpenError;
use crate::run_in_background::run_in_background;
use crate::snapshot_store::{SnapshotStore, WriteSnapshot};
use crate::state_machine::Raft;

/// Time between two attempts to save a snapshot. Each one can fill the disk for a moment.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Time between two checks of the newest snapshot. Otherwise damage would show only at a restart, when it is too late for a repair.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Time between two checks that the newest snapshot exists at all.
const LOOK_INTERVAL: Duration = Duration::from_secs(3);

/// A store of snapshots that remembers its last failure.
pub(crate) struct WatchedSnapshots {
    store: Arc<dyn SnapshotStore>,
    /// `None` if the last save has succeeded, and no read has failed since.
    problem: Mutex<Option<String>>,
    /// The highest index that was saved. Older snapshots may have been deleted on purpose.
    saved: AtomicU64,
    is_unreadable: Notify,
    is_stopped: AtomicBool,
}

impl WatchedSnapshots {
    pub(crate) fn new(store: Arc<dyn SnapshotStore>) -> Arc<Self> {
        let (saved, is_stopped) = (AtomicU64::new(0), AtomicBool::new(false));
        Arc::new(Self { store, problem: Mutex::new(None), saved, is_unreadable: Notify::new(), is_stopped })
    }

    /// Returns what is wrong. The text continues the sentence "this node …".
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Ends the attempts of `save_patiently`, because the replica stops.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Saves a snapshot on another thread, and tries again after each failure.
    pub(crate) async fn save_patiently(
        self: &Arc<Self>,
        index: u64,
        mut write: impl FnMut(&mut dyn io::Write) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        loop {
            let this = Arc::clone(self);
            // After a success, `write` and its copy of the table are freed on that thread as well.
            let failed = run_in_background(self.blocks(), move || {
                this.save(index, &mut write).err().map(|error| (write, error))
            });
            let Some((unused, error)) = failed.await? else { return Ok(()) };
            write = unused;
            sleep(RETRY_INTERVAL).await;
            if self.is_stopped.load(Ordering::Relaxed) {
                return Err(io::Error::other(error));
            }
        }
    }

    /// Builds a new snapshot whenever the newest one can't be read. Returns when openraft has stopped.
    pub(crate) async fn repair(self: Arc<Self>, raft: Raft) {
        let mut last_read = Instant::now();
        loop {
            if timeout(LOOK_INTERVAL, self.is_unreadable.notified()).await.is_ok() {
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let Some(newest) = raft.metrics().borrow_watched().snapshot else { continue };
            let (this, is_due) = (Arc::clone(&self), last_read.elapsed() >= CHECK_INTERVAL);
            if is_due {
                last_read = Instant::now();
            }
            let check = move || {
                if is_due || !this.store.contains(newest.index) {
                    drop(this.read(newest.index));
                }
            };
            let _ = run_in_background(self.blocks(), check).await;
        }
    }

    /// Logs only the first of a series of failures.
    fn report(&self, problem: String) {
        let mut current = self.problem.lock();
        if current.is_none() {
            tracing::error!("this node {problem}; it keeps running, and tries to write a new snapshot");
        }
        *current = Some(problem);
    }
}

impl SnapshotStore for WatchedSnapshots {
    fn path(&self) -> PathBuf {
        self.store.path()
    }

    fn newest(&self) -> Result<Option<Bytes>, OpenError> {
        self.store.newest()
    }

    fn read(&self, index: u64) -> Result<Option<Bytes>, OpenError> {
        let read = self.store.read(index);
        // The message of `Damaged` is for a node that starts, and advises replacing it.
        let why = match &read {
            _ if index < self.saved.load(Ordering::Relaxed) => return read,
            Ok(Some(_)) => return read,
            Ok(None) => format!("it is missing in {}", self.path().display()),
            Err(OpenError::Damaged { path, .. }) => format!("{} is damaged", path.display()),
            Err(error) => error.to_string(),
        };
        self.report(format!("could not read its snapshot: {why}"));
        self.is_unreadable.notify_one();
        read
    }

    fn save(&self, index: u64, write: WriteSnapshot<'_>) -> Result<(), OpenError> {
        self.store
            .save(index, write)
            .inspect_err(|error| self.report(format!("could not save a snapshot: {error}")))?;
        self.saved.fetch_max(index, Ordering::Relaxed);
        if self.problem.lock().take().is_some() {
            tracing::info!(index, "saved a new snapshot, which ends the problem");
        }
        Ok(())
    }

    fn blocks(&self) -> bool {
        self.store.blocks()
    }
}
