//! Fills clusters with locks, sessions and waiters, and measures the memory and CPU time that the nodes need for them.
//!
//! Each scenario starts a new cluster, and a `Crowd` fills it. A *probe* (another client) measures the latency of its own
//! *cycles* meanwhile: one acquire and one release. `benches/RESULTS.md` explains the output.

use std::fs;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::Args;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use palisade_client::{Client, Session};
use palisade_proto::v1;
use palisade_testkit::measure::{Latencies, Sample};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::load::Load;
use super::nodes::{NODES, Nodes, lock};
use super::probe::{self, Probe, Request};
use super::{Cells, print_table};

/// Duration of a measurement, for example of the latency before and after a cluster is filled.
const PHASE: Duration = Duration::from_secs(3);
/// The lease of sessions that are kept alive or expire.
const TTL: Duration = Duration::from_secs(10);
/// The lease of sessions whose client is gone, but which must outlive the measurement.
const TTL_LONG: Duration = Duration::from_secs(1_800);
/// Number of sessions over which the held locks or the waiters are spread.
const SESSIONS: usize = 1_000;
/// Number of locks that the waiters queue for.
const QUEUES: usize = 1_000;
/// Maximum number of sessions that are opened at the same time.
const OPENING: usize = 256;
/// In `hold`, the nodes write their snapshot at most this many log entries after the last lock was acquired.
const UNTIL_SNAPSHOT: usize = 30_000;
/// Number of held locks whose tokens are compared before and after the restart of all nodes.
const SAMPLES: usize = 200;
/// A value of `--snapshot-count` that is never reached, so the nodes make no snapshots.
const NEVER: usize = u32::MAX as usize;

#[derive(Args)]
pub(crate) struct ScaleArgs {
    /// Number of locks to hold; 0 skips this scenario
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) locks: usize,
    /// Numbers of sessions to keep alive, one scenario for each number
    #[arg(long, value_delimiter = ',', default_value = "10000,100000")]
    pub(crate) sessions: Vec<usize>,
    /// Number of waiters to queue; 0 skips this scenario
    #[arg(long, default_value_t = 100_000)]
    pub(crate) waiters: usize,
    /// Number of sessions that expire at the same time; 0 skips this scenario
    #[arg(long, default_value_t = 50_000)]
    pub(crate) expire: usize,
}

pub(crate) async fn run(arguments: &ScaleArgs) -> Result<()> {
    let &ScaleArgs { locks, ref sessions, waiters, expire } = arguments;
    let mut rows = Vec::new();
    if locks > 0 {
        rows.push(hold(locks).await?);
    }
    for &sessions in sessions {
        rows.push(keep_alive(sessions).await?);
    }
    if waiters > 0 {
        rows.push(queue(waiters).await?);
    }
    if expire > 0 {
        rows.push(let_expire(expire).await?);
    }
    print_table(&rows);
    let most = sessions.iter().copied().max().unwrap_or(0);
    for (what, most) in [("held locks", locks), ("sessions", most), ("waiters", waiters)] {
        if most > 0 {
            println!();
            print_table(&throughput_by_size(what, most).await?);
        }
    }
    Ok(())
}

/// A cluster that is filled while a probe runs, and what was measured so far.
struct Scenario {
    nodes: Nodes,
    probe: Probe,
    label: String,
    cells: Cells,
    /// The resources that the nodes used before they were filled.
    empty: Vec<Sample>,
    /// When the filling began.
    began: Instant,
}

impl Scenario {
    async fn start(label: String, snapshot_every: usize) -> Result<Self> {
        eprintln!("{label}");
        let nodes = Nodes::start(&[format!("--snapshot-count={snapshot_every}")]).await?;
        let began = Instant::now();
        let probe = Probe::start(nodes.client_config(0), 1, Request::Cycle);
        sleep(PHASE).await;
        let cells = vec![("cycle before", latencies(&probe.since(began)))];
        let (empty, began) = (nodes.usage(), Instant::now());
        Ok(Self { nodes, probe, label, cells, empty, began })
    }

    fn record(&mut self, name: &'static str, value: String) {
        self.cells.push((name, value));
    }

