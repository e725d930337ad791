//! Reacts to changes of the leader.
//!
//! A node that wins an election bootstraps the cluster if it is new, and proposes a `LeaderReady` entry. It *serves*, that is,
//! accepts requests, once that entry is applied. It leads until another node does, or until it is unfit
//! (`fitness`). A follower forwards the requests of its clients to the leader (`follow`).

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::{Bootstrap, ClusterVersion, Command, LeaderReady, Member};
use palisade_core::ids::{ClusterId, Incarnation, LogIndex, NodeName, Term};
use palisade_core::token::TokenBase;
use palisade_proto::v1;
use palisade_raft::{ConfirmError, Leadership, PeerNode, ProposeError, Replica};
use tokio::sync::watch;
use tokio::time::Instant;

use super::upgrade;
use crate::coordinator::Coordinator;
use crate::error::NotConfirmed;
use crate::node_state::NodeState;
use crate::relay::follow;
use crate::stream::{Route, Router};

/// The pause after the first failed proposal of `Bootstrap` or `LeaderReady`. It doubles with each further failure.
const RETRY_MIN: Duration = Duration::from_millis(5);
/// The longest pause between two such proposals.
const RETRY_MAX: Duration = Duration::from_millis(50);

/// Acts as the leader or as a follower, and starts over whenever the leadership changes. Runs until this node stops.
pub(crate) async fn run(coordinator: Arc<Coordinator>, router: Arc<Router>) {
    let mut changes = coordinator.state.replica.leadership();
    let mut counted_term = None;
    loop {
        let leadership = *changes.borrow_and_update();
        // `Leadership` changes several times during one election. The metric should count the election once, so count only new
        // terms that have a leader.
        if leadership.leader.is_some() {
            let before = counted_term.replace(leadership.term);
            if before.is_some_and(|term| term != leadership.term) {
                coordinator.state.metrics.leader_changes.inc();
            }
        }
        let run_role = async {
            if leadership.leads {
                lead(&coordinator, &router, leadership.term).await;
            } else if let Some(leader) = leadership.leader {
                follow::follow(&coordinator, &router, leader).await;
            }
            // Wait for the next change.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            changed = changed(&mut changes, leadership) => {
                if !changed {
                    return;
                }
            }
            () = run_role => {}
        }
        coordinator.stop_serving();
        router.set(&coordinator, Route::NoLeader, v1::Leader::default());
    }
}

/// Waits until the leadership differs from `from`. Returns false if this node stops.
async fn changed(changes: &mut watch::Receiver<Leadership>, from: Leadership) -> bool {
    loop {
        if changes.changed().await.is_err() {
            return false;
        }
        if *changes.borrow() != from {
            return true;
        }
    }
}

/// Begins to lead: bootstraps a new cluster, applies everything that earlier leaders committed, and then serves.
async fn lead(coordinator: &Arc<Coordinator>, router: &Arc<Router>, term: Term) {
    let replica = &coordinator.state.replica;
    // In a new cluster, `Replica::bootstrap` has only set the Raft members. The first leader must also propose `Bootstrap`, which
    // sets the cluster ID and the token base. The base comes from the latest wall clock among the initial members.
    if replica.read(|table| table.header().identity.is_none()) {
        let clocks = replica.members().into_iter().map(|(_, peer, _)| peer.bootstrap_clock);
        let latest = clocks.max().unwrap_or_default();
        let base = TokenBase::at_bootstrap(latest);
        // The base is that time, rounded up to the next 0.1 s. Wait for the difference. Otherwise a cluster that is bootstrapped
        // again right away could get the same base, and issue the same tokens.
        tokio::time::sleep(Duration::from_micros(base.get().saturating_sub(latest.0))).await;
        let version = upgrade::initial_version(&coordinator.state, router).await;
        propose_until_committed(replica, || {
            Command::Bootstrap(bootstrap_command(&coordinator.state, base, version))
        })
        .await;
    }
    let ready = LeaderReady { term, node: coordinator.state.node, nonce: coordinator.state.nonce };
    propose_until_committed(replica, || Command::LeaderReady(ready.clone())).await;
    if !coordinator.serve(term) {
        // Another leader has taken over since.
        return;
    }
    tracing::info!(node = %coordinator.state.config.name, term = term.0, "leads and serves");
    let PeerNode { name, client_address, .. } = coordinator.state.member(coordinator.state.node);
    let leader = v1::Leader {
        node: coordinator.state.node.0,
        name,
        client_address,
        is_self: true,
        term: term.0,
        token_base: replica.read(|table| table.header().token_base.get()),
        ..v1::Leader::default()
    };
    router.set(coordinator, Route::Local, leader);
}

/// Repeats a proposal until it is committed. The caller drops this future when the leader changes.
async fn propose_until_committed(replica: &Replica, command: impl Fn() -> Command) {
    let mut pause = RETRY_MIN;
    loop {
        match replica.propose(command()).await {
            Ok(_) => return,
            Err(ProposeError::Stopped(_)) => std::future::pending().await,
            Err(why) => tracing::debug!(%why, "could not commit a proposal; retrying"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// Returns the command that creates the cluster.
fn bootstrap_command(state: &NodeState, token_base: TokenBase, version: ClusterVersion) -> Bootstrap {
    let (mut cluster, mut incarnation) = ([0; 16], [0; 16]);
    state.host.entropy.fill(&mut cluster);
    state.host.entropy.fill(&mut incarnation);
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

/// Runs one leadership check after another, forever, and passes each result to the requests that waited for it (see
/// `leadership_checks`).
pub(crate) async fn run_checks(coordinator: Arc<Coordinator>) {
    loop {
        let waiting = coordinator.leadership_checks.requests().await;
        let result = check(&coordinator.state).await;
        for callback in waiting {
            callback(result);
        }
    }
}

/// Asks a majority whether this node still leads, and returns the read index. Tries a second time after a timeout, because
/// followers whose disks stall for a moment look like a lost quorum.
async fn check(state: &NodeState) -> Result<LogIndex, NotConfirmed> {
    for _ in 0..2 {
        let began = Instant::now();
        match state.replica.confirm_leadership(state.config.timing.election_timeout()).await {
            Ok(index) => {
                state.metrics.leadership_check.observe(began.elapsed().as_secs_f64());
                return Ok(index);
            }
            Err(ConfirmError::NoQuorum) => {}
            Err(ConfirmError::NotLeader { .. } | ConfirmError::Stopped(_)) => {
                return Err(NotConfirmed::NotLeader);
            }
        }
    }
    Err(NotConfirmed::NoQuorum)
}
