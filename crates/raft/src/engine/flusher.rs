//! Runs the thread that writes the log for the disk-based storage engines. Operations that are queued at the same time
//! form a *group*, and share one fsync (group commit).
//!
//! The thread never delays an fsync to get a larger group. A group is whatever has queued up while the previous fsync
//! ran. No operation is reported as durable before its fsync, and all operations fail after the first error.
//!
//! `Flusher::run` is the loop of the thread. On a simulated disk, a task runs `Flusher::simulate` instead.
//! Each engine implements `Store` to write its own file format.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc::Receiver;

use futures_util::FutureExt;
use palisade_host::DiskTime;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::{Done, Identity, LogPoint, Record, SavedVote};
use crate::flush_meter::FlushMeter;

/// An operation of [`Engine`](super::Engine).
pub(super) enum Write {
    Append {
        first: u64,
        records: Vec<Record>,
    },
    Truncate {
        last: Option<u64>,
    },
    Purge {
        point: LogPoint,
    },
    Vote(SavedVote),
    Committed(Option<LogPoint>),
    Identity(Box<Identity>),
    /// Changes nothing, but makes the commit reach the disk.
    Nothing,
}

/// A message to the flusher thread. A write has a callback if its caller waits until it is durable.
pub(super) enum Op {
    Write(Write, Option<Done>),
    CheckFiles(Done),
    Close,
}

impl Op {
    /// Calls the callback of the operation with an error, if it has a callback. That of `CheckFiles` is dropped instead, because
    /// its error would mean that a file is missing.
    pub(super) fn fail(self, why: &str) {
        if let Self::Write(_, Some(done)) = self {
            done(Err(io::Error::other(why.to_owned())));
        }
    }
}

/// The part of an engine that writes its files. Only the flusher thread uses it.
pub(super) trait Store: Send + 'static {
    /// See `Engine::free_bytes_min`.
    const FREE_BYTES_MIN: u64;

    /// Adds an operation to the current group. It is durable after the next [`commit`](Self::commit).
    fn add(&mut self, write: Write) -> io::Result<()>;

    /// Returns whether the group has reached its maximum size.
    fn is_full(&self) -> bool;

    /// Writes the group, and waits until it is durable.
    fn commit(&mut self) -> io::Result<()>;

    /// See `Engine::check_files`.
    fn check_files(&self) -> io::Result<()>;

    /// Called after an error. The store must not write or sync anything from now on, not even when it is dropped.
    fn abandon(&mut self) {}
}

/// Adds the name of a file to an error of `Store::check_files`.
pub(super) fn naming(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(super) struct Flusher<S> {
    store: S,
    /// The callbacks of the operations in the current group.
    dones: Vec<Done>,
    /// Reports the first error to the users of the engine.
    fail: watch::Sender<Option<String>>,
    /// The first error. All later operations fail with it.
    failed: Option<String>,
}

impl<S: Store> Flusher<S> {
    pub(super) fn new(store: S, fail: watch::Sender<Option<String>>) -> Self {
        Self { store, dones: Vec::new(), fail, failed: None }
    }

    /// Writes the operations from `queue`, group by group, until the engine is closed.
    pub(super) fn run(mut self, queue: &Receiver<Op>) {
        while let Ok(op) = queue.recv() {
            let closing = self.add_group(op, queue);
            if self.needs_commit(closing) {
                self.guard(S::commit);
            }
            self.report();
            if closing {
                return;
            }
        }
    }

    /// Does the same as `run`, but lets simulated time pass where the thread would block. `sent` announces new operations.
    pub(super) async fn simulate(
        mut self,
        queue: Receiver<Op>,
        sent: &Notify,
        time: &dyn DiskTime,
        flushes: &FlushMeter,
    ) {
        loop {
            let Ok(op) = queue.try_recv() else {
                sent.notified().await;
                continue;
            };
            let closing = self.add_group(op, &queue);
            if self.needs_commit(closing) {
                let began = Instant::now();
                wait_for_room(time, flushes).await;
                flushes.begin();
                time.flush().await;
                self.guard(S::commit);
                wait_for_room(time, flushes).await;
                flushes.record(began.elapsed());
            }
            self.report();
            if closing {
                return;
            }
        }
    }

    /// Adds `first` and the waiting operations to the store. Returns whether the engine is being closed.
    fn add_group(&mut self, first: Op, queue: &Receiver<Op>) -> bool {
        let mut next = Some(first);
        while let Some(op) = next {
            match (op, &self.failed) {
                (Op::Close, _) => return true,
                (Op::Write(write, done), None) => {
                    self.dones.extend(done);
                    self.guard(|store| store.add(write));
                }
                (Op::CheckFiles(done), None) => done(self.store.check_files()),
                (op, Some(why)) => op.fail(why),
            }
            let full = self.failed.is_none() && self.store.is_full();
            next = if full { None } else { queue.try_recv().ok() };
        }
        false
    }

    /// Operations without a callback wait for the next group that has one, or until the log is closed.
    fn needs_commit(&self, closing: bool) -> bool {
        self.failed.is_none() && (closing || !self.dones.is_empty())
    }

    /// Runs `step`. If it fails or panics, all later operations fail as well.
    fn guard(&mut self, step: impl FnOnce(&mut S) -> io::Result<()>) {
        let why = match catch_unwind(AssertUnwindSafe(|| step(&mut self.store))) {
            Ok(Ok(())) => return,
            Ok(Err(error)) => format!("could not write the log: {error}"),
            Err(_) => "could not write the log: the store panicked".to_owned(),
        };
        tracing::error!(why, "the storage failed");
        self.store.abandon();
        self.fail.send_replace(Some(why.clone()));
        self.failed = Some(why);
    }

    /// Calls the callbacks of the group.
    fn report(&mut self) {
        for done in self.dones.drain(..) {
            done(match &self.failed {
                None => Ok(()),
                Some(why) => Err(io::Error::other(why.clone())),
            });
        }
    }
}

/// `Room::wait` can't block on a simulated disk, and returns at once. This makes up for its wait, and reports it in the same way.
async fn wait_for_room(time: &dyn DiskTime, flushes: &FlushMeter) {
    let mut pauses = time.pauses();
    if (&mut pauses).now_or_never().is_none() {
        flushes.set_waits_for_room(true);
        pauses.await;
        flushes.set_waits_for_room(false);
    }
}
