//! Sends more requests than the cluster can handle, and checks that idle sessions survive it.
//!
//! The first runs find the *peak*: the highest number of cycles per second, where a cycle is an acquire and a release. The
//! later runs demand up to three times the peak. The table shows how throughput and the latency of keepalives change.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use super::load::Load;
use super::nodes::{Nodes, mib};
use super::print_table;
use super::probe::{Probe, Request};

/// Numbers of tasks in the first runs, where each task starts its next cycle immediately. The highest rate is the peak.
const CLOSED_LOOP_TASKS: [usize; 3] = [256, 1_024, 4_096];
/// Rates of the later runs, as multiples of the peak. Cycles are due at this rate, whether or not earlier ones have
/// ended.
const OPEN_LOOP_FACTORS: [f64; 5] = [0.5, 1.0, 1.5, 2.0, 3.0];
/// Number of tasks in the later runs. Each free task starts the next cycle that is due.
const OPEN_LOOP_TASKS: usize = 12_000;
/// Number of sessions that only send keepalives. The benchmark fails if one of them is lost.
const IDLE_SESSIONS: usize = 300;
const WARMUP: Duration = Duration::from_secs(1);
const MEASURE_TIME: Duration = Duration::from_secs(3);

pub(crate) async fn run() -> Result<()> {
    let nodes = Nodes::start(&[]).await?;
    let idle = Probe::start(nodes.client_config(0), IDLE_SESSIONS, Request::KeepAlive);
    let (mut peak, mut rows) = (0.0_f64, Vec::new());
    let closed = CLOSED_LOOP_TASKS.map(|tasks| (format!("{tasks} tasks"), tasks, None));
    let open =
        OPEN_LOOP_FACTORS.map(|factor| (format!("{factor} × the peak"), OPEN_LOOP_TASKS, Some(factor)));
    for (label, tasks, factor) in closed.into_iter().chain(open) {
        let due = factor.map(|factor| factor * peak);
        let load = Load::start(&nodes, tasks, due, |task| task).await?;
        sleep(WARMUP).await;
        let began = Instant::now();
        let rate = load.measure(MEASURE_TIME).await;
        let keepalives = idle.since(began);
        if factor.is_none() {
            peak = peak.max(rate);
        }
        eprintln!("{label}: {rate:.0} cycles/s, {} errors", load.errors());
        let cells = vec![
            ("due/s", due.map_or_else(String::new, |due| format!("{due:.0}"))),
            ("cycles/s", format!("{rate:.0}")),
            ("of the peak", format!("{:.0} %", 100.0 * rate / peak)),
            ("keepalives, p50", format!("{:.0} ms", keepalives.millis(0.5))),
            ("p99", format!("{:.0} ms", keepalives.millis(0.99))),
            ("memory of a node", mib(nodes.memory())),
        ];
        rows.push((label, cells));
        load.stop().await?;
    }
    idle.end().await?;
    print_table(&rows);
    Ok(())
}
