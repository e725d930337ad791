//! Proves every few seconds that this node's files are still there, and that its disk can flush them.
//!
//! Open files take writes even after their directory was deleted, and an idle node would write nothing. So without these checks,
//! both faults would show only when it is too late. None of them runs on the thread of the requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::Storage;
use crate::monitoring::vitals::RunningCheck;
use crate::node_state::NodeState;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A flush of the log that is younger than this makes one for the check needless.
const FLUSH_AGE_MAX: Duration = Duration::from_secs(1);

/// Runs forever, and keeps `Vitals::storage` up to date. A result stays until the next check has ended.
pub(crate) async fn run(state: Arc<NodeState>) {
    // The log can wait for room, and the free space must still be measured then.
    tokio::join!(check_log(&state), follow_free_space(&state));
}

async fn check_log(state: &NodeState) {
    let NodeState { replica, vitals, .. } = state;
    loop {
        sleep(CHECK_EVERY).await;
        let is_idle =
            replica.latest_flush_within(FLUSH_AGE_MAX).is_none() && replica.flush_pending_for().is_zero();
        let idle_log_end = is_idle.then(|| replica.log_end());
        vitals.storage.lock().running = Some(RunningCheck { began: Instant::now(), idle_log_end });
        if let Some(checked) = replica.check_files().await {
            note_missing_file(state, checked.err().map(|error| error.to_string()));
        }
        // Too little room is reported anyway. A flush would wait for it, and make the node unready although no entry has to wait.
        if is_idle && measure_free_space(state).await.is_none_or(|free| free >= replica.free_bytes_min()) {
            // After a failure, `Replica::failed` stops the node.
            let _ = replica.flush_again().await;
        }
        vitals.storage.lock().running = None;
    }
}

fn note_missing_file(state: &NodeState, missing: Option<String>) {
    let before = std::mem::replace(&mut state.vitals.storage.lock().missing_file, missing.clone());
    match (before, missing) {
        (None, Some(why)) => tracing::error!(
            why,
            "a file of the log is missing, so a restart would lose this node's data; `palisade doctor` says what to do"
        ),
        (Some(_), None) => tracing::info!("the files of the log are there again"),
        (None, None) | (Some(_), Some(_)) => {}
    }
}

async fn follow_free_space(state: &NodeState) {
    loop {
        measure_free_space(state).await;
        sleep(CHECK_EVERY).await;
    }
}

/// Publishes the free bytes of the disk, and returns them if they are known.
async fn measure_free_space(state: &NodeState) -> Option<u64> {
    let Storage::Disk { directory, .. } = &state.config.storage else { return None };
    let directory = directory.clone();
    let free = tokio::task::spawn_blocking(move || palisade_host::disk_free_bytes(&directory)).await.ok()?;
    let free = free.map_err(|error| error.to_string());
    state.vitals.storage.lock().free_bytes = Some(free.clone());
    free.ok()
}
