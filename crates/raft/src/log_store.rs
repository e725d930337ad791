//! Stores openraft's log and vote in an [`Engine`], and keeps the newest entries in memory.
//!
//! `LogStore` implements openraft's `RaftLogStorage`. The entries in memory are called the *window* (`log_window.rs`).
//!
//! Appending doesn't wait for the disk, unless too many entries do: the engine calls back when they are durable. Only two
//! operations always wait for the disk: saving a vote, and reading entries that are older than the window.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::{LogState, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};

use crate::codec::peer::APPEND_BYTES_MAX;
use crate::elections::Elections;
use crate::engine::{Engine, LogPoint, Record, Recovered};
use crate::log_sizes::LogSizes;
use crate::log_window::LogWindow;
use crate::types::{Entry, LogId, Types, Vote};

/// Maximum size of the entries that wait for the disk. If a leader's disk hangs, its followers still commit its entries, so
/// `raft_replica/admission.rs` doesn't limit them.
const UNFLUSHED_BYTES_MAX: u32 = 64 << 20;
/// Each append counts as at least this many bytes, so at most 16,384 of them wait.
const APPEND_BYTES_MIN: u32 = 4 << 10;
/// What an engine stores with each append besides the entries, at most.
const APPEND_OVERHEAD: u64 = 96;
/// Time between two attempts to read a damaged entry for a follower.
const DAMAGE_RETRY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(crate) struct LogStore {
    /// One permit for each byte that may still wait for the disk.
    unflushed: Arc<Semaphore>,
    engine: Arc<dyn Engine>,
    elections: Arc<Elections>,
    state: Arc<Mutex<State>>,
    pub(crate) sizes: Arc<Mutex<LogSizes>>,
}

struct State {
    window: LogWindow,
    /// The last entry that was purged.
    purged: Option<LogPoint>,
    /// The last entry that is known to be committed.
    committed: Option<LogPoint>,
    vote: Option<Vote>,
    /// Number of truncations so far. An append can complete after its entries were truncated and replaced by others
    /// with the same indexes. Its callback sees that this number has changed, and doesn't mark the new entries as
    /// durable.
    truncations: u64,
}

impl LogStore {
    pub(crate) fn new(engine: Arc<dyn Engine>, mut recovered: Recovered, elections: Arc<Elections>) -> Self {
        let state = State {
            window: LogWindow::new(&mut recovered),
            purged: recovered.purged,
            committed: recovered.committed,
            vote: recovered.vote.map(Into::into),
            truncations: 0,
        };
        let unflushed = Arc::new(Semaphore::new(UNFLUSHED_BYTES_MAX as usize));
        let sizes = Arc::new(Mutex::new(recovered.sizes));
        Self { unflushed, engine, elections, state: Arc::new(Mutex::new(state)), sizes }
    }

