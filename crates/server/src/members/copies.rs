//! Stops a node whose data directory is a copy of a running node's. If the copy were ever elected, its old log would issue the
//! same fencing tokens again.
//!
//! The original is the process that the cluster calls. The leader also checks each node that moves (`admit.rs`).

use std::collections::BTreeSet;

use palisade_proto::raft::v1::IdentifyResponse;

use super::admit::IDENTIFY_WAIT;
use super::error::JoinError;
use crate::node_state::NodeState;

/// Fails if another process has this node's ID, and runs at the address that this node advertises or last had as a member.
pub(super) async fn check_own_addresses(state: &NodeState) -> Result<(), JoinError> {
    let replica = &state.replica;
    let Some(member) = replica.membership().nodes.remove(&state.node) else { return Ok(()) };
    for address in BTreeSet::from([member.peer_address.as_str(), state.config.peer_address()]) {
        if replica.has_twin_at(address, replica.stretch(IDENTIFY_WAIT)).await {
            return Err(JoinError::Refused(refusal(&member.name, address)));
        }
    }
    Ok(())
}

/// Fails if `other` leads with this node's ID. It may have moved since the copy was made. What a follower says about its leader
/// proves nothing, because it still names one that has just restarted or moved.
pub(super) fn check_leader(own: &IdentifyResponse, other: &IdentifyResponse) -> Result<(), JoinError> {
    if other.node_id == own.node_id && other.leads && !own.leads && other.peer_address != own.peer_address {
        return Err(JoinError::Refused(refusal(&other.node_name, &other.peer_address)));
    }
    Ok(())
}

pub(super) fn refusal(name: &str, address: &str) -> String {
    format!(
        "{name} runs at {address}, and this data directory is a copy of its own; start this node with an empty directory and \
         another name"
    )
}
