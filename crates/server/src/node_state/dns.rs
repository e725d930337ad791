//! Tells the status and callers when DNS is in the way.

use palisade_core::ids::NodeId;
use palisade_host::dns::{self, Trouble};
use palisade_proto::v1;

use super::{NodeState, standstill};
use crate::error;

/// Returns the ID and the peer address of each other member.
pub(crate) fn other_members(state: &NodeState) -> impl Iterator<Item = (NodeId, String)> {
    let members = state.replica.membership().nodes.into_iter();
    members.filter(|(id, _)| *id != state.node).map(|(id, peer)| (id, peer.peer_address))
}

fn troubles(state: &NodeState) -> impl Iterator<Item = (NodeId, Trouble)> {
    other_members(state).filter_map(|(id, address)| Some((id, dns::trouble(&state.host.net, &address)?)))
}

/// Describes the lookups of other members that fail or are slow, if there are any.
pub(crate) fn describe(state: &NodeState) -> Option<String> {
    let texts: Vec<_> = troubles(state).map(|(_, trouble)| trouble.text).collect();
    (!texts.is_empty()).then(|| texts.join(", and "))
}

/// Returns the error for a request that this node can't pass to a leader. If DNS is the cause, the cluster may well have one.
pub(crate) fn no_leader_error(state: &NodeState) -> v1::Error {
    if let Some(reason) = standstill::reason(state) {
        return v1::Error {
            message: format!("this node {reason} (nothing has changed)"),
            ..error::no_quorum()
        };
    }
    let Some((_, trouble)) = troubles(state).find(|(_, trouble)| !trouble.has_addresses) else {
        return error::no_quorum();
    };
    let message =
        format!("this node reaches no leader, and {}; try another node (nothing has changed)", trouble.text);
    v1::Error { message, ..error::no_quorum() }
}

/// Returns the names of the voters for which DNS has never given this node an address.
pub(crate) fn unresolved_voters(state: &NodeState) -> Vec<String> {
    let voters = state.replica.membership().voters;
    let unresolved = other_members(state)
        .filter(|(id, address)| voters.contains(id) && !dns::has_addresses(&state.host.net, address));
    let mut names: Vec<_> = unresolved.map(|(id, _)| state.member(id).name).collect();
    names.sort();
    names
}
