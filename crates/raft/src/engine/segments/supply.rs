//! Provides files for new segments. A segment is one file of the log.
//!
//! `Supply` reuses files whose entries were purged, and creates new ones in advance on a separate thread. Creating a
//! file is slow, because it is filled with zeros and synced.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use palisade_host::SharedDisk;
use tokio::time::Instant;

use super::SPARES_MAX;
use super::segment_file::SegmentFile;

/// Time between two attempts to create a file in advance. Each one can fill the disk for a moment.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

enum Job {
    /// Creates a file with this number in its name.
    Create(u64),
    Remove(PathBuf),
    /// Makes the removals durable.
    SyncDirectory,
}

/// Does the jobs.
struct Worker {
    disk: SharedDisk,
    dir: PathBuf,
    bytes: u64,
    done: Sender<io::Result<SegmentFile>>,
}

impl Worker {
    fn run(&self, job: Job) {
        match job {
            Job::Create(name) => {
                // Sending can't fail, because `Supply` keeps the receiver until the worker has ended.
                let _ = self.done.send(SegmentFile::create(&*self.disk, &self.dir, name, self.bytes));
            }
            Job::Remove(path) => {
                if let Err(error) = self.disk.remove(&path) {
                    tracing::warn!(path = %path.display(), %error, "could not remove an unused segment");
                }
            }
            Job::SyncDirectory => {
                if let Err(error) = self.disk.sync_dir(&self.dir) {
                    tracing::warn!(%error, "could not sync the directory of the log");
                }
            }
        }
    }
}

pub(super) struct Supply {
    /// Size of each file.
    bytes: u64,
    free: VecDeque<Arc<SegmentFile>>,
    /// The number for the name of the next file that is created.
    next_name: u64,
    /// Whether the thread is creating a file.
    creating: bool,
    /// When the last attempt to create a file in advance failed. `None` if it succeeded.
    failed_at: Option<Instant>,
    /// Sends work to the thread. `drop` sets it to `None`, which ends the thread.
    jobs: Option<Sender<Job>>,
    /// Receives the results of `Job::Create`.
    created: Receiver<io::Result<SegmentFile>>,
    thread: Option<JoinHandle<()>>,
    /// Takes the place of the thread if the disk is simulated.
    worker: Option<Worker>,
}

impl Supply {
    /// Starts the thread. `free` contains unused files, in the order in which to use them.
    pub(super) fn start(
        disk: SharedDisk,
        dir: &Path,
        bytes: u64,
        free: impl IntoIterator<Item = Arc<SegmentFile>>,
        next_name: u64,
    ) -> io::Result<Self> {
        let (jobs, todo) = channel();
        let (done, created) = channel();
        let worker = Worker { disk, dir: dir.to_owned(), bytes, done };
        let (thread, worker) = if worker.disk.simulated_time().is_some() {
            (None, Some(worker))
        } else {
            let work = move || todo.into_iter().for_each(|job| worker.run(job));
            (Some(std::thread::Builder::new().name("segments".into()).spawn(work)?), None)
        };
        let mut supply = Self {
            bytes,
            free: VecDeque::new(),
            next_name,
            creating: false,
            failed_at: None,
            jobs: Some(jobs),
            created,
            thread,
            worker,
        };
        free.into_iter().for_each(|file| supply.put_back(file));
        Ok(supply)
    }

    /// Takes back a file that is no longer needed. Deletes it instead if `SPARES_MAX` files are already free, or if its
    /// size differs from the current segment size.
    pub(super) fn put_back(&mut self, file: Arc<SegmentFile>) {
        if file.bytes != self.bytes || self.free.len() >= SPARES_MAX {
            self.send(Job::Remove(file.path.clone()));
        } else {
            self.free.push_back(file);
        }
    }

    /// Deletes a free file instead of reusing it.
    pub(super) fn discard(&mut self, path: &Path) {
        self.collect();
        if let Some(at) = self.free.iter().position(|file| file.path == path) {
            self.free.remove(at);
            self.send(Job::Remove(path.to_owned()));
        }
        self.send(Job::SyncDirectory);
    }

    /// Collects the file that the thread has finished, if any.
    fn collect(&mut self) {
        if self.creating
            && let Ok(result) = self.created.try_recv()
        {
            self.creating = false;
            match result {
                Ok(file) => {
                    self.failed_at = None;
                    self.free.push_back(Arc::new(file));
                }
                // When the file is needed, `take` tries again, and returns the error if that fails too.
                Err(error) => {
                    if self.failed_at.replace(Instant::now()).is_none() {
                        tracing::warn!(%error, "could not create the next file of the log; make room before the current one is full");
                    }
                }
            }
        }
    }

    /// Starts creating a file in the background if none is free.
    pub(super) fn prepare(&mut self) {
        self.collect();
        if self.free.is_empty()
            && !self.creating
            && self.failed_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL)
        {
            self.create();
        }
    }

    /// Returns a free file. Waits until one is created if necessary.
    pub(super) fn take(&mut self) -> io::Result<Arc<SegmentFile>> {
        if let Some(file) = self.free.pop_front() {
            return Ok(file);
        }
        if !self.creating {
            self.create();
        }
        self.creating = false;
        let result = self.created.recv().map_err(io::Error::other)?;
        result.map(Arc::new)
    }

    fn create(&mut self) {
        self.creating = true;
        self.send(Job::Create(self.next_name));
        self.next_name += 1;
    }

    fn send(&self, job: Job) {
        if let Some(worker) = &self.worker {
            worker.run(job);
        } else if let Some(jobs) = &self.jobs {
            // The thread runs as long as the sender exists.
            let _ = jobs.send(job);
        }
    }
}

impl Drop for Supply {
    fn drop(&mut self) {
        self.jobs.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
