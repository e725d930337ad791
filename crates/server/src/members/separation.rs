//! Keeps separate clusters that list each other in `--members` from all granting the same locks. That happens if each node was first
//! tried alone, because `--members` has no effect on a node with data.
//!
//! Such a node stays up, because the others must be able to see it.

use palisade_core::table::ClusterIdentity;
use palisade_raft::Members;

use super::survey::Survey;
use crate::config::InitialMember;
use crate::monitoring::vitals::Obstacle;
use crate::node_state::NodeState;

const KEEP_ONE: &str = "Each of these clusters could grant the same locks. Keep the data of one, and restart the other nodes with \
    empty data directories, so that they join it.";

/// Returns the peer addresses of the listed nodes that have never been members of this node's cluster, if they are most of the list.
pub(super) fn outsiders(state: &NodeState) -> Vec<&str> {
    let identity = state.replica.read(|table| table.header().identity.clone());
    identity
        .map_or_else(Vec::new, |identity| find(&state.config.members, &identity, &state.replica.membership()))
}

fn find<'a>(listed: &'a [InitialMember], identity: &ClusterIdentity, members: &Members) -> Vec<&'a str> {
    // Only the first and the current members are recorded. So after replacements, an unknown name may be that of a former member,
    // which must never stop a healthy cluster. It counts only if the cluster is smaller than the list.
    let has_changed = identity.members.iter().any(|first| !members.voters.contains(&first.node));
    if has_changed && members.voters.len() >= listed.len() {
        return Vec::new();
    }
    let is_unknown = |node: &&InitialMember| {
        identity.members.iter().all(|first| first.name != node.name)
            && members.nodes.values().all(|member| member.name != node.name.as_str())
    };
    let unknown: Vec<_> = listed.iter().filter(is_unknown).map(|node| node.peer_address.as_str()).collect();
    if unknown.len() * 2 > listed.len() { unknown } else { Vec::new() }
}

/// Stops or resumes this node's service, depending on whether one of the outsiders runs another cluster.
pub(super) fn check(state: &NodeState, survey: &Survey) {
    let (mut others, strangers) = (outsiders(state), survey.listed_strangers(&state.config));
    others.retain(|address| strangers.contains(address));
    let obstacle = (!others.is_empty()).then(|| {
        let others = others.join(", ");
        Obstacle::mistake(
            format!("not serving, because a separate cluster runs at {others} in its --members"),
            KEEP_ONE,
        )
    });
    state.vitals.separation.send_if_modified(|known| {
        if *known == obstacle {
            return false;
        }
        match &obstacle {
            Some(Obstacle { wait, fix, .. }) => tracing::error!("this node is {wait}. {fix}"),
            None => tracing::info!("no separate cluster responds any longer, so this node serves again"),
        }
        *known = obstacle;
        true
    });
}

#[cfg(test)]
mod tests {
    use palisade_core::command::Member;
    use palisade_core::ids::{ClusterName, NodeId, NodeName};
    use palisade_raft::PeerNode;

    use super::*;

    /// Each letter is a node.
    fn outsiders_of(first: &str, current: &str, listed: &str) -> String {
        let name = |node: char| NodeName::new(&node.to_string()).unwrap();
        let identity = ClusterIdentity {
            cluster: Default::default(),
            name: ClusterName::new("c").unwrap(),
            incarnation: Default::default(),
            members: first
                .chars()
                .map(|node| Member { node: NodeId(node.into()), name: name(node) })
                .collect(),
        };
        let mut members = Members::default();
        for node in current.chars() {
            members.voters.insert(NodeId(node.into()));
            members.nodes.insert(NodeId(node.into()), PeerNode { name: node.into(), ..PeerNode::default() });
        }
        let listed: Vec<_> = listed
            .chars()
            .map(|node| InitialMember { name: name(node), peer_address: node.into() })
            .collect();
        find(&listed, &identity, &members).concat()
    }

    #[test]
    fn only_a_majority_that_never_belonged_counts() {
        assert_eq!(outsiders_of("a", "a", "abc"), "bc");
        assert_eq!(outsiders_of("abc", "abc", "axy"), "xy");
        assert_eq!(outsiders_of("abc", "abc", "abcde"), "");
        assert_eq!(outsiders_of("abc", "a", "abc"), "", "a cluster that has shrunk");
        assert_eq!(outsiders_of("abc", "afg", "ade"), "", "d and e may have been replaced since");
    }
}
