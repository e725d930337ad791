//! Finds out whether a majority still follows this leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::{LinearizableReadError, RaftError};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, LinearizerOption, ReadPolicy};
use palisade_core::ids::{LogIndex, NodeId};
use palisade_host::BoxFuture;
use tokio::time::Instant;

use super::Replica;
use crate::error::{ConfirmError, Stopped};
use crate::state_machine::Raft;

/// `confirm_leadership` first waits for a majority, and then for the apply loop. The second timeout is this many times
/// as long as the first, because a long queue of commands doesn't mean that the quorum is lost.
const APPLY_WAIT_FACTOR: u32 = 4;
/// The last part of the leader's lease is left for a command's way to openraft. It is the lease divided by this number.
const LEASE_MARGIN_FRACTION: u32 = 20;

impl Replica {
    /// Confirms with a majority that this node still leads, and waits until everything committed so far is applied
    /// here.
    ///
    /// This is Raft's ReadIndex protocol (Ongaro 2014, section 6.4), which doesn't rely on clocks. `wait` is the
    /// timeout for the majority. Returns the table's index of the last applied command.
    pub fn confirm_leadership(&self, wait: Duration) -> BoxFuture<'_, Result<LogIndex, ConfirmError>> {
        Box::pin(async move {
            if self.inner.is_silent.load(Ordering::Relaxed) {
                return Err(ConfirmError::NoQuorum);
            }
            let until = Instant::now() + wait;
            let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(wait);
            let confirmed = tokio::time::timeout_at(until, self.inner.raft.get_read_linearizer(option)).await;
            let index = match confirmed.map_err(|_| ConfirmError::NoQuorum)? {
                Ok(linearizer) => linearizer.read_log_id().index(),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                    return Err(ConfirmError::NotLeader { leader: forward.leader_id.map(NodeId) });
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    return Err(ConfirmError::NoQuorum);
                }
                Err(RaftError::Fatal(_)) => return Err(Stopped.into()),
            };
            let mut applied = self.inner.shared.applied.subscribe();
            let caught_up = async { applied.wait_for(|applied| *applied >= index).await.map(drop) };
            match tokio::time::timeout(wait * APPLY_WAIT_FACTOR, caught_up).await {
                Ok(Ok(())) => Ok(self.read(|table| table.header().applied)),
                Ok(Err(_)) => Err(Stopped.into()),
                Err(_) => Err(ConfirmError::NoQuorum),
            }
        })
    }

    /// Returns the age of the last message that a majority has acknowledged, or `None` if this node doesn't lead. The
    /// age is [`Duration::MAX`] if there is no such message yet.
    pub fn quorum_age(&self) -> Option<Duration> {
        quorum_age(&self.inner.raft)
    }

    /// Returns whether this node leads, and a majority has responded to it within an election timeout.
    pub fn leads_majority(&self) -> bool {
        self.quorum_age().is_some_and(|age| age <= self.inner.timeouts.election_max * 2)
    }

    /// Waits until the next response of a majority, if the leader's lease has ended.
    ///
    /// openraft refuses commands without the lease, and sends a heartbeat only after the response to the one before. So with a
    /// round trip above a third of the lease, there are gaps although nothing has failed. After two leases, the quorum is lost.
    pub(super) async fn wait_for_lease(&self) {
        let lease = self.inner.timeouts.election_max;
        let gap = lease - lease / LEASE_MARGIN_FRACTION..lease * 2;
        let mut metrics = self.inner.raft.metrics();
        while let Some(age) = self.quorum_age().filter(|age| gap.contains(age)) {
            let changed = tokio::time::timeout(gap.end - age, metrics.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                return;
            }
        }
    }
}

/// See [`Replica::quorum_age`].
pub(super) fn quorum_age(raft: &Raft) -> Option<Duration> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    if !metrics.state.is_leader() {
        return None;
    }
    // A single voter is a majority, and sends no messages. This runs for each frame, so it avoids `voter_ids`, which allocates.
    let mut voters = metrics.membership_config.membership().get_joint_config().iter().flatten();
    if voters.all(|voter| *voter == metrics.id) {
        return Some(Duration::ZERO);
    }
    Some(metrics.last_quorum_acked.as_ref().map_or(Duration::MAX, |acked| acked.elapsed()))
}
