//! Copies the leader's sums of accepted and rejected writes to the log, so that the next leader has them.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::{Command, RecordReports};
use palisade_raft::LoadLevel;

use crate::monitoring::rejections::Rejections;
use crate::node_state::NodeState;

/// Minimum time between two log entries with reports.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// Copies the changed sums to the log, and never returns. If a proposal fails, the log is overloaded, or not all changes
/// fit into one entry, the remaining changes go into the next entry.
pub(crate) async fn run(state: Arc<NodeState>, rejections: Arc<Rejections>) {
    loop {
        rejections.reported.notified().await;
        while let Some(record) = unrecorded_reports(&state, &rejections) {
            if state.replica.load_level() == LoadLevel::Normal {
                let _ = state.replica.propose(Command::RecordReports(record)).await;
            }
            tokio::time::sleep(RECORD_INTERVAL).await;
        }
    }
}

fn unrecorded_reports(state: &NodeState, rejections: &Rejections) -> Option<RecordReports> {
    let epoch = state.serving()?.epoch;
    let changes = state.replica.read(|table| rejections.changes_since(table.reports()))?;
    Some(RecordReports { epoch, changes })
}
