//! Stores the Raft log in memory, for tests and simulations. In a simulated crash, this engine loses everything that
//! wasn't synced, as a disk can in a power failure.
//!
//! Tests set how long an fsync takes. Operations that wait at the same time share an fsync. The engine uses tokio's
//! clock, and no threads.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Done, Engine, Identity, LogPoint, Record, Recovered, SavedVote, TAIL_BYTES};
use crate::error::OpenError;
use crate::flush_meter::FlushMeter;
use crate::log_sizes::LogSizes;

/// A running fsync notices a change of the delay after this time.
const DELAY_CHECK: Duration = Duration::from_millis(100);

/// A log in memory. Clones share it.
#[derive(Clone)]
pub struct MemoryEngine {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    flushes: FlushMeter,
    fail: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct State {
    durable: Durable,
    /// Operations that wait for an fsync. The fsync applies them to `durable`.
    queue: VecDeque<Op>,
    /// Whether a flush task is running.
    flushing: bool,
    /// Set by `crash`. Operations have no effect from then on.
    crashed: bool,
    /// The error that was passed to `MemoryEngine::fail`.
    failed: Option<String>,
    /// Duration of an fsync.
    delay: Duration,
    /// The identity that was saved last, even if it isn't durable yet.
    identity: Option<Identity>,
}

/// The data that survives a crash.
#[derive(Clone, Default)]
struct Durable {
    /// The index of the first record.
    first: u64,
    records: VecDeque<Record>,
    vote: Option<SavedVote>,
    purged: Option<LogPoint>,
    committed: Option<LogPoint>,
    identity: Option<Identity>,
}

enum Op {
    Append { first: u64, records: Vec<Record>, done: Done },
    Truncate { last: Option<u64> },
    Purge { point: LogPoint },
    Vote { vote: SavedVote, done: Done },
    Committed { committed: Option<LogPoint> },
    Identity { identity: Box<Identity>, done: Done },
}

impl MemoryEngine {
    /// Creates an empty log whose fsyncs take `delay`. If it is zero, everything is durable immediately.
    pub fn new(delay: Duration) -> Self {
        Self::from_durable(Durable::default(), delay)
    }

    fn from_durable(durable: Durable, delay: Duration) -> Self {
        let identity = durable.identity.clone();
        let state = State { durable, delay, identity, ..State::default() };
        let shared =
            Shared { state: Mutex::new(state), flushes: FlushMeter::default(), fail: watch::channel(None).0 };
        Self { shared: Arc::new(shared) }
    }

    /// Simulates a power failure, and returns the engine for the restart. It contains only durable data. The old engine
    /// ignores all further operations.
    pub fn crash(&self) -> Self {
        let mut state = self.shared.state.lock();
        state.crashed = true;
        let unsynced = std::mem::take(&mut state.queue);
        let reopened = Self::from_durable(state.durable.clone(), state.delay);
        drop(state);
        // The process has ended, so the callbacks don't run.
        drop(unsynced);
        reopened
    }

    /// Sets the duration of the running fsync and of all later ones.
    pub fn set_delay(&self, delay: Duration) {
        self.shared.state.lock().delay = delay;
    }

    /// Simulates a disk error. All operations fail from now on.
    pub fn fail(&self, why: &str) {
        let why = why.to_owned();
        let mut state = self.shared.state.lock();
        state.failed = Some(why.clone());
        let failed = std::mem::take(&mut state.queue);
        drop(state);
        self.shared.fail.send_replace(Some(why.clone()));
        failed
            .into_iter()
            .filter_map(Op::into_callback)
            .for_each(|done| done(Err(io::Error::other(why.clone()))));
    }

