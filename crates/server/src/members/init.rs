//! Creates the cluster when an admin asks for it, and never otherwise. Empty data directories don't prove that a cluster is new,
//! because an unmounted volume looks the same.
//!
//! The admin may call any initial member, and repeats the call until it has a result. Meanwhile, that node includes the request in
//! its responses to `Identify`. There, the first node finds it and sets the Raft members (`bootstrap.rs`), and then the first leader
//! finds it and proposes `Bootstrap`. Nothing is stored before that entry, so an interrupted request can simply be made again.

use std::time::Duration;

use palisade_core::command::{Bootstrap, ClusterVersion, Command, Member};
use palisade_core::ids::{ClusterId, Incarnation, NodeName};
use palisade_core::token::TokenBase;
use palisade_proto::raft::v1::InitWish;
use palisade_proto::v1::init_response::State;
use palisade_proto::v1::{self, InitRequest, InitResponse};
use tokio::time::sleep;

use super::survey::Survey;
use crate::error;
use crate::node_state::NodeState;

/// A request lapses this long after the admin's last call, so that an aborted command doesn't create a cluster later.
const REQUEST_LIFETIME: Duration = Duration::from_millis(400);
/// The first leader asks the members this often, until all have responded and one has a request.
const SURVEY_RETRY: Duration = Duration::from_millis(200);

const IS_CLOSED: &str = "the cluster was created for a restore that hasn't finished; run `palisade init --restore` again, or \
    empty all data directories to start without the backups";

/// Answers one call of `Init`. `readiness` is the result of this node's readiness check.
pub(crate) fn init(
    state: &NodeState,
    request: &InitRequest,
    readiness: Result<(), &str>,
) -> Result<InitResponse, v1::Error> {
    if request.request_id == 0 {
        return Err(error::bad_argument("request_id must be a random number other than 0".to_owned()));
    }
    let (incarnation, is_closed) = state
        .replica
        .read(|table| (table.header().identity.as_ref().map(|it| it.incarnation), table.is_closed()));
    let (result, detail) = match incarnation {
        None => ask_for_cluster(state, request),
        Some(_) if is_closed && request.restores => (State::Restoring, String::new()),
        Some(_) if is_closed => (State::Refused, IS_CLOSED.to_owned()),
        Some(Incarnation(id)) if id.starts_with(&request.request_id.to_be_bytes()) && !request.restores => {
            match readiness {
                Ok(()) => (State::Ready, String::new()),
                Err(why) => (State::Waiting, format!("{} {why}", state.config.name)),
            }
        }
        Some(_) => (State::Exists, "the cluster already exists".to_owned()),
    };
    Ok(InitResponse { state: result.into(), detail })
}

fn ask_for_cluster(state: &NodeState, request: &InitRequest) -> (State, String) {
    let (name, last_token) = (&state.config.name, request.last_token);
    let first_token = state.wall_time().0.max(state.config.tokens_above);
    if last_token > first_token {
        let why = format!(
            "the backups have tokens up to {last_token}, but those of a new cluster would start at {first_token}; check the \
             clocks, or restart all nodes with --tokens-above and a number far above the old tokens"
        );
        return (State::Refused, why);
    }
    let obstacle = state.vitals.obstacle.lock().clone();
    if let Some(obstacle) = obstacle.as_ref().filter(|it| matches!(it.init, State::Refused | State::Exists)) {
        return (
            obstacle.init,
            format!("{name} is {}. {}", obstacle.wait, obstacle.fix.trim_end_matches('.')),
        );
    }
    let wish = InitWish { request_id: request.request_id, restores: request.restores };
    state.replica.announce_init(wish, REQUEST_LIFETIME);
    let wait =
        obstacle.map_or_else(|| "waiting for all initial members".to_owned(), |obstacle| obstacle.wait);
    (State::Waiting, format!("{name} is {wait}"))
}

/// Returns the command with which the first leader creates the cluster, once all members respond and an admin asks for it.
pub(crate) async fn bootstrap_command(state: &NodeState) -> Command {
    let clocks = state.replica.members().into_iter().map(|(_, peer, _)| peer.bootstrap_clock);
    let latest = clocks.max().unwrap_or_default();
    let token_base = TokenBase::at_bootstrap(latest);
    // The base is that time, rounded up to the next 0.1 s. Wait for the difference. Otherwise a cluster that is bootstrapped
    // again right away could get the same base, and issue the same tokens.
    sleep(Duration::from_micros(token_base.get().saturating_sub(latest.0))).await;
    loop {
        if let Some((wish, version)) = find_request(state).await {
            let bootstrap = settings(state, wish, token_base, version);
            return if wish.restores {
                Command::BootstrapClosed(bootstrap)
            } else {
                Command::Bootstrap(bootstrap)
            };
        }
        sleep(SURVEY_RETRY).await;
    }
}

/// Returns an admin's request and the newest version that all members support, or `None` unless all of them respond.
async fn find_request(state: &NodeState) -> Option<(InitWish, ClusterVersion)> {
    let survey = Survey::take(state).await.ok()?;
    let response_of = |id| survey.responses.values().find(|node| node.node_id == id);
    let members: Vec<_> =
        state.replica.members().iter().map(|(id, ..)| response_of(id.0)).collect::<Option<_>>()?;
    let version = ClusterVersion(members.iter().map(|node| node.newest_version).min()?.try_into().ok()?);
    let wish = members.iter().find_map(|node| node.init)?;
    (version >= ClusterVersion::HAS_EPOCHS).then_some((wish, version))
}

fn settings(state: &NodeState, wish: InitWish, token_base: TokenBase, version: ClusterVersion) -> Bootstrap {
    let (mut cluster, mut incarnation) = ([0; 16], [0; 16]);
    state.host.entropy.fill(&mut cluster);
    state.host.entropy.fill(&mut incarnation);
    // This is how each node tells the admin whose request has created the cluster from all others.
    incarnation[..8].copy_from_slice(&wish.request_id.to_be_bytes());
    let members = state.replica.members().into_iter().filter_map(|(node, peer, _)| {
        let name = NodeName::new(&peer.name).ok()?;
        Some(Member { node, name })
    });
    Bootstrap {
        // Use the cluster ID of the key, if there is one. A cluster that is created again with the same key then keeps its ID, so
        // resources still recognize it.
        cluster: state.keyring.key().map_or(ClusterId(cluster), |key| key.cluster_id()),
        name: state.config.cluster.clone(),
        incarnation: Incarnation(incarnation),
        limits: state.config.limits.clone(),
        token_base,
        version,
        members: members.collect(),
    }
}
