//! The failover workload (`w4`): sends the leader a signal that kills, pauses or terminates it, while tasks acquire and release
//! locks. Measures the time until the first request that began after the signal is granted, and the longest time without any
//! grant. The workload `w7` does the same to the follower that commits wait for.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::backend::{Backend, IfHeld, Session};
use crate::cluster::{Cluster, NODES};

const CONNECTIONS_PER_NODE: usize = 2;
const TASKS_PER_CONNECTION: usize = 4;
/// After a request has failed or timed out, its lock may be held without the task knowing it. So the task continues with
/// the next of its locks.
const LOCKS_PER_TASK: usize = 64;
/// Timeout of each acquire and each release.
const WAIT_TIMEOUT: Duration = Duration::from_millis(250);
/// Duration of the load before the signal.
const WARMUP: Duration = Duration::from_secs(2);
/// The measurement ends when the rate of grants is back to half of that before the signal, or this long after the signal.
const RECOVERY: Duration = Duration::from_secs(35);
/// The rate is measured over this time.
const RATE_SECS: f64 = 1.0;
/// A follower that is paused this long falls behind the other one, but doesn't start an election.
const SETBACK: Duration = Duration::from_millis(100);

/// The node that gets the signal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    Leader,
    /// The follower whose responses commit the entries.
    FastFollower,
}

/// The times of a request and of its grant, in seconds since `start`.
type Granted = (f64, f64);

struct Shared {
    start: Instant,
    stop: AtomicBool,
    granted: Mutex<Vec<Granted>>,
}

impl Shared {
    fn now(&self) -> f64 {
        self.start.elapsed().as_secs_f64()
    }

    /// Returns the grants per second in the last `RATE_SECS` before `end`. Counts only requests that began after `after`.
    fn rate(&self, end: f64, after: f64) -> f64 {
        let granted = self.granted.lock();
        let counted = granted.iter().filter(|(began, granted_at)| {
            *granted_at > end - RATE_SECS && *granted_at <= end && *began > after
        });
        counted.count() as f64 / RATE_SECS
    }
}

/// Runs the workload and returns its results. Afterwards it resumes or restarts the victim, so that the next
/// measurement has a complete cluster. `tag` makes the lock names unique.
pub(crate) async fn failover(
    backend: &Arc<dyn Backend>,
    cluster: &mut Cluster,
    victim: Victim,
    signal: Signal,
    tag: &str,
) -> Result<Value> {
    let tasks = NODES * CONNECTIONS_PER_NODE * TASKS_PER_CONNECTION;
    let leader = cluster.leader().await?;
    let names: Vec<Vec<String>> = (0..tasks)
        .map(|task| (0..LOCKS_PER_TASK).map(|name| format!("w4/{tag}/{task}-{name}")).collect())
        .collect();
    backend.prepare(&names.concat()).await?;
    let mut sessions = Vec::new();
    for connection in 0..NODES * CONNECTIONS_PER_NODE {
        sessions.push(backend.open(connection % NODES).await?);
    }
    let shared =
        Arc::new(Shared { start: Instant::now(), stop: AtomicBool::default(), granted: Mutex::default() });
    let running: Vec<_> = names
        .into_iter()
        .enumerate()
        .map(|(task, names)| {
            tokio::spawn(run_task(sessions[task % sessions.len()].clone(), names, shared.clone()))
        })
        .collect();
    tokio::time::sleep(WARMUP).await;
    let node = match victim {
        Victim::Leader => leader,
        Victim::FastFollower => make_fast_follower(cluster, leader).await,
    };
    let signalled = shared.now();
    cluster.signal(node, signal);
    let rate_before = shared.rate(signalled, 0.0);
    while shared.now() < signalled + RECOVERY.as_secs_f64() {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let now = shared.now();
        // The rate covers the last second, so it means nothing right after the signal.
        if now > signalled + 1.5 && shared.rate(now, signalled) >= rate_before / 2.0 {
            break;
        }
    }
    shared.stop.store(true, Relaxed);
    for task in running {
        task.await?;
    }
    drop(sessions);
    if signal == Signal::STOP {
        cluster.signal(node, Signal::CONT);
        // At first, an old leader still believes that it leads. Wait, so that it isn't mistaken for the current leader.
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.ready().await?;
    } else {
        cluster.restart(node).await?;
    }
    let mut granted = std::mem::take(&mut *shared.granted.lock());
    granted.sort_by(|left, right| left.1.total_cmp(&right.1));
    results(&granted, signalled, rate_before)
}

/// Sets one follower back and returns the other one, because no service tells which follower its commits wait for.
async fn make_fast_follower(cluster: &Cluster, leader: usize) -> usize {
    let slow = (leader + 1) % NODES;
    cluster.signal(slow, Signal::STOP);
    tokio::time::sleep(SETBACK).await;
    cluster.signal(slow, Signal::CONT);
    tokio::time::sleep(SETBACK * 3).await;
    (leader + 2) % NODES
}

/// Returns the results. `granted` must be sorted by the times of the grants.
fn results(granted: &[Granted], signalled: f64, rate_before: f64) -> Result<Value> {
    let first = granted.iter().find(|(began, _)| *began > signalled).map(|(_, granted_at)| *granted_at);
    let first = first.with_context(|| format!("no grant within {RECOVERY:?} of the signal"))?;
    // The longest time without any grant, from a little before the signal. Grants of earlier requests count, too.
    let gaps = granted.windows(2).filter(|pair| pair[1].1 > signalled - 0.1);
    let gap = gaps.map(|pair| pair[1].1 - pair[0].1).fold(0.0, f64::max);
    Ok(json!({ "first_grant_s": first - signalled, "gap_s": gap, "rate_before": rate_before }))
}

async fn run_task(session: Arc<dyn Session>, names: Vec<String>, shared: Arc<Shared>) {
    let mut name = 0;
    while !shared.stop.load(Relaxed) {
        let began = shared.now();
        let request = session.acquire(&names[name % LOCKS_PER_TASK], IfHeld::Fail);
        match tokio::time::timeout(WAIT_TIMEOUT, request).await {
            Ok(Ok(grant)) => {
                shared.granted.lock().push((began, shared.now()));
                let released = tokio::time::timeout(WAIT_TIMEOUT, session.release(grant)).await;
                name += usize::from(!matches!(released, Ok(Ok(()))));
            }
            Ok(Err(_)) => {
                name += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Err(_) => name += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_after_the_signal_count() {
        // The signal comes at 1.0 s. The grant at 1.2 s was requested before it, so the first grant that counts is at 3.0 s.
        let granted = [(0.0, 0.5), (0.9, 1.2), (1.1, 3.0), (3.0, 3.1)];
        let found = results(&granted, 1.0, 10.0).expect("a grant after the signal");
        assert_eq!(found["first_grant_s"], 2.0);
        assert_eq!(found["gap_s"], 1.8);
        assert!(results(&granted, 4.0, 10.0).is_err());
    }
}
