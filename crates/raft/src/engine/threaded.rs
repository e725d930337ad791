//! The common part of the engines on disk: an [`Engine`] that writes on a separate thread, the *flusher*.
//!
//! Each engine provides a `Store`, which writes its files, and a `Reader`, which reads them. `start` combines the two
//! into a `Threaded`. Its write methods only put an operation into the flusher's queue, and the flusher calls the
//! operation's `done` callback when the data is durable. Reads run on the caller's thread.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use palisade_host::SharedDisk;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::flusher::{Flusher, Op, Store, Write};
use super::room::Room;
use super::{Damage, Done, Engine, Identity, LogPoint, Record, Recovered, SavedVote};
use crate::error::OpenError;
use crate::flush_meter::FlushMeter;

/// Reads durable entries. [`Engine`] documents the methods.
pub(super) trait Reader: Send + Sync + 'static {
    const SPACE_FACTOR: u64;

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>>;

    fn scrub(&self, position: u64, pause: Duration) -> Option<u64>;

    fn damage(&self) -> Option<Damage>;

    fn repairs(&self) -> u64;
}

/// Everything that an engine has after it has opened its files. `start` takes it.
pub(super) struct Opened<S, R> {
    pub(super) store: S,
    pub(super) reader: R,
    /// See [`Engine::path`].
    pub(super) path: PathBuf,
    /// `None` if no identity was saved yet.
    pub(super) identity: Option<Identity>,
    pub(super) recovered: Recovered,
    pub(super) flushes: Arc<FlushMeter>,
    pub(super) room: Room,
}

struct Threaded<R> {
    /// A write never blocks its caller. `log_store.rs` limits the entries that wait here, and with them the other operations.
    ops: Sender<Op>,
    /// The latest `Write::Committed`. It waits here for the next operation, because waking the flusher for it would cost CPU time,
    /// and make nothing durable.
    committed: Mutex<Option<Write>>,
    room: Room,
    free_bytes_min: u64,
    /// The flusher thread. `None` after `close`.
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Wakes the task that takes the place of the thread if the disk is simulated.
    task: Option<Arc<Notify>>,
    /// `None` after `close`, so that the files can be closed.
    reader: Mutex<Option<Arc<R>>>,
    path: PathBuf,
    identity: Mutex<Option<Identity>>,
    /// `None` after [`Engine::load`].
    recovered: Mutex<Option<Recovered>>,
    flushes: Arc<FlushMeter>,
    /// Gets the flusher's first error.
    failed: watch::Receiver<Option<String>>,
}

/// Starts the flusher thread, and returns the engine. `dir` is only used in the error.
pub(super) fn start<S: Store, R: Reader>(
    disk: SharedDisk,
    dir: &Path,
    opened: Opened<S, R>,
) -> Result<Arc<dyn Engine>, OpenError> {
    let Opened { store, reader, path, identity, recovered, mut flushes, room } = opened;
    let (fail, failed) = watch::channel(None);
    let (ops, queue) = channel();
    let flusher = Flusher::new(store, fail);
    let (thread, task) = if disk.simulated_time().is_some() {
        // The store measures flushes that take no time, so the task gets a meter of its own.
        flushes = Arc::default();
        let task = Arc::new(Notify::new());
        let (sent, flushes) = (task.clone(), flushes.clone());
        tokio::spawn(async move {
            let Some(time) = disk.simulated_time() else { return };
            flusher.simulate(queue, &sent, time, &flushes).await;
        });
        (None, Some(task))
    } else {
        let thread = std::thread::Builder::new().name("flusher".into()).spawn(move || flusher.run(&queue));
        (Some(thread.map_err(|source| OpenError::io(dir, source))?), None)
    };
    Ok(Arc::new(Threaded {
        ops,
        committed: Mutex::default(),
        room,
        free_bytes_min: S::FREE_BYTES_MIN,
        thread: Mutex::new(thread),
        task,
        reader: Mutex::new(Some(Arc::new(reader))),
        path,
        identity: Mutex::new(identity),
        recovered: Mutex::new(Some(recovered)),
        flushes,
        failed,
    }))
}

