//! Makes this node a member of its cluster, and stops the node if it can't be one.
//!
//! When the node starts, and whenever it has lost contact with the cluster, it sends `Identify` to all nodes that it knows (a
//! `Survey`). The responses name the leader, and show whether this node's data is outdated. If the node isn't in contact, it then
//! sends `Join` to the leader, or waits for an admin to create a cluster if there is none.
//!
//! This is also how a removed node learns of its removal: the leader stops sending it messages, and then refuses its `Join`.

use std::convert::Infallible;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_proto::raft::v1::{IdentifyResponse, JoinRequest, JoinResponse};
use palisade_proto::v1::init_response::State as InitState;
use palisade_raft::{IdentifyError, Introduction, Replica};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::admit::admit;
use super::contact::{SILENCE_MAX, is_in_contact, is_silent};
use super::error::JoinError;
use super::state_log::StateLog;
use super::survey::Survey;
use super::{bootstrap, copies, separation};
use crate::config::ServerConfig;
use crate::monitoring::vitals::Obstacle;
use crate::node_state::NodeState;

/// After its start, a node waits at most this long for the responses of the others before it takes part in elections. The
/// responses show whether its disk is an old copy, for example a restored VM snapshot. Such a node has forgotten entries that it
/// had acknowledged, so its vote could elect a leader that lacks committed entries.
const VOTING_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Timeout of `Join`. Before the leader responds, it calls this node and any earlier node with its name, and commits an entry.
const JOIN_WAIT: Duration = Duration::from_secs(6);
/// Time between two attempts of a node without data.
const NEW_NODE_RETRY: Duration = Duration::from_millis(200);
/// Time between two checks whether this node has lost contact.
const CHECK_EVERY: Duration = Duration::from_secs(1);

const START_MAJORITY: &str = "Start a majority of the voters with their data, and check that they reach each other's peer ports. \
    If that data is gone for good: palisade help lost-quorum";
const LIST_MEMBERS: &str = "If the cluster exists, start its nodes with their data. To create a new one, start all nodes with the \
    same --members, and run: palisade init";
const JOIN_OR_RESTART: &str =
    "If this lasts, start it with --join, or restart it if that cluster is gone for good.";
const CORRECT_MISTAKE: &str =
    "Correct that, restart each node whose options you change, and start those that are down.";
const MOVE_BACK: &str = "The cluster can record a new address only while a majority of the voters runs at the recorded ones. \
    Start them there, and then move one node at a time. If those addresses are gone for good: palisade help lost-quorum";
const CHECK_LEADER: &str =
    "If this lasts, check that the leader has a majority, and reaches this node's peer port.";

/// Sets what the replica responds to `Identify`, and keeps a node with data out of elections for now (see `VOTING_PAUSE_MAX`).
/// Call it before other nodes can connect.
pub(crate) fn prepare(config: &ServerConfig, replica: &Replica, client_address: String) {
    replica.set_introduction(Introduction {
        members: bootstrap::list(config),
        client_address,
        peer_address: config.peer_address().to_owned(),
        tokens_above: config.tokens_above,
        init: None,
    });
    if !replica.is_pristine() {
        replica.pause_voting();
    }
}

/// Joins the cluster, and joins again after each loss of contact. Returns only if this node can't be a member.
pub(crate) async fn stay_member(state: &NodeState) -> Result<Infallible, JoinError> {
    let end_pause = async {
        sleep(state.replica.stretch(VOTING_PAUSE_MAX)).await;
        state.replica.resume_voting();
        std::future::pending().await
    };
    tokio::select! {
        biased;
        failed = run(state) => failed,
        failed = exit_if_copy(state) => failed,
        never = end_pause => never,
    }
}

/// This runs beside the surveys, so that a node that can't reach its own address doesn't join any later.
async fn exit_if_copy(state: &NodeState) -> Result<Infallible, JoinError> {
    copies::check_own_addresses(state).await?;
    loop {
        sleep(CHECK_EVERY).await;
        if !is_in_contact(state) {
            copies::check_own_addresses(state).await?;
        }
    }
}

async fn run(state: &NodeState) -> Result<Infallible, JoinError> {
    let (replica, mut log) = (&state.replica, StateLog::default());
    loop {
        let survey = Survey::take(state).await?;
        let surveyed = Instant::now();
        separation::check(state, &survey);
        // After a rollback of most disks, the restored nodes could elect each other, and so discard what another one still has.
        let is_outdated =
            survey.leader().is_none() && survey.committed(&replica.membership()) > replica.log_end().0;
        if is_outdated {
            replica.only_vote()
        } else {
            replica.resume_voting()
        }
        let obstacle = if is_in_contact(state) { None } else { try_to_join(state, &survey).await? };
        log.note_obstacle(state, obstacle);
        let is_separate = state.vitals.separation.borrow().is_some();
        if !is_separate && (is_in_contact(state) || is_alone(state) && !replica.is_pristine()) {
            log.note_strangers(&survey.listed_strangers(&state.config));
        }
        loop {
            // Wait until there is a reason for another survey.
            sleep(if replica.is_pristine() { NEW_NODE_RETRY } else { CHECK_EVERY }).await;
            log.note_role(state);
            if !is_in_contact(state) {
                break;
            }
            log.note_obstacle(state, None);
            replica.resume_voting();
            if is_separate || !separation::outsiders(state).is_empty() {
                break;
            }
            // A stranger or a silent follower may be part of another incarnation, which a survey finds out. The survey also tells a
            // follower that has lost its data where its cluster is.
            if replica.credentials().stranger().is_some_and(|stranger| stranger.address.is_some())
                && is_alone(state)
            {
                break;
            }
            if surveyed.elapsed() > SILENCE_MAX
                && replica.followers().values().any(|follower| is_silent(follower.silence))
            {
                break;
            }
        }
    }
}

