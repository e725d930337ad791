//! Workload W2: sessions wait for the same lock, and each releases it as soon as it gets it. Measures the *handoff*: the
//! time from the start of a release to the next grant. The report calls this a handover.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use palisade_testkit::measure::Latencies;
use serde_json::{Value, json};

use super::tasks::Tasks;
use crate::backend::{Backend, IfHeld, Session};
use crate::cluster::Cluster;

const WARMUP: Duration = Duration::from_millis(800);
/// Timeout of an acquire request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The observed state of the lock.
struct Shared {
    lock: String,
    control: Arc<Tasks>,
    start: Instant,
    /// Number of sessions that hold the lock. It must never be higher than 1.
    holders: AtomicU64,
    /// How often a session got the lock while another one held it. If this happens, the report discards the measurement.
    overlaps: AtomicU64,
    /// The time when the last holder began to release the lock, in nanoseconds since `start`. 0 if there was none.
    released: AtomicU64,
}

#[derive(Default)]
struct GrantLatencies {
    /// From the start of the previous holder's release to the grant.
    handoff: Latencies,
    /// From the acquire request to the grant.
    wait: Latencies,
}

/// Runs the workload with `sessions` sessions for `duration`, and returns its results. `tag` makes the lock name unique.
pub(crate) async fn handoff(
    backend: &Arc<dyn Backend>,
    cluster: &Cluster,
    sessions: usize,
    duration: Duration,
    tag: &str,
) -> Result<Value> {
    let lock = format!("w2/{tag}");
    backend.prepare(std::slice::from_ref(&lock)).await?;
    let control = Arc::new(Tasks::default());
    let shared = Arc::new(Shared {
        lock,
        control: control.clone(),
        start: Instant::now(),
        holders: AtomicU64::default(),
        overlaps: AtomicU64::default(),
        released: AtomicU64::default(),
    });
    let mut running = Vec::new();
    for node in 0..sessions {
        running.push(tokio::spawn(take_turns(backend.open(node).await?, shared.clone())));
    }
    let measured = control.measure(backend.as_ref(), cluster, WARMUP, duration).await?;
    let mut sum = GrantLatencies::default();
    // The number of grants of each session, to see whether the queue is fair.
    let mut grant_counts = Vec::new();
    for task in running {
        let grants = task.await?;
        sum.handoff.add(&grants.handoff);
        sum.wait.add(&grants.wait);
        grant_counts.push(grants.wait.count());
    }
    Ok(json!({
        "m": measured,
        "handoff_us": sum.handoff.summary(),
        "wait_us": sum.wait.summary(),
        "overlaps": shared.overlaps.load(SeqCst),
        "errors": control.errors(),
        "error": control.error(),
        "fair_min": grant_counts.iter().min(),
        "fair_max": grant_counts.iter().max(),
    }))
}

impl Shared {
    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

async fn take_turns(session: Arc<dyn Session>, shared: Arc<Shared>) -> GrantLatencies {
    let mut grants = GrantLatencies::default();
    while shared.control.should_continue() {
        let began = Instant::now();
        let granted =
            match tokio::time::timeout(WAIT_TIMEOUT, session.acquire(&shared.lock, IfHeld::Wait)).await {
                Ok(Ok(grant)) => grant,
                Ok(Err(error)) => {
                    shared.control.record_error(&error).await;
                    continue;
                }
                Err(_) => {
                    shared.control.record_error(&anyhow!("not granted within {WAIT_TIMEOUT:?}")).await;
                    continue;
                }
            };
        let (now, released) = (shared.now(), shared.released.load(SeqCst));
        if shared.holders.fetch_add(1, SeqCst) != 0 {
            shared.overlaps.fetch_add(1, SeqCst);
        }
        if shared.control.count_operation() {
            if released > 0 {
                grants.handoff.record(Duration::from_nanos(now.saturating_sub(released)));
            }
            grants.wait.record(began.elapsed());
        }
        shared.holders.fetch_sub(1, SeqCst);
        shared.released.store(shared.now(), SeqCst);
        if let Err(error) = session.release(granted).await {
            shared.control.record_error(&error).await;
        }
    }
    grants
}