    /// Call this when the cluster is filled. Records how long that took, and the memory for each of the `objects` locks,
    /// sessions or waiters. Then measures the probe's latency and the CPU use of the nodes for the time `idle`.
    async fn filled(&mut self, objects: usize, idle: Duration) {
        self.record("filled", seconds(self.began.elapsed()));
        self.record("cycle meanwhile", latencies(&self.probe.since(self.began)));
        let grown = self.nodes.usage().into_iter().zip(&self.empty);
        let grown = grown.map(|(now, before)| now.anon_kb.saturating_sub(before.anon_kb) << 10).max();
        self.record("bytes each", format!("{}", grown.unwrap_or(0) / objects as u64));
        let (began, before) = (Instant::now(), self.nodes.usage());
        sleep(idle).await;
        let busiest = cpu_seconds(&before, &self.nodes.usage()).into_iter().fold(0.0, f64::max);
        self.record("cycle afterwards", latencies(&self.probe.since(began)));
        self.record(
            "idle CPU, busiest node",
            format!("{:.1} %", 100.0 * busiest / began.elapsed().as_secs_f64()),
        );
    }

    async fn end(self) -> Result<(String, Cells)> {
        self.probe.end().await?;
        Ok((self.label, self.cells))
    }
}

/// A client with many sessions, which fills the cluster. It has its own runtime, so that dropping it stops the client
/// without closing its sessions, like a crash. The nodes then get no more keepalives, but keep its locks and waiters until
/// the leases end.
struct Crowd {
    runtime: Option<Runtime>,
    /// Holders release their locks once this is true.
    release: watch::Sender<bool>,
}

