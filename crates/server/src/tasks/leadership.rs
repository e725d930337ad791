//! Reacts to changes of the leader.
//!
//! A node that wins an election bootstraps the cluster if it is new, starts an epoch, and proposes a `LeaderReady` entry. It
//! *serves*, that is, accepts requests, once these entries are applied. It leads until another node does, or until it is unfit
//! (`fitness`). A follower forwards the requests of its clients to the leader (`follow`).

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::{Command, LeaderReady};
use palisade_core::ids::{LogIndex, Term};
use palisade_proto::v1;
use palisade_raft::{ConfirmError, Leadership, PeerNode, ProposeError};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::coordinator::Coordinator;
use crate::error::NotConfirmed;
use crate::members;
use crate::node_state::NodeState;
use crate::relay::follow;
use crate::stream::{Route, Router};

/// The pause after the first failed proposal of `Bootstrap` or `LeaderReady`. It doubles with each further failure.
const RETRY_MIN: Duration = Duration::from_millis(5);
/// The longest pause between two such proposals.
const RETRY_MAX: Duration = Duration::from_millis(50);
/// The leader checks this often whether the clocks have jumped.
const EPOCH_CHECK_EVERY: Duration = Duration::from_millis(50);

/// Acts as the leader or as a follower, and starts over whenever the leadership changes. Runs until this node stops.
pub(crate) async fn run(coordinator: Arc<Coordinator>, router: Arc<Router>) {
    let mut changes = coordinator.state.replica.leadership();
    let mut separation = coordinator.state.vitals.separation.subscribe();
    let mut counted_term = None;
    loop {
        let leadership = *changes.borrow_and_update();
        let is_separate = separation.borrow_and_update().is_some();
        // `Leadership` changes several times during one election. The metric should count the election once, so count only new
        // terms that have a leader.
        if leadership.leader.is_some() {
            let before = counted_term.replace(leadership.term);
            if before.is_some_and(|term| term != leadership.term) {
                coordinator.state.metrics.leader_changes.inc();
            }
        }
        let run_role = async {
            if leadership.leads && !is_separate {
                lead(&coordinator, &router, leadership.term).await;
            } else if let Some(leader) = leadership.leader.filter(|_| !is_separate) {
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
            _ = separation.changed() => {}
            () = run_role => {}
        }
        coordinator.stop_serving();
        coordinator.state.replica.end_epoch();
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
    if replica.read(|table| table.header().identity.is_none()) {
        let bootstrap = members::bootstrap_command(&coordinator.state).await;
        until_committed(|| replica.propose(bootstrap.clone())).await;
    }
    let ready = LeaderReady { term, node: coordinator.state.node, nonce: coordinator.state.nonce };
    until_committed(|| replica.keep_epoch(Some(Command::LeaderReady(ready.clone())))).await;
    // One of the entries that are now applied may have raised the cluster version to one with epochs.
    until_committed(|| replica.keep_epoch(None)).await;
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
    loop {
        let _ = tokio::time::timeout(EPOCH_CHECK_EVERY, coordinator.state.version_raised.notified()).await;
        until_committed(|| replica.keep_epoch(None)).await;
    }
}

/// Repeats a proposal until it is committed. The caller drops this future when the leader changes.
async fn until_committed<T, F>(propose: impl Fn() -> F)
where
    F: Future<Output = Result<T, ProposeError>>,
{
    let mut pause = RETRY_MIN;
    loop {
        match propose().await.map(drop) {
            Ok(()) => return,
            Err(ProposeError::Stopped(_)) => std::future::pending().await,
            Err(why) => tracing::debug!(%why, "could not commit a proposal; retrying"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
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
