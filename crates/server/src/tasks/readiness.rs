//! Keeps the status of gRPC's health service up to date. HTTP's `/readyz` is always current.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::api::SERVICE;
use crate::node_state::NodeState;
use crate::status;
use crate::stream::Router;

const CHECK_EVERY: Duration = Duration::from_millis(250);

/// Runs forever.
pub(crate) async fn run(state: Arc<NodeState>, router: Arc<Router>, health: HealthReporter) {
    let mut reported = None;
    loop {
        // The next two steps have nothing to do with the health service. They share its timer, so that an idle node wakes
        // up less often.
        router.announce_members(&state);
        if router.reaches_leader(&state) {
            *state.last_quorum.lock() = Some(state.host.clock.now());
        }
        let is_ready = status::readiness(&state, &router).is_ok();
        let status = if is_ready { ServingStatus::Serving } else { ServingStatus::NotServing };
        if reported.replace(status) != Some(status) {
            // In gRPC's health protocol, the empty name stands for the whole server.
            for service in ["", SERVICE] {
                health.set_service_status(service, status).await;
            }
        }
        sleep(CHECK_EVERY).await;
    }
}
