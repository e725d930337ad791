//! Notices that the links of this leader are too slow for the election timeouts.
//!
//! Its heartbeats can still arrive often enough to keep the others from electing one of themselves.

use std::time::Duration;

use super::hand_over::{Handovers, Unfit};
use crate::node_state::NodeState;
use crate::status::links;

const TICK: Duration = Duration::from_millis(500);

/// Runs forever.
pub(super) async fn run(state: &NodeState, handovers: &Handovers) {
    loop {
        tokio::time::sleep(TICK).await;
        let leadership = *state.replica.leadership().borrow();
        if leadership.leads && links::majority_round_trip(state) >= state.config.timing.election_min {
            handovers.hand_over(state, Unfit::Distant { term: leadership.term }).await;
        }
    }
}
