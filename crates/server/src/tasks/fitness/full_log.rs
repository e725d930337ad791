//! Notices that this leader refuses new work, because its log stays at the size limit while it waits for a snapshot.

use std::time::Duration;

use palisade_raft::LOG_IS_FULL;

use super::hand_over::{Handovers, Unfit};
use crate::node_state::NodeState;

const TICK: Duration = Duration::from_secs(1);

/// Runs forever.
pub(super) async fn run(state: &NodeState, handovers: &Handovers) {
    let mut was_full = false;
    loop {
        tokio::time::sleep(state.replica.stretch(TICK)).await;
        let is_full = state.replica.snapshot_problem().is_some_and(|problem| problem.ends_with(LOG_IS_FULL));
        let leadership = *state.replica.leadership().borrow();
        // If the load is too high for all nodes, their logs fill together. Waiting for a tick lets the others report that too.
        if was_full && is_full && leadership.leads {
            handovers.hand_over(state, Unfit::LogFull { term: leadership.term }).await;
        }
        was_full = is_full;
    }
}
