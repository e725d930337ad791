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

use crate::engine::is_full;
use crate::error::OpenError;
use crate::run_in_background::run_in_background;
use crate::snapshot_store::{SnapshotStore, WriteSnapshot};
use crate::state_machine::Raft;
use crate::test_setting::test_setting;

/// Time between two attempts to save a snapshot. Each one can fill the disk for a moment.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Time between two checks of the newest snapshot, and of the log. Otherwise damage would show only at a restart, when it is too
/// late for a repair.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Time between two checks that the newest snapshot exists at all.
const LOOK_INTERVAL: Duration = Duration::from_secs(3);

/// The last words of a node's snapshot problem while its log stays at the size limit.
pub const LOG_IS_FULL: &str = "has reached the size limit of its log, and is still waiting for a snapshot";

pub(crate) fn check_interval() -> Duration {
    test_setting("PALISADE_TEST_CHECK_MS").map_or(CHECK_INTERVAL, Duration::from_millis)
}

/// A store of snapshots that remembers its last failure.
pub(crate) struct WatchedSnapshots {
    store: Arc<dyn SnapshotStore>,
    /// `None` if the last save has succeeded, and no read has failed since.
    problem: Mutex<Option<String>>,
    /// The highest index that was saved. Older snapshots may have been deleted on purpose.
    saved: AtomicU64,
    newest_bytes: AtomicU64,
    cannot_save: AtomicBool,
    is_log_full: AtomicBool,
    is_unreadable: Notify,
    is_stopped: AtomicBool,
}

impl WatchedSnapshots {
    pub(crate) fn new(store: Arc<dyn SnapshotStore>) -> Arc<Self> {
        Arc::new(Self {
            store,
            problem: Mutex::new(None),
            saved: AtomicU64::new(0),
            newest_bytes: AtomicU64::new(0),
            cannot_save: AtomicBool::new(false),
            is_log_full: AtomicBool::new(false),
            is_unreadable: Notify::new(),
            is_stopped: AtomicBool::new(false),
        })
    }

    /// Returns the size of the newest snapshot, or 0 if there is none.
    pub(crate) fn newest_bytes(&self) -> u64 {
        self.newest_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the last save has failed for another reason than a full disk.
    pub(crate) fn cannot_save(&self) -> bool {
        self.cannot_save.load(Ordering::Relaxed)
    }

    /// Returns what is wrong. The text continues the sentence "this node …".
    pub(crate) fn problem(&self) -> Option<String> {
        let failure = self.problem.lock().clone();
        if !self.is_log_full.load(Ordering::Relaxed) {
            return failure;
        }
        Some(failure.map_or_else(|| LOG_IS_FULL.to_owned(), |failure| format!("{failure}; it {LOG_IS_FULL}")))
    }

    /// Records whether the log has waited at its size limit for too long, and logs each change.
    pub(crate) fn set_log_full(&self, is_log_full: bool) {
        match (self.is_log_full.swap(is_log_full, Ordering::Relaxed), is_log_full) {
            (false, true) => tracing::error!(
                "this node {LOG_IS_FULL}; until then, it refuses new work as a leader and falls behind as a follower; check its disk"
            ),
            (true, false) => tracing::info!("the log no longer waits for a snapshot"),
            (false, false) | (true, true) => {}
        }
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
        if test_setting("PALISADE_TEST_SNAPSHOTS_HANG") == Some(1) {
            return std::future::pending().await;
        }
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
        let (mut last_read, interval) = (Instant::now(), check_interval());
        loop {
            if timeout(LOOK_INTERVAL, self.is_unreadable.notified()).await.is_ok() {
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
                sleep(RETRY_INTERVAL).await;
                continue;
            }
            let Some(newest) = raft.metrics().borrow_watched().snapshot else { continue };
            let (this, is_due) = (Arc::clone(&self), last_read.elapsed() >= interval);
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
        let newest = self.store.newest()?;
        self.newest_bytes.store(newest.as_ref().map_or(0, |bytes| bytes.len() as u64), Ordering::Relaxed);
        Ok(newest)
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
        let mut bytes = 0;
        let saved = self
            .store
            .save(index, &mut |to: &mut dyn io::Write| write(&mut Counting { to, bytes: &mut bytes }));
        let is_disk_full = matches!(&saved, Err(OpenError::Io { source, .. }) if is_full(source));
        self.cannot_save.store(saved.is_err() && !is_disk_full, Ordering::Relaxed);
        saved.inspect_err(|error| self.report(format!("could not save a snapshot: {error}")))?;
        self.newest_bytes.store(bytes, Ordering::Relaxed);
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

/// Counts the bytes that pass through it.
struct Counting<'a> {
    to: &'a mut dyn io::Write,
    bytes: &'a mut u64,
}

impl io::Write for Counting<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes).inspect(|written| *self.bytes += *written as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
