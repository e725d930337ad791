//! Sets the Raft members of a new cluster from the list of initial members.
//!
//! That happens only if an admin asks for it (`init.rs`), all listed nodes respond, all are without data, and all have the same
//! cluster name and list. So a mistaken request can't create a second cluster beside the first. The node whose name sorts first does it.
//!
//! The cluster may have outgrown the list. So that node first listens for an election timeout. If an existing cluster calls it
//! meanwhile, it joins that one instead (see `join.rs`).
//!
//! Each node's response includes its wall clock. These times are stored with the members, and the first leader derives the token
//! base from the latest one (see `init.rs`). If a node's `--tokens-above` is higher than its clock, that value is stored
//! instead.

use std::collections::BTreeMap;

use palisade_core::command::ClusterVersion;
use palisade_core::ids::{NodeId, WallTime};
use palisade_proto::convert::common::wall_time;
use palisade_proto::raft::v1::IdentifyResponse;
use palisade_proto::v1::init_response::State as InitState;
use palisade_raft::PeerNode;

use super::error::JoinError;
use crate::config::ServerConfig;
use crate::monitoring::vitals::Obstacle;
use crate::node_state::NodeState;

/// Maximum difference between the clocks of initial members, in microseconds. The latest clock determines the token base,
/// which never changes. If that clock is far ahead, a cluster that replaces this one later could start with lower tokens.
const CLOCK_DIFFERENCE_MAX: u64 = 60_000_000;

const START_ALL: &str = "Start all nodes of --members, and check that they reach each other's peer ports. \
    If a running node refuses connections, check its log and its --peer-listen.";
const RUN_INIT: &str = "If this is a new cluster, run: palisade init. If a cluster existed here, it has lost its disks, so check \
    that the data directories are right and mounted. If the data is gone for good: palisade help lost-quorum";
const SYNCHRONIZE: &str = "Synchronize the clocks (NTP), and then run: palisade init";
const UPGRADE: &str = "Start the same release on all nodes, and then run: palisade init";

/// Returns the list of initial members in the form that nodes compare. It is empty if this node may only join.
pub(super) fn list(config: &ServerConfig) -> Vec<String> {
    if config.members.iter().all(|member| member.name != config.name) {
        return Vec::new();
    }
    let mut list: Vec<_> =
        config.members.iter().map(|member| format!("{}={}", member.name, member.peer_address)).collect();
    list.sort();
    list
}

/// Creates the cluster if it is due, and returns what this node waits for. `responses` maps peer addresses to the responses of the
/// nodes. The caller has checked that none of these nodes has data.
pub(super) async fn attempt(
    state: &NodeState,
    responses: &BTreeMap<String, IdentifyResponse>,
) -> Result<Obstacle, JoinError> {
    let config = &state.config;
    let is_wanted = responses.values().any(|node| node.init.is_some());
    // The list of a node with `--join` matters only to `init`.
    let nodes =
        if is_wanted || config.join.is_empty() { initial_members(config, responses)? } else { Vec::new() };
    let is_complete = nodes.len() == config.members.len();
    if is_complete && let Some(obstacle) = unfit_member(state, &nodes) {
        return Ok(obstacle.for_init(InitState::Refused));
    }
    if !is_wanted {
        return Ok(Obstacle::new("waiting for `palisade init`", RUN_INIT).for_init(InitState::Waiting));
    }
    let is_first = config.members.iter().all(|member| member.name >= config.name);
    let is_listening = state.uptime() < config.timing.election_timeout() && !config.is_in_one_process;
    if is_complete && is_first && !is_listening {
        set_members(state, &nodes).await;
    }
    Ok(Obstacle::new("waiting for all initial members", START_ALL))
}

fn unfit_member(state: &NodeState, nodes: &[&IdentifyResponse]) -> Option<Obstacle> {
    if let Some(old) = nodes.iter().find(|node| node.newest_version < ClusterVersion::HAS_EPOCHS.0.into()) {
        return Some(Obstacle::mistake(
            format!("waiting, because {} runs an older release", old.node_name),
            UPGRADE,
        ));
    }
    let why = check_clocks(nodes, state.keyring.key().as_ref().map(|key| key.created())).err()?;
    Some(Obstacle::mistake(format!("waiting, because {why}"), SYNCHRONIZE))
}

async fn set_members(state: &NodeState, nodes: &[&IdentifyResponse]) {
    let config = &state.config;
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
fn check_clocks(nodes: &[&IdentifyResponse], key_created: Option<&str>) -> Result<(), String> {
    let clocks = nodes.iter().map(|node| (WallTime(node.wall_us), node.node_name.clone()));
    let Some(((earliest, early), (latest, late))) = clocks.clone().min().zip(clocks.max()) else {
        return Ok(());
    };
    if latest.0 - earliest.0 > CLOCK_DIFFERENCE_MAX {
        let (latest, earliest) = (wall_time(latest), wall_time(earliest));
        return Err(format!(
            "clocks differ by more than a minute: the clock of {late} shows {latest}, and that of {early} shows {earliest}"
        ));
    }
    // A clock that is far behind the creation of the cluster key is probably wrong, and would make the token base too low. Both
    // times are compared as RFC 3339 texts, which sort in chronological order.
    let limit = wall_time(WallTime(latest.0.saturating_add(CLOCK_DIFFERENCE_MAX)));
    match key_created.filter(|created| *created > limit.as_str()) {
        Some(created) => Err(format!(
            "the clock of {late} shows {}, but the cluster key was created at {created}",
            wall_time(latest)
        )),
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
