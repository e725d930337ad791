//! Makes the membership changes that `policy` plans. The leader does this automatically, and when an admin requests it.
//!
//! Both can happen at the same time without a mutex, because the replica rejects a change if the membership is no longer the one
//! for which it was planned.

use std::sync::Arc;
use std::time::Duration;

use palisade_proto::convert::ErrorName;
use palisade_proto::v1;
use palisade_raft::Members;
use tokio::time::{Instant, sleep};

use super::policy::{self, Member, Step, View};
use crate::error;
use crate::node_state::NodeState;
use crate::node_state::member_progress::MEASURE_EVERY;

/// If `policy` doesn't allow an admin's request, the leader retries for this time before it refuses. So a node that was just
/// started has time to catch up.
const REFUSE_AFTER: Duration = Duration::from_secs(3);
/// Pause between two steps of an admin's request.
const RETRY: Duration = Duration::from_millis(50);
/// A transfer of the leadership is given up after this time.
const TRANSFER_WAIT: Duration = Duration::from_secs(2);

/// Promotes learners and replaces voters whenever this node leads. Never returns.
pub(crate) async fn manage_voters(state: Arc<NodeState>) {
    loop {
        let serving = state.starts_serving().await;
        tokio::select! {
            biased;
            () = state.stopped_serving(serving) => {}
            () = follow_policy(&state) => {}
        }
    }
}

async fn follow_policy(state: &NodeState) {
    let replica = &state.replica;
    loop {
        let (members, view) = current_view(state);
        if let Some(step) = policy::next(&view)
            && take_step(state, members, step).await
        {
            sleep(RETRY).await;
            continue;
        }
        sleep(MEASURE_EVERY).await;
        state.member_progress.lock().measure(replica.status().committed, &replica.followers());
    }
}

/// Removes the nodes with these names. If this leader is one of them, it transfers the leadership and returns an error. The
/// request must then be repeated at the new leader, which does the removal.
pub(crate) async fn remove_nodes(
    state: &NodeState,
    names: &[String],
) -> Result<v1::RemoveNodesResponse, v1::Error> {
    let is_done = |view: &View| view.members.iter().all(|member| !names.contains(&member.name));
    let view = work_until(state, is_done, |view| policy::remove(view, names)).await?;
    Ok(v1::RemoveNodesResponse { voters: view.voter_names() })
}

/// Transfers the leadership to the node `name`. The old leader returns an error even after a successful transfer. The request
/// must then be repeated at the new leader, which finds its own name and returns `Ok`.
pub(crate) async fn move_leader(state: &NodeState, name: &str) -> Result<(), v1::Error> {
    let is_done = |_: &View| state.config.name.as_str() == name;
    work_until(state, is_done, |view| policy::move_leader(view, name)).await.map(drop)
}

/// Carries out an admin's request: takes the steps of `plan` until `is_done` is true for the committed members, and returns that
/// view. A change that is already in progress is finished first.
///
/// Returns the error of `plan` if it still refuses after `REFUSE_AFTER`. Fails with an unknown outcome if the leadership can't be
/// confirmed, or if an attempt makes no progress when the request is already older than twice `REFUSE_AFTER`.
async fn work_until(
    state: &NodeState,
    is_done: impl Fn(&View) -> bool,
    plan: impl Fn(&View) -> Result<Step, String>,
) -> Result<View, v1::Error> {
    let refuse_after = state.replica.stretch(REFUSE_AFTER);
    let deadline = Instant::now() + refuse_after;
    loop {
        let confirmed = state.replica.confirm_leadership(state.config.timing.election_timeout()).await;
        confirmed.map_err(|_| error::outcome_unknown())?;
        let (members, view) = current_view(state);
        let step = match (members.is_committed, view.is_changing()) {
            (false, _) => Ok(None),
            (true, true) => Ok(policy::next(&view)),
            (true, false) if is_done(&view) => return Ok(view),
            (true, false) => plan(&view).map(Some),
        };
        let has_advanced = match step {
            Ok(Some(step)) => take_step(state, members, step).await,
            Err(why) if Instant::now() >= deadline => return Err(ErrorName::NodeChangeRefused.error(why)),
            Ok(None) | Err(_) => false,
        };
        if !has_advanced && Instant::now() >= deadline + refuse_after {
            return Err(error::outcome_unknown());
        }
        sleep(RETRY).await;
    }
}

/// Returns the members, and the view of them that `policy` needs. The view is sorted by name.
fn current_view(state: &NodeState) -> (Members, View) {
    let (members, followers) = (state.replica.membership(), state.replica.followers());
    let (progress, leader) = (state.member_progress.lock(), state.node);
    let seen = members.nodes.iter().map(|(&id, node)| {
        let (silence, caught_up_for) = match followers.get(&id) {
            _ if id == leader => (Duration::ZERO, Some(Duration::MAX)),
            follower => (progress.silence(id, follower), progress.caught_up_for(id, follower)),
        };
        let votes = members.voters.contains(&id);
        Member { id, name: node.name.clone(), votes, is_leaving: node.is_leaving, silence, caught_up_for }
    });
    let replace_after = state.config.replace_after;
    let mut view = View { leader, members: seen.collect(), is_joint: members.is_joint, replace_after };
    view.members.sort_by(|a, b| a.name.cmp(&b.name));
    (members, view)
}

/// Takes a step that was planned for `members`. Returns whether it succeeded.
async fn take_step(state: &NodeState, mut members: Members, step: Step) -> bool {
    let (voters, remove) = match step {
        _ if !members.is_committed => return false,
        Step::MoveLeader(successors) => {
            return state
                .replica
                .transfer_leadership_to(
                    successors.into_iter().collect(),
                    state.replica.stretch(TRANSFER_WAIT),
                )
                .await;
        }
        Step::Change { voters, remove } => (voters, remove),
    };
    // Learners are dropped immediately. A removed voter must stay a member for now, because joint consensus still counts its
    // vote. So it is only marked as leaving, and the next step drops it.
    members.nodes.retain(|id, node| {
        node.is_leaving |= remove.contains(id);
        !node.is_leaving || members.voters.contains(id)
    });
    members.voters = voters;
    let names = |votes: bool| {
        let nodes = members.nodes.iter().filter(|(id, _)| members.voters.contains(id) == votes);
        let mut names: Vec<_> = nodes.map(|(_, node)| node.name.as_str()).collect();
        names.sort_unstable();
        names.join(" ")
    };
    let (voters, learners) = (names(true), names(false));
    let has_changed = state.replica.change_members(members).await.is_ok();
    if has_changed {
        tracing::info!(voters, learners, "changed the members");
    }
    has_changed
}
