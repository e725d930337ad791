//! Measures token checks (workload W5): each task holds a lock, and checks repeatedly whether its token is still current.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use palisade_testkit::measure::Latencies;
use serde_json::{Value, json};

use super::tasks::Tasks;
use super::{connections_for, open};
use crate::backend::{Backend, Grant, IfHeld, Session};
use crate::cluster::Cluster;

const WARMUP: Duration = Duration::from_millis(500);

/// Runs the workload with `tasks` tasks for `duration`, and returns its results. `tag` makes the lock names unique.
pub(crate) async fn check(
    backend: &Arc<dyn Backend>,
    cluster: &Cluster,
    tasks: usize,
    duration: Duration,
    tag: &str,
) -> Result<Value> {
    let leader = cluster.leader().await?;
    let locks: Vec<String> = (0..tasks).map(|task| format!("w5/{tag}/{task}")).collect();
    backend.prepare(&locks).await?;
    let connections = connections_for(tasks);
    // A single task connects to the leader. Otherwise, its latency would depend on which node happens to lead.
    let sessions = open(backend.as_ref(), connections, (tasks == 1).then_some(leader)).await?;
    let control = Arc::new(Tasks::default());
    let mut running = Vec::new();
    for (task, lock) in locks.into_iter().enumerate() {
        let session = sessions[task % connections].clone();
        let grant = session.acquire(&lock, IfHeld::Fail).await?;
        session.verify(&grant).await?;
        running.push(tokio::spawn(check_repeatedly(session, grant, control.clone())));
    }
    let measured = control.measure(backend.as_ref(), cluster, WARMUP, duration).await?;
    let mut sum = Latencies::default();
    for task in running {
        sum.add(&task.await?);
    }
    let (errors, error) = (control.errors(), control.error());
    Ok(json!({ "m": measured, "check_us": sum.summary(), "errors": errors, "error": error }))
}

async fn check_repeatedly(session: Arc<dyn Session>, grant: Grant, control: Arc<Tasks>) -> Latencies {
    let mut latencies = Latencies::default();
    while control.should_continue() {
        let began = Instant::now();
        match session.check(&grant).await {
            Ok(true) if control.count_operation() => latencies.record(began.elapsed()),
            Ok(true) => {}
            Ok(false) => {
                control.record_error(&anyhow!("the token of a held lock was reported as stale")).await
            }
            Err(error) => control.record_error(&error).await,
        }
    }
    if let Err(error) = session.release(grant).await {
        control.record_error(&error).await;
    }
    latencies
}