impl Crowd {
    /// Opens sessions, keeps them alive, and spreads `requests` over them. Each number in `requests` is one acquire
    /// request, for the lock `number % locks`.
    async fn start(
        nodes: &Nodes,
        ttl: Duration,
        sessions: usize,
        requests: Range<usize>,
        locks: usize,
    ) -> Result<Self> {
        // There must be only one thread. Otherwise the client could still run while the runtime drops the lock guards,
        // and would release their locks.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (release, may_release) = watch::channel(false);
        // A runtime that shuts down still polls a few tasks. If the channel were closed by then, they would drop their
        // guards, and the client would release these locks. So the runtime owns a sender, too.
        let keeps_open = release.clone();
        let mut config = nodes.client_config(0);
        config.ttl = ttl;
        config.request_timeout = TTL_LONG;
        let task = runtime.spawn(async move {
            let client = Client::new(config)?;
            let opening = (0..sessions).map(|_| {
                let client = client.clone();
                async move { client.open_session().await }
            });
            let sessions: Vec<Session> = stream::iter(opening).buffered(OPENING).try_collect().await?;
            for number in requests {
                // After each pass over all locks, shift the sessions by one. Otherwise the same session could request the
                // same lock in every pass.
                let session = &sessions[(number + number / locks) % sessions.len()];
                let request = session.lock(lock(&lock_name(number % locks))?).acquire();
                let mut may_release = may_release.clone();
                tokio::spawn(async move {
                    // Nobody awaits this task. Without the message, its failure would only show as a cluster that never fills.
                    let guard = request.await.inspect_err(|error| eprintln!("request {number}: {error}"))?;
                    may_release.wait_for(|release| *release).await?;
                    guard.release().await?;
                    Ok::<_, anyhow::Error>(())
                });
            }
            // Keep the client and all sessions until the runtime ends, also the sessions that have no request.
            tokio::spawn(async move {
                let _kept = (client, sessions, keeps_open);
                std::future::pending::<()>().await;
            });
            Ok::<_, anyhow::Error>(())
        });
        let crowd = Self { runtime: Some(runtime), release };
        task.await??;
        Ok(crowd)
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Measures the memory of held locks, their snapshot, and a restart of all nodes.
async fn hold(locks: usize) -> Result<(String, Cells)> {
    // The snapshot must contain all locks. So `--snapshot-count` is higher than the number of entries that opening the
    // sessions and acquiring the locks adds. Below, `load` adds the remaining entries, which triggers the snapshot.
    let until_snapshot = UNTIL_SNAPSHOT.min(locks.max(2_000));
    let mut scenario =
        Scenario::start(format!("{locks} held locks"), locks + SESSIONS + until_snapshot).await?;
    let crowd = Crowd::start(&scenario.nodes, TTL_LONG, SESSIONS, 0..locks, locks).await?;
    scenario.nodes.until("all locks are held", |status| status.slots_held >= locks as u64).await?;
    drop(crowd);
    scenario.filled(locks, PHASE).await;

    let began = Instant::now();
    let load = Load::start(&scenario.nodes, 4, None, |task| task).await?;
    let covered =
        |status: &v1::GetStatusResponse| status.nodes.iter().all(|node| node.snapshot > locks as u64);
    scenario.nodes.until("every node has a snapshot", covered).await?;
    load.stop().await?;
    let snapshots =
        (0..NODES).map(|node| newest_snapshot(&scenario.nodes, node)).collect::<Result<Vec<_>>>()?;
    let first = snapshots.iter().map(|(from, _)| *from).min().context("no snapshot")?;
    let last = snapshots.iter().map(|(_, to)| *to).max().context("no snapshot")?;
    let longest = snapshots.iter().map(|(from, to)| *to - *from).max().unwrap_or_default();
    scenario.record("snapshot", seconds(longest));
    scenario.record("worst cycle during it", millis(scenario.probe.worst(first, last)));
    scenario.record("before it", millis(scenario.probe.worst(began, first)));

    let Scenario { mut nodes, probe, label, mut cells, .. } = scenario;
    probe.end().await?;
    let before = sample_tokens(&nodes, locks).await?;
    let began = Instant::now();
    nodes.cluster.kill_all();
    nodes.cluster.start_all()?;
    let mut config = nodes.client_config(0);
    config.request_timeout = TTL_LONG;
    let client = Client::new(config)?;
    // The restart has ended when the cluster grants a lock again.
    let granted = client.open_session().await?.lock(lock("after")?).acquire().await?;
    cells.push(("restart", seconds(began.elapsed())));
    granted.release().await?;
    ensure!(sample_tokens(&nodes, locks).await? == before, "locks were lost in the restart");
    Ok((label, cells))
}

/// Measures the memory and CPU time for sessions that only send keepalives.
async fn keep_alive(sessions: usize) -> Result<(String, Cells)> {
    let mut scenario = Scenario::start(format!("{sessions} idle sessions"), NEVER).await?;
    let _crowd = Crowd::start(&scenario.nodes, TTL, sessions, 0..0, 1).await?;
    scenario.filled(sessions, TTL).await;
    let left = scenario.nodes.ready().await?.sessions;
    ensure!(left >= sessions as u64, "only {left} sessions are left");
    scenario.end().await
}

/// Measures the memory of waiters, and how fast they get their locks one after the other.
async fn queue(waiters: usize) -> Result<(String, Cells)> {
    let mut scenario = Scenario::start(format!("{waiters} waiters"), NEVER).await?;
    // The first request for each lock gets it, and the others wait.
    let crowd = Crowd::start(&scenario.nodes, TTL_LONG, SESSIONS, 0..waiters + QUEUES, QUEUES).await?;
    scenario.nodes.until("all waiters queue", |status| status.waiters >= waiters as u64).await?;
    scenario.filled(waiters, PHASE).await;
    let (began, before) = (Instant::now(), scenario.nodes.usage());
    crowd.release.send(true)?;
    // The probe is still running, so its own locks may be held.
    let free =
        |status: &v1::GetStatusResponse| status.waiters == 0 && status.slots_held <= probe::LOCKS as u64;
    scenario.nodes.until("nobody waits", free).await?;
    scenario.record("drained", seconds(began.elapsed()));
    let used: f64 = cpu_seconds(&before, &scenario.nodes.usage()).iter().sum();
    scenario.record("CPU of all nodes per handover", micros(used / waiters as f64));
    scenario.end().await
}

/// Measures how long it takes to expire many sessions with locks, while other sessions stay alive.
async fn let_expire(sessions: usize) -> Result<(String, Cells)> {
    let mut scenario = Scenario::start(format!("{sessions} sessions that expire"), NEVER).await?;
    let _living = Crowd::start(&scenario.nodes, TTL, SESSIONS, 0..0, 1).await?;
    let crowd = Crowd::start(&scenario.nodes, TTL, sessions, 0..sessions, sessions).await?;
    scenario.nodes.until("all locks are held", |status| status.slots_held >= sessions as u64).await?;
    drop(crowd);
    let all = (sessions + SESSIONS) as u64;
    scenario.nodes.until("the first session has expired", |status| status.sessions < all).await?;
    let began = Instant::now();
    // The sessions that are kept alive, and the one of the probe.
    let others = SESSIONS as u64 + 1;
    scenario.nodes.until("all abandoned sessions have expired", |status| status.sessions <= others).await?;
    scenario.record("expired within", seconds(began.elapsed()));
    sleep(PHASE).await;
    scenario.record("cycle meanwhile", latencies(&scenario.probe.since(began)));
    let status = scenario.nodes.ready().await?;
    ensure!(status.sessions == others, "a session that was kept alive is gone");
    // The probe must end before the locks are counted, because it holds several locks when its cycles overlap.
    let Scenario { nodes, probe, label, cells, .. } = scenario;
    probe.end().await?;
    nodes.until("the locks of the expired sessions are free", |status| status.slots_held == 0).await?;
    Ok((label, cells))
}

/// Measures the throughput of 64 tasks while the cluster contains more and more other items, up to `most`. `what` selects
/// the kind of item: "held locks", "sessions" or "waiters".
async fn throughput_by_size(what: &str, most: usize) -> Result<Vec<(String, Cells)>> {
    let nodes = Nodes::start(&[format!("--snapshot-count={NEVER}")]).await?;
    let (mut rows, mut previous) = (Vec::new(), 0);
    for next in [0, 1_000, 10_000, 100_000, 1_000_000].into_iter().filter(|size| *size < most).chain([most]) {
        eprintln!("beside {next} {what}");
        let (requests, locks) = match what {
            "held locks" => (previous..next, most),
            // The first `QUEUES` requests get their locks, so there are fewer waiters than `next`.
            "waiters" => (previous..next, QUEUES),
            _ => (0..0, 1),
        };
        let sessions = if what == "sessions" { next - previous } else { SESSIONS };
        let requested = requests.end as u64;
        let crowd = Crowd::start(&nodes, TTL_LONG, sessions, requests, locks).await?;
        nodes
            .until("the cluster is filled", |status| status.slots_held + status.waiters >= requested)
            .await?;
        drop(crowd);
        previous = next;
        let load = Load::start(&nodes, 64, None, |task| task).await?;
        let (before, cycles) = (nodes.usage(), load.cycles());
        let rate = load.measure(PHASE).await;
        let used: f64 = cpu_seconds(&before, &nodes.usage()).iter().sum();
        let cost = micros(used / (load.cycles() - cycles).max(1) as f64);
        rows.push((
            format!("beside {next} {what}"),
            vec![("cycles/s", format!("{rate:.0}")), ("CPU of all nodes per cycle", cost)],
        ));
        load.stop().await?;
    }
    Ok(rows)
}

fn lock_name(number: usize) -> String {
    format!("scale/{number:07}")
}

/// Returns the tokens of `SAMPLES` of the held locks. Fails if one of these locks is free.
async fn sample_tokens(nodes: &Nodes, locks: usize) -> Result<Vec<Option<u64>>> {
    let client = Client::new(nodes.client_config(0))?;
    let mut tokens = Vec::new();
    for sample in 0..SAMPLES {
        tokens.push(Nodes::token(&client, &lock(&lock_name(sample * locks / SAMPLES))?).await?);
    }
    ensure!(tokens.iter().all(Option::is_some), "a lock that should be held is free");
    client.close().await;
    Ok(tokens)
}

/// Returns when a node began and finished its newest snapshot.
fn newest_snapshot(nodes: &Nodes, node: usize) -> Result<(Instant, Instant)> {
    let folder = nodes.cluster.data_directory(node).join("snapshots");
    let files = fs::read_dir(folder)?.flatten().filter_map(|entry| entry.metadata().ok());
    let newest = files.max_by_key(|file| file.modified().ok()).context("a node has no snapshot")?;
    let instant = |time: SystemTime| Ok::<_, anyhow::Error>(Instant::now() - time.elapsed()?);
    Ok((instant(newest.created()?)?, instant(newest.modified()?)?))
}

/// Returns the processor time that each node has used between two samples, in seconds.
fn cpu_seconds(before: &[Sample], after: &[Sample]) -> Vec<f64> {
    before.iter().zip(after).map(|(before, after)| after.cpu_s() - before.cpu_s()).collect()
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

fn millis(time: Duration) -> String {
    format!("{:.0} ms", time.as_secs_f64() * 1e3)
}

fn micros(seconds: f64) -> String {
    format!("{:.0} µs", seconds * 1e6)
}

/// Formats the median, the 99th percentile and the maximum.
fn latencies(all: &Latencies) -> String {
    format!("{:.1} / {:.1} / {:.1} ms", all.millis(0.5), all.millis(0.99), all.millis(1.0))
}
