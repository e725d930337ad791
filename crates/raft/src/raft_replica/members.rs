//! Reads and changes the members of the cluster. The server decides which changes to make.
//!
//! This module also has what the server needs to detect that a node's disk was replaced by an old copy, for example
//! from a VM snapshot: `log_end`, and `pause_voting` for the time of the check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::raft::Precondition;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Instant as _};
use palisade_core::ids::{NodeId, RaftIndex};
use palisade_host::BoxFuture;

use super::{PROPOSE_WAIT, Replica};
use crate::error::ProposeError;
use crate::replica::PeerNode;
use crate::types::LogId;

/// The members according to the newest entry in this node's log. To change them, edit this value and pass it to
/// [`Replica::change_members`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// All voters and learners.
    pub nodes: BTreeMap<NodeId, PeerNode>,
    /// The voters. While `is_joint` is true, these are the new voters.
    pub voters: BTreeSet<NodeId>,
    /// Whether this is a joint configuration of Raft: the voters are being changed, so decisions need a majority of the
    /// old voters and a majority of the new ones.
    pub is_joint: bool,
    /// Whether the log entry with these members is committed. If not, a new leader may still discard it.
    pub is_committed: bool,
    /// The log entry that these members were read from. `change_members` uses it to detect concurrent changes.
    entry: Option<LogId>,
}

/// The leader's view of another member. The fields are `None` if the member hasn't responded in this term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The last entry that the member has confirmed.
    pub matched: Option<RaftIndex>,
    /// The age of the last message that the member has answered.
    pub silence: Option<Duration>,
}

impl Replica {
    /// Returns the members according to this node's log, even if their entry isn't committed yet.
    pub fn membership(&self) -> Members {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (membership, entry) =
            (metrics.membership_config.membership(), *metrics.membership_config.log_id());
        let configurations = membership.get_joint_config();
        Members {
            nodes: membership.nodes().map(|(id, node)| (NodeId(*id), node.clone())).collect(),
            voters: configurations.last().into_iter().flatten().copied().map(NodeId).collect(),
            is_joint: configurations.len() > 1,
            is_committed: entry <= metrics.local_committed,
            entry,
        }
    }

    /// Returns the members, and whether each of them votes.
    pub fn members(&self) -> Vec<(NodeId, PeerNode, bool)> {
        let Members { nodes, voters, .. } = self.membership();
        nodes.into_iter().map(|(id, node)| (id, node, voters.contains(&id))).collect()
    }

    /// Returns all other members. The result is empty unless this node leads.
    pub fn followers(&self) -> BTreeMap<NodeId, Follower> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let others = metrics.replication.iter().flatten().filter(|(id, _)| **id != self.inner.node.0);
        let followers = others.map(|(id, matched)| {
            let answered = metrics.heartbeat.as_ref().and_then(|all| all.get(id)?.as_ref());
            let matched = matched.map(|entry| RaftIndex(entry.index));
            (NodeId(*id), Follower { matched, silence: answered.map(|at| at.elapsed()) })
        });
        followers.collect()
    }

    /// Replaces the members, unless they have changed since `members` was read. If an earlier change stopped in a joint
    /// configuration, this completes it.
    ///
    /// A node that is removed from `voters` must stay in `nodes` until the next change, because the joint configuration
    /// still needs its vote. After an error, a part of the change may be committed, so read the members again.
    pub fn change_members(&self, members: Members) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let change = ChangeMembers::Batch(vec![
                ChangeMembers::ReplaceAllNodes(
                    members.nodes.into_iter().map(|(id, node)| (id.0, node)).collect(),
                ),
                ChangeMembers::ReplaceAllVoters(members.voters.iter().map(|id| id.0).collect()),
            ]);
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: members.entry };
            // `true` keeps former voters as learners.
            let changed = self.inner.raft.change_membership_if(change, true, [unchanged]);
            match tokio::time::timeout(self.stretch(PROPOSE_WAIT), changed).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(ProposeError::OutcomeUnknown),
            }
        })
    }

    /// Returns the time since this node last accepted entries or a heartbeat from a leader. Messages that conflict with
    /// this node's log don't count. Returns `None` if it has accepted none since its start.
    pub fn leader_silence(&self) -> Option<Duration> {
        self.inner.leader_contact.matched().map(|(at, _)| at.elapsed())
    }

    /// Returns the index of the last entry in the log.
    ///
    /// [`Replica::status`] can lag behind, but this index includes every entry that this process has confirmed to a
    /// leader. So if a leader knows of a higher confirmed and committed index, this node has lost entries.
    pub fn log_end(&self) -> RaftIndex {
        let (status, confirmed) =
            (self.status(), self.inner.leader_contact.matched().map_or(0, |(_, index)| index));
        status.last_log.max(status.applied).max(RaftIndex(confirmed))
    }

    /// Stops this node from voting and from starting elections, until `resume_voting`.
    ///
    /// After a restart, the server first asks the other nodes whether this node has lost entries that it had confirmed.
    /// If its disk is an old copy, its vote could elect a leader that lacks committed entries.
    pub fn pause_voting(&self) {
        self.inner.may_vote.store(false, Ordering::Relaxed);
        self.inner.raft.runtime_config().elect(false);
    }

    pub fn resume_voting(&self) {
        self.inner.may_vote.store(true, Ordering::Relaxed);
        self.inner.raft.runtime_config().elect(true);
    }

    /// Lets this node vote, but keeps it from starting elections, until `resume_voting`.
    pub fn only_vote(&self) {
        self.inner.may_vote.store(true, Ordering::Relaxed);
        self.inner.raft.runtime_config().elect(false);
    }

    pub(crate) fn may_vote(&self) -> bool {
        self.inner.may_vote.load(Ordering::Relaxed)
    }
}
