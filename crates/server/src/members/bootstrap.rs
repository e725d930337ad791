//! Bootstraps a new cluster from the list of initial members.
//!
//! The cluster is created only if all listed nodes respond, all are without data, and all have the same cluster name and list. So
//! a node that lost its data can't create a second cluster beside the first. The node whose name sorts first creates the cluster.
//!
//! The cluster may have outgrown the list. So that node first listens for an election timeout. If an existing cluster calls it
//! meanwhile, it joins that one instead (see `join.rs`).
//!
//! Each node's response includes its wall clock. These times are stored with the members, and the first leader derives the token
//! base from the latest one (see `leadership`). If a node's `--tokens-above` is higher than its clock, that value is stored
//! instead.

use std::collections::BTreeMap;

use palisade_core::ids::{NodeId, WallTime};
use palisade_proto::convert::common::wall_time;
use palisade_proto::raft::v1::IdentifyResponse;
use palisade_raft::PeerNode;

use super::error::JoinError;
use crate::config::ServerConfig;
use crate::node_state::NodeState;

/// Maximum difference between the clocks of initial members, in microseconds. The latest clock determines the token base,
/// which never changes. If that clock is far ahead, a cluster that replaces this one later could start with lower tokens.
const CLOCK_DIFFERENCE_MAX: u64 = 60_000_000;

/// Returns the list of initial members in the form that nodes compare. It is empty if this node may only join.
pub(super) fn list(config: &ServerConfig) -> Vec<String> {
    if !config.join.is_empty() || config.members.iter().all(|member| member.name != config.name) {
        return Vec::new();
    }
    let mut list: Vec<_> =
        config.members.iter().map(|member| format!("{}={}", member.name, member.peer_address)).collect();
    list.sort();
    list
}

/// Creates the cluster if all initial members have responded and this node's name sorts first. `responses` maps peer addresses to
/// the responses of the nodes. The caller has checked that none of these nodes has data.
pub(super) async fn attempt(
    state: &NodeState,
    responses: &BTreeMap<String, IdentifyResponse>,
) -> Result<(), JoinError> {
    let config = &state.config;
    let nodes = initial_members(config, responses)?;
    let lowest = config.members.iter().map(|member| &member.name).min();
    if nodes.len() < config.members.len() || lowest != Some(&config.name) {
        return Ok(());
    }
    let is_listening = state.uptime() < config.timing.election_timeout() && !config.is_in_one_process;
    if is_listening {
        return Ok(());
    }
    check_clocks(&nodes, state.keyring.key().as_ref().map(|key| key.created()))?;
    let members = nodes.iter().map(|node| {
        let member = PeerNode {
            name: node.node_name.clone(),
            peer_address: node.peer_address.clone(),
            client_address: node.client_address.clone(),
            bootstrap_clock: WallTime(node.wall_us.max(node.tokens_above)),
            is_leaving: false,
        };
        (NodeId(node.node_id), member)
    });
    match state.replica.bootstrap(members.collect()).await {
        Ok(()) => tracing::info!(node = %config.name, cluster = %config.cluster, "created the cluster"),
        // This node has received data meanwhile, or its log has stopped.
        Err(why) => tracing::warn!(%why, "could not create the cluster"),
    }
    Ok(())
}

/// Returns the initial members that have responded. Fails if one was started with other settings.
fn initial_members<'a>(
    config: &ServerConfig,
    responses: &'a BTreeMap<String, IdentifyResponse>,
) -> Result<Vec<&'a IdentifyResponse>, JoinError> {
    let (ours, mut nodes) = (list(config), Vec::new());
    for member in &config.members {
        let (peer, address) = (member.name.to_string(), member.peer_address.clone());
        let Some(node) = responses.get(&address) else { continue };
        if node.node_name != peer {
            return Err(JoinError::OtherNode { peer, address, found: node.node_name.clone() });
        }
        if node.members.is_empty() {
            return Err(JoinError::OnlyJoins { peer, address });
        }
        if node.members != ours {
            return Err(JoinError::OtherList {
                peer,
                address,
                theirs: node.members.join(","),
                ours: ours.join(","),
            });
        }
        nodes.push(node);
    }
    Ok(nodes)
}

/// Fails if the clocks of the nodes differ too much, or if all of them are more than a minute behind the creation of the key.
fn check_clocks(nodes: &[&IdentifyResponse], key_created: Option<&str>) -> Result<(), JoinError> {
    let clocks = nodes.iter().map(|node| (WallTime(node.wall_us), node.node_name.clone()));
    let Some(((earliest, early), (latest, late))) = clocks.clone().min().zip(clocks.max()) else {
        return Ok(());
    };
    if latest.0 - earliest.0 > CLOCK_DIFFERENCE_MAX {
        return Err(JoinError::ClocksDiffer { late, latest, early, earliest });
    }
    // A clock that is far behind the creation of the cluster key is probably wrong, and would make the token base too low. Both
    // times are compared as RFC 3339 texts, which sort in chronological order.
    let limit = wall_time(WallTime(latest.0.saturating_add(CLOCK_DIFFERENCE_MAX)));
    match key_created.filter(|created| *created > limit.as_str()) {
        Some(created) => {
            Err(JoinError::ClockBeforeKey { name: late, clock: latest, created: created.to_owned() })
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(seconds: [u64; 2], key_created: Option<&str>) -> Result<(), String> {
        let node = |name: &str, second: u64| IdentifyResponse {
            node_name: name.to_owned(),
            wall_us: 1_790_000_000_000_000 + second * 1_000_000,
            ..IdentifyResponse::default()
        };
        check_clocks(&[&node("n1", seconds[0]), &node("n2", seconds[1])], key_created)
            .map_err(|why| why.to_string())
    }

    #[test]
    fn clocks_that_differ_too_much_are_named() {
        assert_eq!(check([0, 60], None), Ok(()));
        let error = check([61, 0], None).unwrap_err();
        assert!(
            error.contains("n1 shows 2026-09-21T14:14:21Z, and that of n2 shows 2026-09-21T14:13:20Z"),
            "{error}"
        );
    }

    #[test]
    fn clocks_must_not_be_earlier_than_the_key() {
        assert_eq!(check([0, 0], Some("2026-09-21T14:14:20Z")), Ok(()));
        assert!(check([0, 0], Some("2026-09-21T14:14:21Z")).is_err());
    }
}
