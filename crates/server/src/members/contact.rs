//! Decides whether this node is in contact with its cluster.

use std::time::Duration;

use crate::node_state::NodeState;

/// After this time without a message, a node has lost contact with the cluster, and a leader regards a follower as silent.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);

pub(super) fn is_silent(silence: Option<Duration>) -> bool {
    silence.is_none_or(|silence| silence > SILENCE_MAX)
}

/// Returns whether this node is a member with its current addresses, and has recently had a message from the leader. If this node
/// leads, a majority must have responded recently.
pub(super) fn is_in_contact(state: &NodeState) -> bool {
    let replica = &state.replica;
    let own = replica.describe(state.node);
    let is_recorded = replica.membership().nodes.get(&state.node).is_some_and(|member| {
        member.peer_address == own.peer_address
            && member.client_address == own.client_address
            && !member.is_leaving
    });
    is_recorded && !is_silent(replica.quorum_age().or(replica.leader_silence()))
}