    /// Makes `op` durable at once if fsyncs take no time. Otherwise queues it, and starts the flush task if `op` has a
    /// callback.
    fn submit(&self, op: Op) {
        let mut state = self.shared.state.lock();
        if state.crashed {
            return;
        }
        if let Some(why) = state.failed.clone() {
            drop(state);
            if let Some(done) = op.into_callback() {
                done(Err(io::Error::other(why)));
            }
            return;
        }
        if state.delay.is_zero() && state.queue.is_empty() && !state.flushing {
            let done = state.durable.apply(op);
            drop(state);
            self.shared.flushes.record(Duration::ZERO);
            if let Some(done) = done {
                done(Ok(()));
            }
            return;
        }
        // Nobody waits for an operation without a callback, so it starts no fsync. It stays queued until another
        // operation starts one.
        let has_callback = op.has_callback();
        state.queue.push_back(op);
        if has_callback && !state.flushing {
            state.flushing = true;
            drop(state);
            tokio::spawn(self.clone().flush());
        }
    }

    /// Simulates fsyncs until no operation waits for one.
    async fn flush(self) {
        loop {
            // Operations that are added during this fsync wait for the next one.
            let count = self.shared.state.lock().queue.len();
            let began = tokio::time::Instant::now();
            self.shared.flushes.begin();
            let rest = || self.shared.state.lock().delay.saturating_sub(began.elapsed());
            while !rest().is_zero() {
                tokio::time::sleep(rest().min(DELAY_CHECK)).await;
            }
            let (dones, more) = {
                let mut state = self.shared.state.lock();
                if state.crashed || state.failed.is_some() {
                    return;
                }
                let group: Vec<_> = state.queue.drain(..count).collect();
                let dones: Vec<_> = group.into_iter().filter_map(|op| state.durable.apply(op)).collect();
                let more = state.queue.iter().any(Op::has_callback);
                state.flushing = more;
                (dones, more)
            };
            self.shared.flushes.record(began.elapsed());
            dones.into_iter().for_each(|done| done(Ok(())));
            if !more {
                return;
            }
        }
    }
}

impl Op {
    fn into_callback(self) -> Option<Done> {
        match self {
            Self::Append { done, .. } | Self::Vote { done, .. } | Self::Identity { done, .. } => Some(done),
            Self::Truncate { .. } | Self::Purge { .. } | Self::Committed { .. } => None,
        }
    }

    fn has_callback(&self) -> bool {
        match self {
            Self::Append { .. } | Self::Vote { .. } | Self::Identity { .. } => true,
            Self::Truncate { .. } | Self::Purge { .. } | Self::Committed { .. } => false,
        }
    }
}

impl Durable {
    /// Applies `op`, and returns its callback. The caller runs the callback after it has unlocked the state.
    fn apply(&mut self, op: Op) -> Option<Done> {
        match op {
            Op::Append { first, records, done } => {
                if self.records.is_empty() {
                    self.first = first;
                }
                assert_eq!(
                    self.first + self.records.len() as u64,
                    first,
                    "appended entries must directly follow the last entry"
                );
                self.records.extend(records);
                Some(done)
            }
            Op::Truncate { last } => {
                let keep = last.map_or(0, |last| (last + 1).saturating_sub(self.first));
                self.records.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
                None
            }
            Op::Purge { point } => {
                let purged_count =
                    (point.index + 1).saturating_sub(self.first).min(self.records.len() as u64);
                self.records.drain(..usize::try_from(purged_count).unwrap_or(usize::MAX));
                self.first = (self.first + purged_count).max(point.index + 1);
                self.purged = Some(point);
                None
            }
            Op::Vote { vote, done } => {
                self.vote = Some(vote);
                Some(done)
            }
            Op::Committed { committed } => {
                self.committed = committed;
                None
            }
            Op::Identity { identity, done } => {
                self.identity = Some(*identity);
                Some(done)
            }
        }
    }

    fn recovered(&self) -> Recovered {
        let mut bytes = 0;
        let newest = self.records.iter().rev().take_while(|record| {
            bytes += record.stored_bytes();
            bytes <= TAIL_BYTES
        });
        let count = newest.count().max(1).min(self.records.len());
        let next_index = self.first + self.records.len() as u64;
        let mut sizes = LogSizes::default();
        for (index, record) in (self.first..).zip(&self.records) {
            sizes.append(index..index + 1, record.stored_bytes() as u64);
        }
        Recovered {
            sizes,
            vote: self.vote,
            purged: self.purged,
            committed: self.committed,
            log: (!self.records.is_empty()).then(|| (self.first, next_index - 1)),
            tail: self.records.iter().skip(self.records.len() - count).cloned().collect(),
        }
    }
}

impl Engine for MemoryEngine {
    fn path(&self) -> PathBuf {
        "the log in memory".into()
    }

