//! Makes this node a member of its cluster, and stops the node if it can't be one.
//!
//! When the node starts, and whenever it has lost contact with the cluster, it sends `Identify` to all nodes that it knows (a
//! `Survey`). The responses name the leader, and show whether this node's data is outdated. If the node isn't in contact, it then
//! sends `Join` to the leader, or tries to bootstrap a cluster if there is none.
//!
//! This is also how a removed node learns of its removal: the leader stops sending it messages, and then refuses its `Join`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::try_join_all;
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_proto::raft::v1::{IdentifyResponse, JoinRequest, JoinResponse};
use palisade_raft::{Introduction, Replica};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::admit::{IDENTIFY_WAIT, admit};
use super::error::JoinError;
use super::state_log::StateLog;
use super::{bootstrap, copies, incarnations};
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
/// After this time without a message, a node has lost contact with the cluster, and a leader regards a follower as silent.
const SILENCE_MAX: Duration = Duration::from_secs(3);

const START_ALL: &str = "Start all nodes of --members, and check that they reach each other's peer ports. \
    If a running node refuses connections, check its log and its --peer-listen.";
const START_MAJORITY: &str = "Start a majority of the voters with their data, and check that they reach each other's peer ports. \
    If that data is gone for good: palisade help lost-quorum";
const START_WITHOUT_JOIN: &str = "If the cluster exists, start its nodes with their data. To create a new one, including for a restore, \
    start all nodes once with --members and without --join (PALISADE_JOIN): palisade help lost-quorum";
const JOIN_OR_RESTART: &str =
    "If this lasts, start it with --join, or restart it if that cluster is gone for good.";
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
        replica.resume_voting();
        let obstacle = if is_in_contact(state) { None } else { try_to_join(state, &survey).await? };
        log.note_obstacle(state, obstacle);
        loop {
            // Wait until there is a reason for another survey.
            sleep(if replica.is_pristine() { NEW_NODE_RETRY } else { CHECK_EVERY }).await;
            log.note_role(state);
            if !is_in_contact(state) {
                break;
            }
            log.note_obstacle(state, None);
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

fn is_silent(silence: Option<Duration>) -> bool {
    silence.is_none_or(|silence| silence > SILENCE_MAX)
}

/// Returns whether this node is a member with its current addresses, and has recently had a message from the leader. If this node
/// leads, a majority must have responded recently.
fn is_in_contact(state: &NodeState) -> bool {
    let replica = &state.replica;
    let own = replica.describe(state.node);
    let is_recorded = replica.membership().nodes.get(&state.node).is_some_and(|member| {
        member.peer_address == own.peer_address
            && member.client_address == own.client_address
            && !member.is_leaving
    });
    is_recorded && !is_silent(replica.quorum_age().or(replica.leader_silence()))
}

/// Makes one attempt to join or to bootstrap the cluster. Returns what this node waits for, if anything.
async fn try_to_join(state: &NodeState, survey: &Survey) -> Result<Option<Obstacle>, JoinError> {
    if let Some((address, leader)) = survey.leader() {
        return ask_to_join(state, address, leader).await;
    }
    let (wait, fix) = match reason_not_to_bootstrap(state, survey) {
        Some(reason) => reason,
        None => {
            bootstrap::attempt(state, &survey.responses).await?;
            ("all initial members".to_owned(), START_ALL)
        }
    };
    let errors: String = survey.errors.iter().flat_map(|error| ["; ", error]).collect();
    Ok(Some(Obstacle { wait: format!("waiting for {wait}{errors}"), fix }))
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
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => format!("the leader at {address} doesn't respond"),
    };
    Ok(Some(Obstacle { wait: format!("waiting to join: {why}"), fix: CHECK_LEADER }))
}

/// Returns what this node waits for instead of creating a cluster, and what the admin can do. No node that it knows leads.
fn reason_not_to_bootstrap(state: &NodeState, survey: &Survey) -> Option<(String, &'static str)> {
    let (config, credentials) = (&state.config, state.replica.credentials());
    if !state.replica.is_pristine() {
        return Some(("a leader".to_owned(), START_MAJORITY));
    }
    if let Some(node) = survey.responses.values().find(|node| !node.pristine) {
        let wait = format!("a leader, because {} has the data of an existing cluster", node.node_name);
        return Some((wait, START_MAJORITY));
    }
    if !config.join.is_empty() {
        let wait =
            "a leader: it has --join, so it creates no cluster, and no node that it reaches has any data";
        return Some((wait.to_owned(), START_WITHOUT_JOIN));
    }
    if bootstrap::list(config).is_empty() {
        return Some(("a leader: --members doesn't list it, so it creates no cluster".to_owned(), START_ALL));
    }
    // A stranger may be a listed node whose data an admin has deleted since. But if this node lists only itself, the stranger's
    // cluster may still run, however long it has been silent.
    let is_called =
        credentials.stranger().is_some() || (config.members.len() == 1 && credentials.has_met_stranger());
    is_called.then(|| ("a leader, because an existing cluster calls this node".to_owned(), JOIN_OR_RESTART))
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

/// The responses of all nodes that this node knows.
#[derive(Default)]
struct Survey {
    /// The nodes that may belong to this node's cluster, by their addresses. They include this node.
    responses: BTreeMap<String, IdentifyResponse>,
    /// One error for each address that didn't respond, or whose node belongs to another cluster.
    errors: Vec<String>,
}

/// Peer addresses, each with the name of the node there if it is known.
type Contacts = BTreeMap<String, Option<String>>;

impl Survey {
    async fn take(state: &NodeState) -> Result<Self, JoinError> {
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
                    Ok(_) => Err(format!("the node at {address} belongs to another cluster or incarnation")),
                    Err(why) => Err(why.to_string()),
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
    fn leader(&self) -> Option<(&String, &IdentifyResponse)> {
        let newest = self.responses.values().map(|node| node.token_base).max()?;
        let leaders = self.responses.iter().filter(|(_, node)| node.leads && node.token_base == newest);
        leaders.max_by_key(|(_, node)| node.term)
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
