//! Changes the leader without waiting for an election timeout: when the leader transfers the leadership, and when its
//! process has ended.
//!
//! Normally, a follower waits before it replaces a silent leader, because the leader may only be slow. It waits for
//! openraft's *leader lease* (which has nothing to do with the leases of sessions), and then for a random delay.
//!
//! But if the leader's machine refuses connections to the peer port, the process has ended. Even if it restarts, it
//! begins as a follower. So this node skips the rest of the leader lease, and requests pre-votes. Other nodes reject
//! them as long as they get messages from the leader.
//!
//! If this node is wrong about the leader, the worst result is a needless change of leader. Safety doesn't depend on
//! the leader lease (docs/internals/spec.md, section 3).

use std::cmp::Reverse;
use std::io::ErrorKind;
use std::time::Duration;

use openraft::Instant as _;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::async_runtime::watch::WatchReceiver;
use palisade_core::ids::NodeId;
use palisade_host::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::Replica;
use crate::replica::Leadership;
use crate::types::Vote;

/// Followers that notice the end of the leader together start their elections this far apart, to avoid split votes.
const CANDIDATE_DELAY: Duration = Duration::from_millis(25);
/// Interval between two requests for pre-votes. The other nodes may notice the end of the leader a little later.
const PRE_VOTE_RETRY: Duration = Duration::from_millis(20);

impl Replica {
    /// Call this when the connection to `leader` fails. If the leader's machine refuses connections, this node starts
    /// an election immediately, and otherwise does nothing.
    ///
    /// Requests pre-votes until the term or the leader changes, for at most `election_max`. The caller can drop the
    /// future when there is a new leader.
    pub fn leader_lost(&self, leader: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let before = *self.inner.leadership.borrow();
            if before.leads
                || !self.may_vote()
                || before.leader != Some(leader)
                || !self.refuses_connections(leader).await
            {
                return;
            }
            let Some(rank) = self.rank_without(leader) else { return };
            let Some(vote) = self.vote_for(before, leader) else { return };
            // openraft has no direct way to end a leader's lease, but a request to transfer the leadership ends it.
            // If the request names this node as the next leader, it also starts an election. This one names the old
            // leader, so it only ends the lease.
            let end_lease = TransferLeaderRequest::new(vote, leader.0, None);
            if !matches!(self.inner.raft.handle_transfer_leader(end_lease).await, Ok(Ok(()))) {
                return;
            }
            tracing::info!(
                term = before.term.0,
                leader = leader.0,
                "the leader's process has ended; starting an election"
            );
            let until = Instant::now() + self.inner.timeouts.election_max;
            sleep(CANDIDATE_DELAY * rank).await;
            while *self.inner.leadership.borrow() == before && Instant::now() < until {
                // `true` requests pre-votes first.
                if self.inner.raft.trigger().elect(true).await.is_err() {
                    return;
                }
                sleep(PRE_VOTE_RETRY).await;
            }
        })
    }

    /// Returns whether the machine of `node` refuses connections to its port.
    pub async fn refuses_connections(&self, node: NodeId) -> bool {
        let Some(peer) = self.membership().nodes.remove(&node) else { return false };
        // A machine refuses a connection within one round trip.
        let wait = self.inner.timeouts.election_min;
        match timeout(wait, self.net_to(Some(&peer.name)).connect(&peer.peer_address)).await {
            Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
            Ok(Ok(_)) | Err(_) => false,
        }
    }

    /// Returns this node's position among the voters except `leader`, sorted by ID and counted from 0. Returns `None`
    /// if this node isn't a voter.
    fn rank_without(&self, leader: NodeId) -> Option<u32> {
        let voters = self.members().into_iter().filter(|(id, _, votes)| *votes && *id != leader);
        let mut ids: Vec<NodeId> = voters.map(|(id, _, _)| id).collect();
        ids.sort_unstable();
        ids.iter().position(|id| *id == self.inner.node).and_then(|at| u32::try_from(at).ok())
    }

    /// Returns openraft's current vote (the term and its leader), if that still names `leader` and the term of
    /// `before`.
    fn vote_for(&self, before: Leadership, leader: NodeId) -> Option<Vote> {
        let vote = self.inner.raft.metrics().borrow_watched().vote;
        let id = vote.leader_id();
        (vote.committed && id.term == before.term.0 && id.voted_for == leader.0).then_some(vote)
    }

    /// Transfers the leadership to another voter, so that clients don't wait for an election when this node stops.
    ///
    /// Returns whether this node stopped leading within `wait`.
    pub fn transfer_leadership(&self, wait: Duration) -> BoxFuture<'_, bool> {
        self.transfer_leadership_to(self.other_voters(), wait)
    }

    /// Transfers the leadership to one of `nodes`.
    ///
    /// Returns whether this node stopped leading within `wait`.
    pub fn transfer_leadership_to(&self, nodes: Vec<NodeId>, wait: Duration) -> BoxFuture<'_, bool> {
        let mut leadership = self.inner.leadership.clone();
        let successors = self.sort_by_log_length(nodes);
        let transfer = async move {
            if !successors.is_empty() {
                self.inner.elections.note_handover(leadership.borrow().term.0);
            }
            for to in successors.into_iter().cycle() {
                if self.inner.raft.trigger().transfer_leader(to.0).await.is_err() {
                    return false;
                }
                // The chosen voter may not take over in time, for example because its disk stalls. Then try the next
                // one.
                let moved = leadership.wait_for(|leadership| !leadership.leads);
                match timeout(self.inner.timeouts.election_max, moved).await {
                    Ok(Ok(_)) => return true,
                    Ok(Err(_)) => return false,
                    Err(_) => {}
                }
            }
            false
        };
        Box::pin(async move { timeout(wait, transfer).await.unwrap_or(false) })
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let voters = self.members().into_iter().filter(|(id, _, votes)| *votes && *id != self.inner.node);
        voters.map(|(id, _, _)| id).collect()
    }

    /// Sorts followers by the length of their logs, the longest first. Among equals, the one with the latest response
    /// comes first. Returns an empty list if this node doesn't lead.
    fn sort_by_log_length(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(matched) = metrics.replication.as_ref() else { return Vec::new() };
        let responses = metrics.heartbeat.as_ref();
        nodes.sort_by_key(|id| {
            let silence = responses.and_then(|at| at.get(&id.0)?.as_ref().map(|at| at.elapsed()));
            (Reverse(matched.get(&id.0).copied().flatten()), silence.unwrap_or(Duration::MAX))
        });
        nodes
    }
}
