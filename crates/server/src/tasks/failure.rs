//! The fatal problems that a task can report.

use palisade_core::ids::RaftIndex;
use palisade_raft::ReplicaFailure;

use crate::members::JoinError;

/// The reason why a running node ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The storage or the replicated log failed. The node ends, because it can't trust its own data.
    #[error("the node stopped: {0}")]
    Replica(ReplicaFailure),
    /// The replicated log panicked, and the attempt to restart the node within the same process failed.
    #[error("the replicated log panicked, and the node could not restart: {0}")]
    Restart(String),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(
        "the lock table of this node differs from that of the majority at entry {0}. Move the data directory away, keep it \
         for a bug report, and start the node again; it then joins as a new node"
    )]
    StateDiffers(RaftIndex),
    #[error(
        "the lock tables of the voters differ at entry {0}, and none has a majority. Keep the data directories for a bug \
         report, and follow `palisade help lost-quorum`"
    )]
    NoCommonState(RaftIndex),
    #[error("a listener stopped: {0}")]
    Listener(String),
}

impl Failure {
    /// Returns whether the leader has sent data that needs a newer program.
    pub fn is_too_old(&self) -> bool {
        matches!(self, Self::Replica(ReplicaFailure::TooOld(_)))
    }
}
