//! Tells the admin what this node waits for, and when it becomes a learner or a voter.

use std::time::Duration;

use tokio::time::Instant;

use crate::monitoring::vitals::Obstacle;
use crate::node_state::NodeState;

/// A shorter wait isn't logged, because it is normal at every start.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// Logs each change of this node's state once.
#[derive(Default)]
pub(super) struct StateLog {
    /// When the obstacle appeared. `None` once it is logged.
    since: Option<Instant>,
    /// Whether this node was a voter at the last check. `None` until it is a member.
    votes: Option<bool>,
    has_warned_of_strangers: bool,
}

impl StateLog {
    /// Publishes why this node can't join, and logs it once the same reason has lasted. `None` means that nothing is in the way.
    pub(super) fn note_obstacle(&mut self, state: &NodeState, obstacle: Option<Obstacle>) {
        let before = std::mem::replace(&mut *state.vitals.obstacle.lock(), obstacle.clone());
        if before != obstacle {
            self.since = Some(Instant::now());
        } else if let Some(Obstacle { wait, fix, is_mistake, .. }) = obstacle
            && self.since.take_if(|since| since.elapsed() >= WAIT_MIN).is_some()
        {
            if is_mistake {
                tracing::warn!("{wait}. {fix}");
            } else {
                tracing::info!("{wait}. {fix}");
            }
        }
    }

    /// Warns once if this node has a working cluster, while nodes in its `--members` have another one.
    pub(super) fn note_strangers(&mut self, addresses: &[&str]) {
        if !addresses.is_empty() && !std::mem::replace(&mut self.has_warned_of_strangers, true) {
            tracing::warn!(
                others = addresses.join(","),
                "nodes in --members belong to a separate cluster, which can grant the same locks; --members has no effect on a node \
                 that has data, so keep one cluster, and restart the other nodes with --join and empty data directories"
            );
        }
    }

    /// Logs when this node becomes a learner or a voter.
    pub(super) fn note_role(&mut self, state: &NodeState) {
        let (members, node) = (state.replica.membership(), &state.config.name);
        if members.nodes.get(&state.node).is_none_or(|member| member.is_leaving) {
            return;
        }
        let votes = members.voters.contains(&state.node);
        match (self.votes.replace(votes), votes) {
            (Some(false), true) => tracing::info!(%node, "this node votes now"),
            (None | Some(true), false) => {
                tracing::info!(%node, "this node is a learner: it copies the log, but has no vote")
            }
            (None | Some(true), true) | (Some(false), false) => {}
        }
    }
}
