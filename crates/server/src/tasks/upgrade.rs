//! Raises the cluster version once all members have supported a newer one for `--upgrade-after`.
//!
//! The leader doesn't record since when the members support a version. It uses the shortest uptime of all members instead,
//! because a node must restart to run a new release. So a new leader comes to the same result without any stored state.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::{ClusterVersion, Command, SetVersion};

use crate::node_state::NodeState;
use crate::status;
use crate::stream::Router;

/// The leader asks the members for their versions every tenth of `--upgrade-after`, but within these bounds.
const CHECK_EVERY_MIN: Duration = Duration::from_millis(500);
const CHECK_EVERY_MAX: Duration = Duration::from_secs(10);

/// Raises the cluster version when that is due and this node leads. Returns once this node leads and the cluster has the newest
/// version that this program supports.
pub(crate) async fn run(state: Arc<NodeState>, router: Arc<Router>) {
    let (replica, wait) = (&state.replica, state.config.upgrade_after);
    loop {
        state.starts_serving().await;
        if replica.read(|table| table.header().version) >= palisade_raft::newest_version() {
            return;
        }
        let members = replica.members();
        if let Some(upgrade) = status::survey(&state, &router).await.upgrade()
            && upgrade.due_in.is_zero()
            // This mutex keeps the leader from admitting a new node while it raises the version.
            && let Ok(_turn) = state.version_turn.try_lock()
            // A node that has joined during the survey may run an older program.
            && replica.members() == members
            && let Ok(version) = u8::try_from(upgrade.version).map(ClusterVersion)
        {
            match replica.propose(Command::SetVersion(SetVersion { version })).await {
                Ok(_) => tracing::info!(version = version.0, "raised the cluster version"),
                Err(why) => tracing::info!(%why, "could not raise the cluster version; trying again"),
            }
        }
        tokio::time::sleep((wait / 10).clamp(CHECK_EVERY_MIN, CHECK_EVERY_MAX)).await;
    }
}