fn is_alone(state: &NodeState) -> bool {
    state.replica.membership().voters.len() <= 1
}

/// Makes one attempt to join or to bootstrap the cluster. Returns what this node waits for, if anything.
async fn try_to_join(state: &NodeState, survey: &Survey) -> Result<Option<Obstacle>, JoinError> {
    if let Some((address, leader)) = survey.leader() {
        return ask_to_join(state, address, leader).await;
    }
    let moves = Vec::from_iter(survey.moves(&state.replica.membership()));
    if !moves.is_empty() {
        let wait = format!("waiting for a leader, but peer addresses have changed: {}", moves.join(", "));
        return Ok(Some(Obstacle::mistake(wait, MOVE_BACK)));
    }
    let obstacle = match reason_not_to_bootstrap(state, survey) {
        Some(obstacle) => obstacle,
        None => bootstrap::attempt(state, &survey.responses).await?,
    };
    let errors: String = survey.describe_errors().iter().flat_map(|error| ["; ", error]).collect();
    if survey.errors.iter().any(|error| matches!(error, IdentifyError::Mismatch { .. })) {
        return Ok(Some(Obstacle::mistake(format!("waiting for the other nodes{errors}"), CORRECT_MISTAKE)));
    }
    Ok(Some(Obstacle { wait: format!("{}{errors}", obstacle.wait), ..obstacle }))
}

async fn ask_to_join(
    state: &NodeState,
    address: &str,
    leader: &IdentifyResponse,
) -> Result<Option<Obstacle>, JoinError> {
    let call = call_join(state, address, leader);
    let why = match timeout(state.replica.stretch(JOIN_WAIT), call).await {
        Ok(Ok(JoinResponse { refusal })) if refusal.is_empty() => {
            state.replica.credentials().record_join();
            return Ok(None);
        }
        Ok(Ok(JoinResponse { refusal })) => return Err(JoinError::Refused(refusal)),
        Ok(Err(status)) => palisade_host::mismatch::reason(&status),
        Err(_) => format!("the leader at {address} doesn't respond"),
    };
    Ok(Some(Obstacle::new(format!("waiting to join: {why}"), CHECK_LEADER)))
}

/// Returns what this node waits for instead of creating a cluster, and what the admin can do. No node that it knows leads.
fn reason_not_to_bootstrap(state: &NodeState, survey: &Survey) -> Option<Obstacle> {
    let (config, credentials) = (&state.config, state.replica.credentials());
    if !state.replica.is_pristine() {
        return Some(Obstacle::new("waiting for a leader", START_MAJORITY));
    }
    if let Some(node) =
        survey.responses.values().filter(|node| !node.pristine).max_by_key(|node| node.token_base)
    {
        let wait =
            format!("waiting for a leader, because {} has the data of an existing cluster", node.node_name);
        // Without a token base, that cluster is only just being created.
        let init = if node.token_base == 0 { InitState::Unspecified } else { InitState::Exists };
        return Some(Obstacle::new(wait, START_MAJORITY).for_init(init));
    }
    if bootstrap::list(config).is_empty() {
        let wait = "waiting for a leader: --members doesn't list it, so it can only join, but no node that it reaches has any data";
        return Some(Obstacle::new(wait, LIST_MEMBERS).for_init(InitState::Refused));
    }
    // A stranger may be a listed node whose data an admin has deleted since. But if this node lists only itself, the stranger's
    // cluster may still run, however long it has been silent.
    let is_called =
        credentials.stranger().is_some() || (config.members.len() == 1 && credentials.has_met_stranger());
    is_called.then(|| {
        Obstacle::new("waiting for a leader, because an existing cluster calls this node", JOIN_OR_RESTART)
    })
}

async fn call_join(
    state: &NodeState,
    address: &str,
    leader: &IdentifyResponse,
) -> Result<JoinResponse, Status> {
    let replica = &state.replica;
    let own = replica.describe(state.node);
    let mut request = Request::new(JoinRequest {
        name: own.node_name,
        peer_address: own.peer_address,
        client_address: own.client_address,
        has_joined: replica.credentials().identity().has_joined,
        newest_version: palisade_raft::newest_version().0.into(),
        release: palisade_raft::program_version().to_owned(),
    });
    if leader.node_id == own.node_id {
        return admit(state, state.node, request.get_ref()).await;
    }
    replica.credentials().stamp(request.metadata_mut(), NodeId(leader.node_id));
    let channel = palisade_host::channel(replica.net_to(Some(&leader.node_name)), address, JOIN_WAIT);
    let channel = channel.map_err(|why| Status::internal(why.to_string()))?;
    Ok(RelayClient::new(channel).join(request).await?.into_inner())
}
