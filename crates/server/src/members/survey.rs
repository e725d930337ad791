//! Sends `Identify` to all nodes that this node knows, and checks that it fits their cluster.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::IdentifyResponse;
use palisade_raft::{IdentifyError, Members};

use super::admit::IDENTIFY_WAIT;
use super::contact::is_in_contact;
use super::error::JoinError;
use super::{copies, incarnations};
use crate::config::ServerConfig;
use crate::node_state::NodeState;

const STRANGER: &str = "it belongs to another cluster or incarnation";

/// The responses of all nodes that this node knows.
#[derive(Default)]
pub(super) struct Survey {
    /// The nodes that may belong to this node's cluster, by their addresses. They include this node.
    pub(super) responses: BTreeMap<String, IdentifyResponse>,
    /// One error for each address that didn't respond, or whose node belongs to another cluster.
    pub(super) errors: Vec<IdentifyError>,
}

/// Peer addresses, each with the name of the node there if it is known.
type Contacts = BTreeMap<String, Option<String>>;

impl Survey {
    pub(super) async fn take(state: &NodeState) -> Result<Self, JoinError> {
        let (config, replica) = (&state.config, &state.replica);
        let mut contacts: Contacts = config.join.iter().map(|address| (address.clone(), None)).collect();
        contacts.extend(
            config.members.iter().map(|node| (node.peer_address.clone(), Some(node.name.to_string()))),
        );
        contacts.extend(
            replica.membership().nodes.into_values().map(|node| (node.peer_address, Some(node.name))),
        );
        if let Some(address) = replica.credentials().stranger().and_then(|stranger| stranger.address) {
            contacts.entry(address).or_default();
        }
        let mut survey = Self::default();
        // A node with data doesn't need to call itself. A new node does: the response shows whether the address that `--members`
        // lists for it really leads to this node.
        if !replica.is_pristine() {
            contacts.remove(config.peer_address());
            survey.responses.insert(config.peer_address().to_owned(), replica.describe(state.node));
        }
        survey.ask(state, contacts.clone()).await?;
        // The leader may be a node that this one doesn't know yet.
        let leaders = survey
            .responses
            .values()
            .map(|node| (node.leader_address.clone(), Some(node.leader_name.clone())));
        let mut leaders: Contacts = leaders.collect();
        leaders.retain(|address, name| {
            !address.is_empty()
                && !survey.responses.contains_key(address)
                && contacts.get(address) != Some(name)
        });
        survey.ask(state, leaders).await?;
        Ok(survey)
    }

    /// Adds the responses of these nodes. Fails as soon as one shows that this node can't be a member.
    async fn ask(&mut self, state: &NodeState, contacts: Contacts) -> Result<(), JoinError> {
        let calls = contacts.into_iter().map(|(address, name)| async move {
            Ok::<_, JoinError>(
                match state
                    .replica
                    .identify(name.as_deref(), &address, state.replica.stretch(IDENTIFY_WAIT))
                    .await
                {
                    Ok(node) if is_same_cluster(state, &address, &node)? => Ok((address, node)),
                    Ok(_) => Err(IdentifyError::Refused { address, why: STRANGER.to_owned() }),
                    Err(why) => Err(why),
                },
            )
        });
        for result in try_join_all(calls).await? {
            match result {
                Ok(response) => self.responses.extend([response]),
                Err(why) => self.errors.push(why),
            }
        }
        Ok(())
    }

    /// Returns the leader with the highest term in the newest incarnation, and its address.
    pub(super) fn leader(&self) -> Option<(&String, &IdentifyResponse)> {
        let newest = self.responses.values().map(|node| node.token_base).max()?;
        let leaders = self.responses.iter().filter(|(_, node)| node.leads && node.token_base == newest);
        leaders.max_by_key(|(_, node)| node.term)
    }

    /// Returns the last entry that any of the voters knows to be committed.
    pub(super) fn committed(&self, members: &Members) -> u64 {
        let voters = self.responses.values().filter(|node| members.voters.contains(&NodeId(node.node_id)));
        voters.map(|node| node.committed).max().unwrap_or_default()
    }

    /// Returns the errors as text. Addresses with the same mismatch share one explanation.
    pub(super) fn describe_errors(&self) -> Vec<String> {
        let (mut mismatches, mut others) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for error in &self.errors {
            match error {
                IdentifyError::Mismatch { address, why } => {
                    mismatches.entry(why).or_default().push(address.as_str())
                }
                IdentifyError::Unreachable { .. } | IdentifyError::Refused { .. } => {
                    others.push(error.to_string())
                }
            }
        }
        let shared = mismatches
            .iter()
            .map(|(why, addresses)| format!("could not use {}: {why}", addresses.join(" or ")));
        shared.chain(others).collect()
    }

    /// Returns the addresses in `--members` at which a node of another cluster or incarnation runs.
    pub(super) fn listed_strangers<'a>(&self, config: &'a ServerConfig) -> Vec<&'a str> {
        let is_stranger = |listed: &&str| {
            self.errors.iter().any(|error| matches!(error, IdentifyError::Refused { address, why } if address == listed && why == STRANGER))
        };
        config.members.iter().map(|member| member.peer_address.as_str()).filter(is_stranger).collect()
    }

    /// Describes each member that has responded with another peer address than the recorded one.
    pub(super) fn moves(&self, members: &Members) -> BTreeSet<String> {
        let moves = self.responses.values().filter_map(|node| {
            let recorded = &members.nodes.get(&NodeId(node.node_id))?.peer_address;
            let IdentifyResponse { node_name, peer_address, .. } = node;
            (recorded != peer_address)
                .then(|| format!("{node_name} is at {peer_address} instead of {recorded}"))
        });
        moves.collect()
    }
}

/// Returns whether `other` may belong to this node's cluster. Fails if this node's key or data doesn't fit that cluster.
fn is_same_cluster(state: &NodeState, address: &str, other: &IdentifyResponse) -> Result<bool, JoinError> {
    let (own, peer) = (state.replica.describe(state.node), other.node_name.clone());
    // During a rotation of the cluster key, two nodes may have only one of their keys in common.
    let shares_key = own.key_ids == other.key_ids || own.key_ids.iter().any(|id| other.key_ids.contains(id));
    if own.pristine && !shares_key {
        return Err(JoinError::OtherKey { peer });
    }
    // The token base is 0 before the bootstrap. It is the time of the bootstrap, so it also identifies the incarnation.
    let both_have_cluster = own.token_base != 0 && other.token_base != 0;
    if both_have_cluster && (&own.cluster_id, own.token_base) != (&other.cluster_id, other.token_base) {
        let is_member = state.replica.membership().nodes.values().any(|node| node.peer_address == address);
        incarnations::check(&own, is_in_contact(state), is_member, other)?;
        return Ok(false);
    }
    copies::check_leader(&own, other)?;
    // If `other` leads, `confirmed` is the last committed entry that this node has acknowledged to it. A shorter log means that
    // this node's disk is an old copy.
    let end = state.replica.log_end().0;
    if end < other.confirmed {
        return Err(JoinError::OldDisk { end, confirmed: other.confirmed });
    }
    Ok(true)
}
