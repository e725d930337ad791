//! Storage engines for the log, the vote and the identity of a node.
//!
//! Start with the trait [`Engine`]. Its write operations take effect in the order of the calls, and don't wait for the
//! disk. Some of them take a callback, `done`. When `done` is called with `Ok`, that operation and all earlier ones are
//! durable.
//!
//! After the first write error, an engine fails all further writes (docs/internals/spec.md, section 11). It never retries,
//! because the operating system may discard the data of a failed fsync. A second fsync would then succeed, although the
//! data is lost. A full disk is no such error: the engine waits for room (`room`).
//!
//! The default engine is in `segments`. `sled` is the older one, and [`memory`] is for tests. The two engines on disk
//! share three modules: `threaded` implements `Engine` for them, `flusher` runs the thread that writes, and `flushed`
//! detects a log that has lost its end.

mod flushed;
mod flusher;
mod kind;
pub mod memory;
mod room;
mod segments;
mod sled;
mod slow_read;
mod threaded;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{ClusterId, ClusterName, NodeId, NodeName};
use palisade_core::token::TokenBase;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

pub use self::kind::EngineKind;
pub(crate) use self::room::is_full;
pub use self::segments::open_segments_on;
pub(crate) use self::slow_read::PIECE_BYTES;
pub use crate::codec::log::{Record, RecordKind};
use crate::error::OpenError;
use crate::flush_meter::FlushMeter;
use crate::log_sizes::LogSizes;
use crate::types::{LogId, Vote, log_id};

/// Called when an operation is durable or has failed.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The node that the data belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// A random number that the node chooses when it first starts.
    pub node: NodeId,
    pub name: NodeName,
    pub cluster: ClusterName,
    /// `None` until the node has applied the bootstrap of the cluster.
    pub cluster_id: Option<ClusterId>,
    /// Identifies the incarnation of the cluster. It is set together with `cluster_id`.
    pub token_base: Option<TokenBase>,
    /// True once the node knows that a committed entry lists it as a member. It stays true after a removal.
    pub has_joined: bool,
}

impl Identity {
    /// Returns the identity of a node that belongs to no cluster yet.
    pub fn new(node: NodeId, name: NodeName, cluster: ClusterName) -> Self {
        Self { node, name, cluster, cluster_id: None, token_base: None, has_joined: false }
    }
}

/// The term and the index of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPoint {
    pub term: u64,
    pub index: u64,
}

impl From<LogId> for LogPoint {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

impl From<&LogId> for LogPoint {
    fn from(id: &LogId) -> Self {
        (*id).into()
    }
}

impl From<LogPoint> for LogId {
    fn from(point: LogPoint) -> Self {
        log_id(point.term, point.index)
    }
}

/// A node's vote in a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedVote {
    pub term: u64,
    /// The node that got the vote.
    pub node: u64,
    /// Whether a majority has voted for `node`, which makes it the leader of the term. openraft calls this `committed`.
    pub granted: bool,
}

impl From<Vote> for SavedVote {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, granted: vote.committed }
    }
}

impl From<SavedVote> for Vote {
    fn from(saved: SavedVote) -> Self {
        let leader_id = openraft::vote::leader_id_std::LeaderId { term: saved.term, voted_for: saved.node };
        Self { leader_id, committed: saved.granted }
    }
}

/// The data that an engine finds in its storage when it is opened.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    pub vote: Option<SavedVote>,
    /// The last entry that was purged from the log. A snapshot covers it.
    pub purged: Option<LogPoint>,
    /// The last entry that was known to be committed. More entries may be committed.
    pub committed: Option<LogPoint>,
    /// The first and the last index of the log. `None` if it is empty.
    pub log: Option<(u64, u64)>,
    /// The newest entries in the order of the log, with a total size of at most [`TAIL_BYTES`].
    pub tail: Vec<Record>,
    pub sizes: LogSizes,
}

/// Damage that a running engine has found in its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Names the file, and says what is wrong.
    pub why: String,
    pub is_repairable: bool,
    /// The engine can delete a damaged file once all entries before this index are purged.
    pub purge_before: Option<u64>,
}