impl<R> Threaded<R> {
    fn reader(&self) -> Option<Arc<R>> {
        self.reader.lock().clone()
    }

    fn send(&self, write: Write, done: Option<Done>) {
        self.send_committed();
        self.send_op(Op::Write(write, done));
    }

    fn send_op(&self, op: Op) {
        // Sending fails only after `close`.
        if let Err(unsent) = self.ops.send(op) {
            unsent.0.fail("the log was closed");
        }
        self.wake_task();
    }

    fn send_committed(&self) {
        if let Some(write) = self.committed.lock().take() {
            // This fails only after `close`.
            let _ = self.ops.send(Op::Write(write, None));
        }
    }

    fn wake_task(&self) {
        if let Some(task) = &self.task {
            task.notify_one();
        }
    }

    fn stop(&self) {
        self.reader.lock().take();
        self.room.close();
        self.send_committed();
        // This fails if the flusher has stopped already.
        let _ = self.ops.send(Op::Close);
        self.wake_task();
        if let Some(thread) = self.thread.lock().take() {
            // If the flusher panicked, `failed` has reported it.
            let _ = thread.join();
        }
    }
}

impl<R: Reader> Engine for Threaded<R> {
    fn path(&self) -> PathBuf {
        self.path.clone()
    }

    fn identity(&self) -> Option<Identity> {
        self.identity.lock().clone()
    }

    fn load(&self) -> Result<Recovered, OpenError> {
        let recovered = self.recovered.lock().take();
        recovered.ok_or_else(|| OpenError::io(&self.path, io::Error::other("the log was already loaded")))
    }

    fn append(&self, first: u64, records: Vec<Record>, done: Done) {
        self.send(Write::Append { first, records }, Some(done));
    }

    fn truncate_after(&self, last: Option<u64>) {
        self.send(Write::Truncate { last }, None);
    }

    fn purge_to(&self, point: LogPoint) {
        self.send(Write::Purge { point }, None);
    }

    fn save_vote(&self, vote: SavedVote, done: Done) {
        self.send(Write::Vote(vote), Some(done));
    }

    fn save_committed(&self, committed: Option<LogPoint>) {
        *self.committed.lock() = Some(Write::Committed(committed));
    }

    fn save_identity(&self, identity: Identity, done: Done) {
        *self.identity.lock() = Some(identity.clone());
        self.send(Write::Identity(Box::new(identity)), Some(done));
    }

    fn flush_again(&self, done: Done) {
        self.send(Write::Nothing, Some(done));
    }

    fn check_files(&self, done: Done) {
        self.send_op(Op::CheckFiles(done));
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        self.reader().ok_or_else(|| io::Error::other("the log was closed"))?.read(range, bytes_max)
    }

    fn scrub(&self, position: u64, pause: Duration) -> Option<u64> {
        self.reader()?.scrub(position, pause)
    }

    fn damage(&self) -> Option<Damage> {
        self.reader()?.damage()
    }

    fn repairs(&self) -> u64 {
        self.reader().map_or(0, |reader| reader.repairs())
    }

    fn space_factor(&self) -> u64 {
        R::SPACE_FACTOR
    }

    fn blocks(&self) -> bool {
        self.task.is_none()
    }

    fn free_bytes_min(&self) -> u64 {
        self.free_bytes_min
    }

    fn flushes(&self) -> &FlushMeter {
        &self.flushes
    }

    fn failed(&self) -> watch::Receiver<Option<String>> {
        self.failed.clone()
    }

    fn close(&self) {
        self.stop();
    }
}

impl<R> Drop for Threaded<R> {
    fn drop(&mut self) {
        self.stop();
    }
}
