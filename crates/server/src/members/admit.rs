//! Answers `Join` at the leader: adds a new node as a learner, or records the new addresses of a member.
//!
//! A node has a name, which the admin chooses, and a node ID, which belongs to its data directory. A node that lost its disk
//! returns with its old name and a new ID. Before the leader accepts it, the leader checks that the earlier node with this name
//! is gone.

use std::time::Duration;

use palisade_core::ids::{NodeId, NodeName};
use palisade_proto::raft::v1::{JoinRequest, JoinResponse};
use palisade_raft::{Members, PeerNode};
use tonic::Status;

use super::policy::GONE_AFTER;
use crate::node_state::NodeState;

/// Maximum number of voters and learners. The leader sends every entry to each of them.
pub(crate) const MEMBERS_MAX: usize = 16;
/// Timeout for asking a node for its identity.
pub(super) const IDENTIFY_WAIT: Duration = Duration::from_secs(2);
/// The longest DNS name, a colon and a port.
const ADDRESS_BYTES_MAX: usize = 259;

/// The reason why a node isn't admitted.
enum Denial {
    /// The node tries again.
    NotYet(String),
    /// The node exits with this message, because another attempt can't succeed.
    Never(String),
}

/// Makes `node` a member with the addresses in its request. An error means that it should try again. A response with a `refusal`
/// means that it must exit.
pub(crate) async fn admit(
    state: &NodeState,
    node: NodeId,
    request: &JoinRequest,
) -> Result<JoinResponse, Status> {
    match add_or_update(state, node, request).await {
        Ok(()) => Ok(JoinResponse::default()),
        Err(Denial::Never(refusal)) => Ok(JoinResponse { refusal }),
        Err(Denial::NotYet(why)) => Err(Status::unavailable(why)),
    }
}

async fn add_or_update(state: &NodeState, node: NodeId, request: &JoinRequest) -> Result<(), Denial> {
    let JoinRequest { name, peer_address, client_address, .. } = request;
    check_request(state, request)?;
    let mut members = stable_members(state).await?;
    let known = members.nodes.get(&node).cloned();
    match &known {
        Some(member) if member.name != *name => {
            return Err(Denial::Never(format!(
                "the node ID {node} belongs to {}, not to {name}",
                member.name
            )));
        }
        Some(member) if !member.is_leaving => check_not_a_copy(state, node, member, peer_address).await?,
        None if !request.has_joined => free_name(state, &mut members, name).await?,
        Some(_) | None => {
            return Err(Denial::Never(format!(
                "{name} was removed from the cluster; to bring it back, delete its data directory and start it with --join"
            )));
        }
    }
    check_reachable(state, node, request).await?;
    let member = PeerNode {
        name: name.clone(),
        peer_address: peer_address.clone(),
        client_address: client_address.clone(),
        ..known.clone().unwrap_or_default()
    };
    if known.as_ref() == Some(&member) {
        return Ok(());
    }
    members.nodes.insert(node, member);
    if members.nodes.len() > MEMBERS_MAX {
        let why = format!(
            "a cluster can have at most {MEMBERS_MAX} nodes; remove one with `palisade admin remove-node`"
        );
        return Err(Denial::NotYet(why));
    }
    // The cluster version may have risen during the calls above, beyond what the new node supports. So check the request again.
    // The mutex keeps the version from rising until the node is a member.
    let _version_guard = state.version_turn.try_lock().map_err(|_| changing())?;
    check_request(state, request)?;
    state.replica.change_members(members).await.map_err(|_| changing())?;
    let change = if known.is_some() { "recorded the new addresses of a node" } else { "added a learner" };
    tracing::info!(name, id = node.0, peers = peer_address, clients = client_address, "{change}");
    Ok(())
}

