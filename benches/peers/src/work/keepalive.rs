//! The workload W3, which has two parts. The first, `steady`, renews each lease three times per TTL. The second, `flat`
//! (flat out), sends keepalives as fast as possible.
//!
//! Some client libraries send the keepalives of the first part themselves. Then the result assumes three keepalives per
//! lease and TTL, as for the other services, even if the library sends more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::Result;
use palisade_testkit::measure::{Latencies, sample};
use serde_json::{Value, json};

use super::tasks::Tasks;
use crate::backend::{Backend, LeaseGroup};
use crate::cluster::Cluster;
use crate::measure::Window;

/// Number of lease groups. The leases of a group share a connection, if the service allows that.
const GROUPS: usize = 30;
/// Number of leases that are renewed together in the first part. `FLAT_STEP` is the same for the second part.
const STEADY_STEP: usize = 8;
const FLAT_STEP: usize = 64;
/// Durations of the two parts.
const STEADY: Duration = Duration::from_secs(7);
const FLAT: Duration = Duration::from_secs(3);

struct Shared {
    control: Tasks,
    /// True once the second part has begun.
    flat: AtomicBool,
    /// Number of renewals that the service confirmed.
    renewed: AtomicU64,
    /// Number of renewals that failed.
    lost: AtomicU64,
    /// The time between two keepalives of a lease in the first part.
    period: Duration,
}

pub(crate) async fn keepalive(
    backend: &Arc<dyn Backend>,
    cluster: &Cluster,
    leases: usize,
    ttl: Duration,
) -> Result<Value> {
    let before = sample(&cluster.pids());
    let began = Instant::now();
    let opening: Vec<_> = (0..GROUPS)
        .map(|group| {
            let backend = backend.clone();
            // Distribute the leases over the groups.
            let count = leases / GROUPS + usize::from(group < leases % GROUPS);
            tokio::spawn(async move { backend.open_leases(group, count, ttl).await })
        })
        .collect();
    let mut groups = Vec::new();
    for group in opening {
        groups.push(group.await??);
    }
    let total: usize = groups.iter().map(|group| group.len()).sum();
    let open_s = began.elapsed().as_secs_f64();
    let need_open_requests = groups.iter().all(|group| group.needs_open_request());
    let renew_automatically = groups.iter().all(|group| group.renews_automatically());
    let shared = Arc::new(Shared {
        control: Tasks::default(),
        flat: AtomicBool::default(),
        renewed: AtomicU64::default(),
        lost: AtomicU64::default(),
        period: ttl / 3,
    });
    let running: Vec<_> =
        groups.into_iter().map(|group| tokio::spawn(send_keepalives(group, shared.clone()))).collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let due = (total as f64 * STEADY.div_duration_f64(shared.period)) as u64;
    let steady = shared.measure(backend.as_ref(), cluster, STEADY, renew_automatically.then_some(due)).await;
    let memory = sample(&cluster.pids());
    shared.flat.store(true, Relaxed);
    tokio::time::sleep(Duration::from_millis(300)).await;
    let flat = shared.measure(backend.as_ref(), cluster, FLAT, None).await;
    shared.control.stop();
    let mut latencies = Latencies::default();
    let mut lost_steady = 0;
    for task in running {
        let (latencies_of_task, lost) = task.await?;
        latencies.add(&latencies_of_task);
        lost_steady += lost;
    }
    Ok(json!({
        "leases": total,
        "open_s": open_s,
        "opens_per_s": need_open_requests.then_some(total as f64 / open_s),
        "steady": steady,
        "flat": flat,
        "beat_us": latencies.summary(),
        "lost_steady": lost_steady,
        "lost": shared.lost.load(Relaxed),
        "errors": shared.control.errors(),
        "error": shared.control.error(),
        "kb_per_lease": (memory.pss_kb as f64 - before.pss_kb as f64) / total as f64,
    }))
}

impl Shared {
    /// Measures the resource usage for `duration`. If the client library sends the keepalives, this workload can't count
    /// them. Then `due` is the number to assume.
    async fn measure(
        &self,
        backend: &dyn Backend,
        cluster: &Cluster,
        duration: Duration,
        due: Option<u64>,
    ) -> Value {
        let window = Window::open(backend, cluster).await;
        let before = self.renewed.load(Relaxed);
        tokio::time::sleep(duration).await;
        window.close(backend, due.unwrap_or_else(|| self.renewed.load(Relaxed) - before)).await
    }

    /// Renews the leases `from..to`. Returns how many of them failed.
    async fn renew(&self, group: &mut dyn LeaseGroup, from: usize, to: usize) -> u64 {
        let renewed = match group.renew(from, to).await {
            Ok(renewed) => renewed,
            Err(error) => {
                self.control.record_error(&error).await;
                0
            }
        };
        let lost = ((to - from) as u64).saturating_sub(renewed);
        self.renewed.fetch_add(renewed, Relaxed);
        self.lost.fetch_add(lost, Relaxed);
        lost
    }
}

/// Sends the keepalives of both parts. Returns the latencies and the number of failures of the first part only.
async fn send_keepalives(mut group: Box<dyn LeaseGroup>, shared: Arc<Shared>) -> (Latencies, u64) {
    let (mut latencies, mut lost) = (Latencies::default(), 0);
    let mut next = 0;
    // Returns the range of the next leases, and starts again after the last one.
    let mut next_range = |step: usize, length: usize| {
        let (from, to) = (next, (next + step).min(length));
        next = if to == length { 0 } else { to };
        (from, to)
    };
    // At each tick, the next few leases are renewed. So each lease has its turn once in `period`.
    let mut tick = tokio::time::interval(shared.period.mul_f64(STEADY_STEP as f64 / group.len() as f64));
    while shared.control.should_continue() && !shared.flat.load(Relaxed) {
        tick.tick().await;
        if group.renews_automatically() {
            continue;
        }
        let (from, to) = next_range(STEADY_STEP, group.len());
        let began = Instant::now();
        lost += shared.renew(group.as_mut(), from, to).await;
        latencies.record(began.elapsed());
    }
    lost += group.lost();
    while shared.control.should_continue() {
        let (from, to) = next_range(FLAT_STEP, group.len());
        shared.renew(group.as_mut(), from, to).await;
    }
    (latencies, lost)
}
