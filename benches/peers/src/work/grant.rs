//! The workload W1: each task acquires and releases its own lock, again and again. One acquire and its release are a *cycle*.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use palisade_testkit::measure::Latencies;
use serde_json::{Value, json};

use super::tasks::Tasks;
use super::{connections_for, open};
use crate::backend::{Backend, IfHeld, Session};
use crate::cluster::Cluster;

const WARMUP: Duration = Duration::from_millis(800);

/// The variants of the workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// Tasks share connections to all nodes in turn. A single task always connects to the leader. Otherwise, its latency would depend on which
    /// node happens to lead.
    Shared,
    /// Tasks share connections to the leader.
    Leader,
    /// Each task has its own connection, so nothing batches its requests with those of others.
    Fleet,
    /// Like `Shared`, with a new lock for every cycle.
    UniqueNames,
}

#[derive(Default)]
struct CycleLatencies {
    acquire: Latencies,
    release: Latencies,
    cycle: Latencies,
}

/// Runs the workload with `tasks` tasks for `duration`, and returns its results. `tag` makes the lock names unique.
pub(crate) async fn grant(
    backend: &Arc<dyn Backend>,
    cluster: &Cluster,
    tasks: usize,
    duration: Duration,
    load: Load,
    tag: &str,
) -> Result<Value> {
    let leader = cluster.leader().await?;
    let locks: Vec<String> = (0..tasks).map(|task| format!("w1/{tag}/{task}")).collect();
    backend.prepare(&locks).await?;
    let connections = if load == Load::Fleet { tasks } else { connections_for(tasks) };
    let node = (tasks == 1 || load == Load::Leader).then_some(leader);
    let sessions = open(backend.as_ref(), connections, node).await?;
    let control = Arc::new(Tasks::default());
    let running: Vec<_> = locks
        .into_iter()
        .enumerate()
        .map(|(task, lock)| {
            tokio::spawn(run_cycles(sessions[task % connections].clone(), lock, load, control.clone()))
        })
        .collect();
    let measured = control.measure(backend.as_ref(), cluster, WARMUP, duration).await?;
    let mut sum = CycleLatencies::default();
    for task in running {
        let latencies = task.await?;
        sum.acquire.add(&latencies.acquire);
        sum.release.add(&latencies.release);
        sum.cycle.add(&latencies.cycle);
    }
    Ok(json!({
        "m": measured,
        "conns": connections,
        "acquire_us": sum.acquire.summary(),
        "release_us": sum.release.summary(),
        "cycle_us": sum.cycle.summary(),
        "errors": control.errors(),
        "error": control.error(),
    }))
}

async fn run_cycles(
    session: Arc<dyn Session>,
    mut lock: String,
    load: Load,
    control: Arc<Tasks>,
) -> CycleLatencies {
    let mut latencies = CycleLatencies::default();
    let prefix = lock.clone();
    for number in (0_u64..).take_while(|_| control.should_continue()) {
        if load == Load::UniqueNames {
            lock = format!("{prefix}-{number}");
        }
        let began = Instant::now();
        let cycle = async {
            let grant = session.acquire(&lock, IfHeld::Fail).await?;
            let granted = Instant::now();
            session.release(grant).await?;
            Ok::<_, anyhow::Error>(granted)
        };
        match cycle.await {
            Ok(granted) => {
                let ended = Instant::now();
                if control.count_operation() {
                    latencies.acquire.record(granted - began);
                    latencies.release.record(ended - granted);
                    latencies.cycle.record(ended - began);
                }
            }
            Err(error) => control.record_error(&error).await,
        }
    }
    latencies
}
