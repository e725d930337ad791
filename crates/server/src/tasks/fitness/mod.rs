//! Notices that this node is unfit to lead, and gives the leadership to another node (docs/internals/spec.md, section 3).
//!
//! `stall`, `pauses`, `distance` and `full_log` only measure. They name a reason, and `hand_over` decides whether the leadership
//! moves, and to which node.

mod distance;
mod full_log;
mod hand_over;
mod pauses;
mod stall;
mod successors;

use std::sync::Arc;

use self::hand_over::Handovers;
use crate::coordinator::Coordinator;

/// Runs forever. It needs the coordinator because a stalled leader fails its open requests.
pub(crate) async fn run(coordinator: Arc<Coordinator>) {
    let handovers = Handovers::default();
    tokio::join!(
        stall::run(&coordinator, &handovers),
        pauses::run(&coordinator.state, &handovers),
        distance::run(&coordinator.state, &handovers),
        full_log::run(&coordinator.state, &handovers)
    );
}
