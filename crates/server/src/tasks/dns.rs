//! Keeps the addresses of all members known, and logs when DNS is in the way.

use std::sync::Arc;
use std::time::Duration;

use palisade_host::dns;
use tokio::time::sleep;

use crate::node_state::NodeState;
use crate::node_state::dns::{describe, other_members};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const LOOK_UP_EVERY: Duration = Duration::from_secs(10);

/// Runs forever. A learner, for example, only talks to the leader, but needs the next leader's address in a failover.
pub(crate) async fn run(state: Arc<NodeState>) {
    let (node, net) = (&state.config.name, &state.host.net);
    let mut had_trouble = false;
    loop {
        for (_, address) in other_members(&state) {
            dns::prefetch(net, &address, LOOK_UP_EVERY);
        }
        let trouble = describe(&state);
        match &trouble {
            Some(why) if !had_trouble => tracing::warn!(%node, why, "DNS is slow or failing"),
            None if had_trouble => tracing::info!(%node, "DNS works again"),
            Some(_) | None => {}
        }
        had_trouble = trouble.is_some();
        sleep(CHECK_EVERY).await;
    }
}