    /// Returns the first entries of `range` that are in the log, with a total of about `bytes_max` bytes. The first
    /// entry is returned even if it is larger.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        // Purged entries are skipped. A snapshot covers them.
        let mut next = range.start.max(self.state.lock().window.span().start);
        let mut entries = Vec::new();
        let mut bytes = 0;
        // Each iteration reads either older entries from the engine, or the newest ones from the window. The window is
        // the end of the log, so the loop ends after reading from it.
        loop {
            let bytes_left = bytes_max.saturating_sub(bytes);
            // Either the range to read from the engine, or an empty range and the records from the window.
            let (on_disk, records) = {
                let state = self.state.lock();
                let end = range.end.min(state.window.end());
                if next >= end || (bytes_left == 0 && !entries.is_empty()) {
                    return Ok(entries);
                }
                let first = state.window.first();
                if next >= first {
                    (next..next, state.window.read(next..end, bytes_left))
                } else {
                    (next..end.min(first), Vec::new())
                }
            };
            let in_memory = on_disk.is_empty();
            let records = if in_memory { Ok(records) } else { self.read_engine(on_disk, bytes_left).await };
            // A purge can overtake a read from the engine. That is no error of the disk.
            let start = self.state.lock().window.span().start;
            if !in_memory && start > next {
                (next, bytes) = (start, 0);
                entries.clear();
                continue;
            }
            let records = records?;
            for (index, record) in (next..).zip(&records) {
                bytes += record.stored_bytes();
                entries.push(record.to_entry(index).map_err(io::Error::other)?);
            }
            next += records.len() as u64;
            if in_memory {
                return Ok(entries);
            }
        }
    }

    async fn read_engine(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        if !self.engine.blocks() {
            return self.engine.read(range, bytes_max);
        }
        let engine = self.engine.clone();
        tokio::task::spawn_blocking(move || engine.read(range, bytes_max)).await.map_err(io::Error::other)?
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start..end, usize::MAX).await
    }

    /// Only the replication calls this. An error would stop the node, and it couldn't start again with a damaged entry. So the
    /// follower gets heartbeats until the repair has purged the entry, and then a snapshot.
    ///
    /// openraft's contract forbids the empty result, but openraft sends a heartbeat for it. Waiting for the repair instead would
    /// deadlock, because a purge waits for this read. `tests/cluster/faults/damaged_log.rs` fails if openraft becomes stricter.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        match self.read(start..end, APPEND_BYTES_MAX).await {
            Err(_) if self.engine.damage().is_some_and(|damage| damage.is_repairable) => {
                sleep(DAMAGE_RETRY).await;
                Ok(Vec::new())
            }
            read => read,
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.state.lock().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.state.lock();
        let purged: Option<LogId> = state.purged.map(Into::into);
        let last = state.window.last().map(Into::into).or(purged);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        let done = move |result| {
            // This fails if openraft has stopped.
            let _ = sender.send(result);
        };
        let began = Instant::now();
        self.engine.save_vote((*vote).into(), Box::new(done));
        receiver.await.unwrap_or_else(|_| Err(io::Error::other("the log was closed")))?;
        self.elections.note_vote(began.elapsed());
        self.state.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let committed = committed.map(LogPoint::from);
        self.state.lock().committed = committed;
        self.engine.save_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.state.lock().committed.map(Into::into))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut first = None;
        let records: Vec<_> = entries
            .into_iter()
            .map(|entry| {
                first.get_or_insert(entry.log_id.index);
                Record::from_entry(&entry)
            })
            .collect();
        let Some(first) = first else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let bytes =
            u32::try_from(records.iter().map(Record::stored_bytes).sum::<usize>()).unwrap_or(u32::MAX);
        let space =
            self.unflushed.clone().acquire_many_owned(bytes.clamp(APPEND_BYTES_MIN, UNFLUSHED_BYTES_MAX));
        let space = space.await.map_err(io::Error::other)?;
        let end = first + records.len() as u64;
        let truncations = {
            let mut state = self.state.lock();
            let span = state.window.span();
            if !span.is_empty() && span.end != first {
                return Err(io::Error::other(format!(
                    "entry {first} does not follow entry {}",
                    span.end - 1
                )));
            }
            state.window.push(first, &records);
            state.truncations
        };
        self.sizes.lock().append(first..end, u64::from(bytes) + APPEND_OVERHEAD);
        let state = self.state.clone();
        let done = move |result: io::Result<()>| {
            if result.is_ok() {
                let mut state = state.lock();
                if state.truncations == truncations {
                    state.window.mark_durable(end);
                }
            }
            drop(space);
            callback.io_completed(result);
        };
        self.engine.append(first, records, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let last = last.map(|id| id.index);
        let refill = {
            let mut state = self.state.lock();
            state.truncations += 1;
            state.window.truncate(last.map_or(0, |last| last + 1));
            state.window.needs_refill()
        };
        self.sizes.lock().truncate(last.map_or(0, |last| last + 1));
        self.engine.truncate_after(last);
        // If the truncation emptied the window, read the last remaining entries from the engine, because
        // `get_log_state` takes the last entry from the window. The engine has them, because only durable entries leave
        // the window.
        if let Some(range) = refill {
            let records = self.read_engine(range.clone(), usize::MAX).await?;
            self.state.lock().window.refill(range.start, records);
        }
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let point = LogPoint::from(upto);
        {
            let mut state = self.state.lock();
            state.purged = state.purged.max(Some(point));
            state.window.purge(point.index + 1);
        }
        self.sizes.lock().purge(point.index + 1);
        self.engine.purge_to(point);
        Ok(())
    }
}
