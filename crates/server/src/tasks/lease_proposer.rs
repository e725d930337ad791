//! The task that drives the lease clock (`lease/clock.rs`), which has the leader's timers for leases and lock-delays. The task
//! regularly asks the clock which commands are due, for example to expire a session, and proposes them to Raft.
//!
//! The task also notices pauses of this process, because it then wakes up late. It extends the leases after a pause, so that
//! sessions don't expire only because the leader could not read their keepalives.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::Command;
use palisade_host::PauseMeter;
use palisade_raft::{Outcome, Proposal, Sink};

use crate::coordinator::Coordinator;

/// A leader checks its timers this often, once it *serves*, that is, accepts requests.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A node that doesn't serve wakes up this often. It has no timers.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// If a check is late by more than this, the node was paused, and all leases are extended. Shorter pauses are ignored.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Runs forever.
pub(crate) async fn run(coordinator: Arc<Coordinator>) {
    let mut meter = PauseMeter::default();
    let mut skipped_last = false;
    loop {
        let serving = coordinator.state.serving().is_some();
        let interval = if serving { CHECK_INTERVAL } else { IDLE_INTERVAL };
        tokio::select! {
            () = tokio::time::sleep(interval) => {}
            _ = coordinator.state.starts_serving(), if !serving => {}
        }
        let now = coordinator.state.host.clock.now();
        let late = meter.tick(now, interval);
        coordinator.watch_quorum();
        coordinator.leader.rejections.end_storms(now, &coordinator.state.metrics);
        if late >= PAUSE_MIN {
            let extension = coordinator.leader.clock.lock().paused(now, late);
            coordinator.state.metrics.leader_paused(late, extension);
            if coordinator.state.serving().is_some() {
                tracing::warn!(?late, ?extension, "this node was paused, so it extended all leases");
            }
            // Skip this check, so that other tasks can first read the keepalives that arrived during the pause. But never skip
            // two checks in a row, so that sessions still expire if this node is always late.
            skipped_last = !skipped_last;
            if skipped_last {
                continue;
            }
        } else {
            skipped_last = false;
        }
        propose_due(&coordinator).await;
    }
}

async fn propose_due(coordinator: &Arc<Coordinator>) {
    if coordinator.state.serving().is_none() || !coordinator.state.has_quorum() {
        return;
    }
    let now = coordinator.state.host.clock.now();
    let due = coordinator.state.replica.read(|table| coordinator.leader.clock.lock().due(now, table));
    if due.is_empty() {
        return;
    }
    let proposals = due.into_iter().map(|command| proposal(coordinator, command));
    // `submit` waits while too many proposals are pending, which lasts forever if the quorum is lost. This task must keep running
    // then, because it is the one that detects the loss (`watch_quorum`). So give up after a short time. The lease clock returns
    // the dropped commands again later.
    let _ = tokio::time::timeout(CHECK_INTERVAL, coordinator.state.replica.submit(proposals.collect())).await;
}

fn proposal(coordinator: &Arc<Coordinator>, command: Command) -> Proposal {
    let coordinator = coordinator.clone();
    let proposed = command.clone();
    let sink = Sink::new(move |outcome| {
        let now = coordinator.state.host.clock.now();
        let mut clock = coordinator.leader.clock.lock();
        match outcome {
            Outcome::Committed(_) => clock.committed(now, &proposed),
            Outcome::NotAppended { .. } | Outcome::Unknown => clock.failed(now, &proposed),
        }
    });
    Proposal { command, caller: None, sink }
}