/// Checks the name and the addresses, and that the node's release supports the cluster version.
fn check_request(state: &NodeState, request: &JoinRequest) -> Result<(), Denial> {
    NodeName::new(&request.name).map_err(|why| Denial::Never(why.to_string()))?;
    if request.peer_address.len().max(request.client_address.len()) > ADDRESS_BYTES_MAX {
        return Err(Denial::Never(format!("an address can have at most {ADDRESS_BYTES_MAX} bytes")));
    }
    let version = state.replica.read(|table| table.header().version.0);
    if request.newest_version < version.into() {
        let (release, known) = (&request.release, request.newest_version);
        return Err(Denial::Never(format!(
            "the cluster uses version {version}, but this binary ({release:.64}) knows only version {known}; start a newer \
             release of Palisade"
        )));
    }
    Ok(())
}

/// Returns the members, or fails while a change of them is in progress.
///
/// The caller tells a removed node to exit, so the removal must be final. A new leader could still discard an uncommitted
/// removal. And during Raft's joint consensus, the cluster may still need the vote of the removed node.
async fn stable_members(state: &NodeState) -> Result<Members, Denial> {
    if state.serving().is_none() {
        return Err(Denial::NotYet("the leader is changing".to_owned()));
    }
    let confirmed = state.replica.confirm_leadership(state.config.timing.election_timeout()).await;
    confirmed.map_err(|_| Denial::NotYet("the leader can't reach a majority of the voters".to_owned()))?;
    let members = state.replica.membership();
    if members.is_committed && !members.is_joint { Ok(members) } else { Err(changing()) }
}

fn changing() -> Denial {
    Denial::NotYet("the members of the cluster are changing".to_owned())
}

/// Fails if a member reports a new address, but another process with its node ID still runs at the old one. That happens if
/// somebody has copied a data directory.
async fn check_not_a_copy(
    state: &NodeState,
    node: NodeId,
    member: &PeerNode,
    moves_to: &str,
) -> Result<(), Denial> {
    let PeerNode { name, peer_address, .. } = member;
    if peer_address != moves_to
        && let Ok(found) =
            state.replica.identify(Some(name), peer_address, state.replica.stretch(IDENTIFY_WAIT)).await
        && found.node_id == node.0
        && found.peer_address != moves_to
    {
        return Err(Denial::Never(super::copies::refusal(name, peer_address)));
    }
    Ok(())
}

/// Makes a name available for a new node. Fails if a member with this name may still be running. Otherwise removes the learners
/// with this name from `members`. A voter with this name stays until the new node has caught up; then `policy` replaces it.
async fn free_name(state: &NodeState, members: &mut Members, name: &str) -> Result<(), Denial> {
    let replica = &state.replica;
    for (id, PeerNode { peer_address, .. }) in members.nodes.iter().filter(|(_, member)| member.name == name)
    {
        let silence = state.member_progress.lock().silence(*id, replica.followers().get(id));
        let found = replica.identify(None, peer_address, state.replica.stretch(IDENTIFY_WAIT)).await;
        if *id == state.node || found.as_ref().is_ok_and(|found| found.node_id == id.0) {
            return Err(Denial::Never(format!("{name} already runs at {peer_address}; choose another name")));
        }
        // A missing response proves little. The old node counts as gone only after a long silence, or if its port is closed.
        if found.is_err() && silence < GONE_AFTER && !replica.refuses_connections(*id).await {
            return Err(Denial::NotYet(format!("the earlier {name} at {peer_address} may still run")));
        }
    }
    members.nodes.retain(|id, member| member.name != name || members.voters.contains(id));
    Ok(())
}

/// Checks that the leader can reach the joining node at its peer address. With TLS, this also proves that the node has a
/// certificate for its name.
async fn check_reachable(state: &NodeState, node: NodeId, request: &JoinRequest) -> Result<(), Denial> {
    let address = &request.peer_address;
    let why = match state
        .replica
        .identify(Some(&request.name), address, state.replica.stretch(IDENTIFY_WAIT))
        .await
    {
        Ok(found) if found.node_id == node.0 => return Ok(()),
        Ok(_) => format!("another node responds at {address}"),
        Err(why) => why.to_string(),
    };
    Err(Denial::NotYet(format!(
        "the leader could not call this node ({why}); check --peer-listen and the firewall, or set --peer-advertise"
    )))
}