    fn identity(&self) -> Option<Identity> {
        self.shared.state.lock().identity.clone()
    }

    fn load(&self) -> Result<Recovered, OpenError> {
        Ok(self.shared.state.lock().durable.recovered())
    }

    fn append(&self, first: u64, records: Vec<Record>, done: Done) {
        self.submit(Op::Append { first, records, done });
    }

    fn truncate_after(&self, last: Option<u64>) {
        self.submit(Op::Truncate { last });
    }

    fn purge_to(&self, point: LogPoint) {
        self.submit(Op::Purge { point });
    }

    fn save_vote(&self, vote: SavedVote, done: Done) {
        self.submit(Op::Vote { vote, done });
    }

    fn save_committed(&self, committed: Option<LogPoint>) {
        self.submit(Op::Committed { committed });
    }

    fn save_identity(&self, identity: Identity, done: Done) {
        self.shared.state.lock().identity = Some(identity.clone());
        self.submit(Op::Identity { identity: Box::new(identity), done });
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        let state = self.shared.state.lock();
        let durable = &state.durable;
        let missing =
            || io::Error::new(io::ErrorKind::NotFound, format!("entry {} is not in the log", range.start));
        let skip = range.start.checked_sub(durable.first).ok_or_else(missing)?;
        let mut bytes = 0;
        let records: Vec<_> = durable
            .records
            .iter()
            .skip(usize::try_from(skip).unwrap_or(usize::MAX))
            .take(usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX))
            .enumerate()
            .take_while(|(at, record)| {
                bytes += record.stored_bytes();
                *at == 0 || bytes <= bytes_max
            })
            .map(|(_, record)| record.clone())
            .collect();
        if records.is_empty() { Err(missing()) } else { Ok(records) }
    }

    fn blocks(&self) -> bool {
        false
    }

    fn free_bytes_min(&self) -> u64 {
        0
    }

    fn flushes(&self) -> &FlushMeter {
        &self.shared.flushes
    }

    fn failed(&self) -> watch::Receiver<Option<String>> {
        self.shared.fail.subscribe()
    }

    fn close(&self) {}
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::engine::RecordKind;

    fn records(count: usize) -> Vec<Record> {
        vec![Record { term: 1, kind: RecordKind::Blank, body: Default::default() }; count]
    }

    fn append(engine: &MemoryEngine, first: u64, count: usize) -> oneshot::Receiver<io::Result<()>> {
        let (sender, receiver) = oneshot::channel();
        let done = move |result| {
            let _ = sender.send(result);
        };
        engine.append(first, records(count), Box::new(done));
        receiver
    }

    #[tokio::test(start_paused = true)]
    async fn a_crash_loses_only_entries_without_fsync() {
        let engine = MemoryEngine::new(Duration::from_millis(5));
        append(&engine, 1, 3).await.expect("the callback runs").expect("the entries are durable");
        let lost = append(&engine, 4, 2);
        let reopened = engine.crash();
        assert!(lost.await.is_err(), "the callback ran after the crash");
        assert_eq!(reopened.load().expect("the log loads").log, Some((1, 3)));
        append(&engine, 4, 1).await.expect_err("a crashed engine ignores operations");
        assert_eq!(reopened.load().expect("the log loads").log, Some((1, 3)));
    }

    #[tokio::test(start_paused = true)]
    async fn all_operations_fail_after_a_disk_error() {
        let engine = MemoryEngine::new(Duration::from_millis(5));
        let waiting = append(&engine, 1, 1);
        engine.fail("no space left");
        assert!(waiting.await.expect("the callback runs").is_err());
        assert!(append(&engine, 1, 1).await.expect("the callback runs").is_err());
        assert_eq!(engine.failed().borrow().as_deref(), Some("no space left"));
    }
}