/// Total size of the newest entries that a replica keeps in memory. This is enough for about 10,000 entries. For
/// followers that are further behind, the leader reads from the disk.
pub const TAIL_BYTES: usize = 1 << 20;

/// A durable log.
pub trait Engine: Send + Sync + 'static {
    /// Returns the location of the data, for error messages.
    fn path(&self) -> PathBuf;

    /// Returns `None` if no identity was saved yet.
    fn identity(&self) -> Option<Identity>;

    /// Returns the data that was stored when the engine was opened. Can be called only once.
    fn load(&self) -> Result<Recovered, OpenError>;

    /// Appends entries. The first one has the index `first`.
    fn append(&self, first: u64, records: Vec<Record>, done: Done);

    /// Removes all entries after `last`, or the whole log if it is `None`. This becomes durable with the next operation
    /// that has a `done`.
    fn truncate_after(&self, last: Option<u64>);

    /// Removes all entries up to and including `point`. If the leader has sent a snapshot, `point` can be beyond the
    /// end of the log. This becomes durable with the next operation that has a `done`.
    fn purge_to(&self, point: LogPoint);

    fn save_vote(&self, vote: SavedVote, done: Done);

    /// Saves the last entry that is known to be committed. This becomes durable with the next operation that has a
    /// `done`.
    fn save_committed(&self, committed: Option<LogPoint>);

    fn save_identity(&self, identity: Identity, done: Done);

    /// Flushes the log although nothing has changed, to test the disk. The log doesn't grow by that. If the file that is being
    /// written is damaged, the engine continues in a new one.
    fn flush_again(&self, done: Done) {
        done(Ok(()));
    }

    /// Checks that a restart would find the files that this engine writes to. An error names a file, and doesn't stop the engine.
    /// An engine that has stopped drops `done`.
    fn check_files(&self, done: Done) {
        done(Ok(()));
    }

    /// Reads one part of the files from the disk, and looks for [`damage`](Self::damage). The first part has the position 0.
    /// Returns the position of the next one, if there is any. This blocks for `pause` after each small read.
    fn scrub(&self, _position: u64, _pause: Duration) -> Option<u64> {
        None
    }

    /// Returns the damage that `scrub` or `read` has found, until it is repaired.
    fn damage(&self) -> Option<Damage> {
        None
    }

    /// Returns how many damaged files this engine has replaced since it was opened.
    fn repairs(&self) -> u64 {
        0
    }

    /// Returns how many bytes of the disk one byte of the log can take.
    fn space_factor(&self) -> u64 {
        1
    }

    /// Reads durable entries from the start of `range`, up to a total size of `bytes_max`. The first entry is returned
    /// even if it is larger. Fails if the first entry isn't in the log. This can block.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>>;

    /// Returns whether [`read`](Self::read) and [`close`](Self::close) can block. If so, don't call them in
    /// asynchronous code.
    fn blocks(&self) -> bool;

    /// Returns the free disk space below which the log can't grow.
    fn free_bytes_min(&self) -> u64;

    /// Returns the durations of the fsyncs.
    fn flushes(&self) -> &FlushMeter;

    /// Returns a channel whose value changes from `None` to the message of the first write error. The node must stop
    /// then.
    fn failed(&self) -> watch::Receiver<Option<String>>;

    /// Waits until all operations are durable, and closes the files. All later operations fail.
    fn close(&self);
}

/// Saves `identity` and waits until it is durable.
pub async fn save_identity(engine: &Arc<dyn Engine>, identity: Identity) -> io::Result<()> {
    result_of(|done| engine.save_identity(identity, done)).await
}

/// Starts an operation of an engine, and waits for its result.
pub(crate) async fn result_of(start: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    // Sending fails if the caller no longer waits.
    start(Box::new(move |result| drop(sender.send(result))));
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the storage was closed")))
}

/// Starts an operation of an engine, and blocks until it is durable.
pub(crate) fn wait_for(start: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    start(Box::new(move |result| drop(sender.send(result))));
    receiver.recv().unwrap_or_else(|_| Err(io::Error::other("the storage was closed")))
}

#[cfg(test)]
mod tests;
