//! The errors of this crate. Callers get these instead of the deeply nested errors of openraft, the Raft library.

use std::io;
use std::path::PathBuf;

use palisade_core::ids::{ClusterId, NodeId};

use crate::codec::DecodeError;
use crate::version::TooOld;

/// The replica has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node has stopped")]
pub struct Stopped;

/// The reason why a replica failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaFailure {
    /// The storage failed, or contains an entry that can't be decoded. The data may be damaged, so the node exits
    /// instead of restarting by itself.
    #[error("{0}")]
    Storage(String),
    #[error(transparent)]
    TooOld(TooOld),
    /// openraft panicked. The storage is intact, as after `kill -9`, so the node can restart.
    #[error("the replicated log panicked")]
    Panicked,
}

/// The reason why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command isn't in the log. It is safe to send it to the leader.
    #[error("this node is not the leader, or cannot reach a majority")]
    NotLeader {
        /// The leader, if this node knows it. Also `None` if this node leads, but hasn't heard from a majority
        /// recently.
        leader: Option<NodeId>,
    },
    /// The command isn't in the log, because too many others are pending.
    #[error("too many commands wait for the log; try again later")]
    Overloaded,
    /// The command is larger than [`COMMAND_BYTES_MAX`](crate::COMMAND_BYTES_MAX).
    #[error("the command can have at most {max} bytes, but has {bytes}")]
    TooLarge { bytes: usize, max: usize },
    /// The command may have been committed, or may still be.
    #[error("the outcome is unknown; retry the request with the same number")]
    OutcomeUnknown,
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The reason why the leadership could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfirmError {
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// No majority responded in time. Or a majority responded, but this node didn't apply the committed entries in
    /// time.
    #[error("no majority responded in time")]
    NoQuorum,
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The reason why a cluster could not be bootstrapped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// This node isn't new: it already has a vote, a log or a snapshot.
    #[error("this node is already part of a cluster")]
    NotPristine,
    #[error("the list of members does not contain this node")]
    NotAMember,
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// The reason why the storage could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path} is in use by another process: {why}", path = path.display())]
    InUse { path: PathBuf, why: String },
    #[error("{path}: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    /// The stored data differs from what was written, or a part is missing.
    #[error(
        "{path} is damaged: {why}. This node may have lost acknowledged entries, so it must not continue with this data \
         (see \"A node lost its data\" in docs/operate/repair.md)",
        path = path.display()
    )]
    Damaged { path: PathBuf, why: String },
    #[error("{path} was written by a newer version of Palisade: {source}", path = path.display())]
    Newer { path: PathBuf, source: DecodeError },
    #[error(transparent)]
    TooOld(TooOld),
    /// The release 6f68d71 wrote the data. `cluster_id` is `None` if its node never became part of a cluster.
    #[error(
        "{path} was written by the first release 0.1.0 (6f68d71){of}. Keep the data directory, and stop all nodes. Then migrate \
         their directories with this command, in a Git clone of Palisade (see docs/operate/upgrade.md):\n\n  \
         cargo run --release --package palisade-migrate -- --out NEW_FOLDER DATA_DIR_1 DATA_DIR_2 DATA_DIR_3",
        path = path.display(),
        of = cluster_id.map(|id| format!(" for the cluster with the ID {id}")).unwrap_or_default()
    )]
    EarlierRelease { path: PathBuf, cluster_id: Option<ClusterId> },
}

impl OpenError {
    pub(crate) fn io(path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { path: path.into(), source }
    }

    pub(crate) fn damaged(path: impl Into<PathBuf>, why: impl ToString) -> Self {
        Self::Damaged { path: path.into(), why: why.to_string() }
    }

    pub(crate) fn decode(path: impl Into<PathBuf>, source: DecodeError) -> Self {
        match source {
            DecodeError::Newer { .. } => Self::Newer { path: path.into(), source },
            DecodeError::Damaged { .. } | DecodeError::TooLarge { .. } => Self::damaged(path, source),
        }
    }
}

/// The reason why a replica could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// [`save_identity`](crate::save_identity) must run before the replica starts. Otherwise the node could vote under
    /// an ID that it forgets in a crash.
    #[error("the storage does not contain the identity of a node")]
    NoIdentity,
    #[error("the storage belongs to node {recorded} of cluster {cluster}, not to this node")]
    OtherIdentity { recorded: NodeId, cluster: String },
    #[error("invalid settings: {0}")]
    Config(String),
    #[error("could not start openraft: {0}")]
    Raft(String),
}

/// The reason why `Replica::identify` could not get the name and the ID of another node.
#[derive(Debug, thiserror::Error)]
pub enum IdentifyError {
    #[error("could not reach {address}: {why}")]
    Unreachable { address: String, why: String },
    /// Something has responded, but not a peer port that this node can use. `why` says what to correct.
    #[error("could not use {address}: {why}")]
    Mismatch { address: String, why: String },
    /// The called node belongs to another cluster. Or it doesn't know the caller as a member, and the caller could not
    /// prove that it has the cluster key.
    #[error("{address} rejected the request: {why}")]
    Refused { address: String, why: String },
}
