//! Notices that the links of this leader are too slow for the election timeouts.
//!
//! Its heartbeats can still arrive often enough to keep the others from electing one of themselves.

use std::time::Duration;

use super::hand_over::{Handovers, Unfit};
use crate::coordinator::Coordinator;
use crate::links;

const TICK: Duration = Duration::from_millis(500);

/// Runs forever.
pub(super) async fn run(coordinator: &Coordinator, handovers: &Handovers) {
    loop {
        tokio::time::sleep(TICK).await;
        let leadership = *coordinator.replica.leadership().borrow();
        if leadership.leads
            && links::majority_round_trip(coordinator) >= coordinator.config.timing.election_min
        {
            handovers.hand_over(coordinator, Unfit::Distant { term: leadership.term }).await;
        }
    }
}
