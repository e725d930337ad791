//! Keeps the cluster saturated for minutes, and injects *faults* at a fixed interval. A fault either kills and restarts a
//! follower, or pauses it until it has fallen so far behind that it needs a snapshot.
//!
//! Checks that no confirmed grant or release is lost, and that memory and disk usage don't keep growing.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use palisade_client::{Client, LockGuard};
use palisade_proto::v1;
use palisade_proto::v1::node::Role;
use tokio::time::{Instant, sleep, sleep_until};

use super::load::Load;
use super::nodes::{NODES, Nodes, lock, mib};

/// Number of locks that are acquired before each fault and then held to the end.
const KEPT_EACH: usize = 16;
/// A node may keep up to this many more entries than `--snapshot-catchup-entries`, because it purges them in batches.
const PURGE_BATCH: u64 = 4_096;
/// After every second kill, the node stays down for this time. After the other kills, it restarts immediately.
const DOWNTIME: Duration = Duration::from_secs(5);
/// The shortest pause of a follower. The follower needs a snapshot only if the leader has purged the log entries that the
/// follower lacks. But the leader doesn't purge entries while it is sending them. It gives up sending after 1.5 s without a
/// response, and only then purges them. So the pause must be clearly longer than that.
const PAUSED_MIN: Duration = Duration::from_secs(6);
/// Interval of the samples of memory and disk.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// After this time, the nodes have *settled*: their caches and the log files that they keep for reuse have reached
/// their final size. A short run allows only a third of its duration for this.
const SETTLED_MAX: Duration = Duration::from_secs(120);
/// After the nodes have settled, their memory may still grow by a quarter plus this size. They need some of it to copy the
/// lock table for a snapshot.
const GROWTH_BYTES: u64 = 64 << 20;
/// Maximum size of a data directory. The log files kept for reuse, the stored entries and three snapshots need less.
const DISK_MAX: u64 = 256 << 20;

#[derive(Args)]
pub(crate) struct SoakArgs {
    /// Duration of the run in minutes
    #[arg(long, default_value_t = 10)]
    pub(crate) minutes: u64,
    /// Seconds from one fault to the next
    #[arg(long, default_value_t = 60)]
    pub(crate) every: u64,
    /// Number of tasks that acquire and release locks
    #[arg(long, default_value_t = 256)]
    pub(crate) tasks: usize,
    /// Log entries between two snapshots of a node (its --snapshot-count)
    #[arg(long, default_value_t = 100_000)]
    pub(crate) snapshot_every: u64,
    /// Log entries that a node keeps although its snapshot contains them (its --snapshot-catchup-entries)
    #[arg(long, default_value_t = 20_000)]
    pub(crate) keep_log: u64,
}

struct Soak {
    nodes: Nodes,
    load: Load,
    /// The locks that are held until the end of the run.
    kept: Vec<LockGuard>,
    /// One client for each node. It sends all its requests to that node.
    clients: Vec<Client>,
    keep_log: u64,
    /// The time from which memory use should no longer grow.
    settled_at: Instant,
    /// The highest memory use of a node before `settled_at`, and since then, in bytes.
    memory: [u64; 2],
    /// The largest size of a data directory so far, in bytes.
    disk: u64,
}

pub(crate) async fn run(arguments: &SoakArgs) -> Result<()> {
    let &SoakArgs { minutes, every, tasks, snapshot_every, keep_log } = arguments;
    let flags =
        [format!("--snapshot-count={snapshot_every}"), format!("--snapshot-catchup-entries={keep_log}")];
    let nodes = Nodes::start(&flags).await?;
    let term = nodes.ready().await?.term;
    let client = |node| {
        let mut config = nodes.client_config(node);
        config.endpoints.truncate(1);
        config.follow_leader = false;
        Ok(Client::new(config)?)
    };
    let clients = (0..NODES).map(client).collect::<Result<_>>()?;
    let (began, time, every) =
        (Instant::now(), Duration::from_secs(60 * minutes), Duration::from_secs(every));
    let mut soak = Soak {
        load: Load::start(&nodes, tasks, None, lock_of).await?,
        nodes,
        kept: Vec::new(),
        clients,
        keep_log,
        settled_at: began + (time / 3).min(SETTLED_MAX),
        memory: [0; 2],
        disk: 0,
    };
    let mut faults = 0;
    while began.elapsed() + every / 2 < time {
        let (round_began, before) = (Instant::now(), soak.load.cycles());
        soak.sample_until(round_began + every / 3).await;
        soak.acquire_kept().await?;
        let fault = soak.inject_fault(faults).await?;
        faults += 1;
        soak.check_kept().await?;
        soak.sample_until(round_began + every).await;
        let latencies = soak.load.latencies();
        println!(
            "{:>5} s  {:.0} cycles/s, p50 {:.1} ms, p99 {:.1} ms, {} errors; {fault}; memory {}, disk {}",
            began.elapsed().as_secs(),
            (soak.load.cycles() - before) as f64 / round_began.elapsed().as_secs_f64(),
            latencies.millis(0.5),
            latencies.millis(0.99),
            soak.load.errors(),
            mib(soak.memory[0].max(soak.memory[1])),
            mib(soak.disk),
        );
    }
    ensure!(faults > 0, "the run was too short for a fault; raise --minutes or lower --every");
    soak.finish(term).await
}

impl Soak {
    /// Samples memory and disk until the given time.
    async fn sample_until(&mut self, until: Instant) {
        while Instant::now() < until {
            let settled = usize::from(Instant::now() >= self.settled_at);
            self.memory[settled] = self.memory[settled].max(self.nodes.memory());
            let disk = (0..NODES).map(|node| bytes_in(&self.nodes.cluster.data_directory(node)));
            self.disk = self.disk.max(disk.max().unwrap_or(0));
            sleep_until(until.min(Instant::now() + SAMPLE_INTERVAL)).await;
        }
    }

    async fn acquire_kept(&mut self) -> Result<()> {
        for number in self.kept.len()..self.kept.len() + KEPT_EACH {
            let session = &self.load.sessions[number % self.load.sessions.len()].1;
            self.kept.push(session.lock(lock(&format!("kept/{number}"))?).acquire().await?);
        }
        Ok(())
    }

    /// Checks that all locks in `kept` are still held with their original tokens. The queries go through every node,
    /// but the leader answers them.
    async fn check_kept(&self) -> Result<()> {
        for client in &self.clients {
            for guard in &self.kept {
                let token = Nodes::token(client, guard.lock()).await?;
                ensure!(
                    token == Some(guard.token().get()),
                    "{} was lost; its token is now {token:?}",
                    guard.lock()
                );
            }
        }
        Ok(())
    }

    /// Kills a follower, or pauses it if `number` is odd, and waits until it has caught up. Returns what happened.
    /// `number` counts the faults from 0.
    async fn inject_fault(&mut self, number: usize) -> Result<String> {
        let status = self.nodes.ready().await?;
        let followers: Vec<&v1::Node> =
            status.nodes.iter().filter(|node| node.role() == Role::Follower).collect();
        let before = followers[number / 2 % followers.len()].clone();
        let nodes = self.nodes.cluster.nodes();
        let node = nodes.iter().position(|node| node.name == before.name).context("an unknown node")?;
        let pauses = number % 2 == 1;
        if pauses {
            self.nodes.cluster.pause(node);
            // Once the leader has a snapshot beyond the index `purged`, it no longer keeps the follower's next entry.
            let (began, purged) = (Instant::now(), before.applied + self.keep_log + PURGE_BATCH);
            let is_behind = |status: &v1::GetStatusResponse| {
                let leader = status.nodes.iter().find(|node| node.role() == Role::Leader);
                began.elapsed() >= PAUSED_MIN && leader.is_some_and(|leader| leader.snapshot > purged)
            };
            self.nodes.until("the leader has purged what the paused node needs", is_behind).await?;
            self.nodes.cluster.wake(node);
        } else {
            self.nodes.cluster.kill(node);
            if number % 4 == 2 {
                sleep(DOWNTIME).await;
            }
            self.nodes.cluster.start_node(node)?;
        }
        let goal = self.nodes.until("the cluster responds", |_| true).await?;
        let goal = goal.nodes.iter().map(|node| node.committed).max().unwrap_or(0);
        let find_follower = |status: &v1::GetStatusResponse| {
            let mut nodes = status.nodes.iter();
            nodes.find(|node| node.name == before.name && node.role() == Role::Follower).cloned()
        };
        let caught_up =
            |status: &v1::GetStatusResponse| find_follower(status).is_some_and(|node| node.applied >= goal);
        let after = self.nodes.until("the node has caught up", caught_up).await?;
        let snapshots = find_follower(&after).map_or(0, |node| node.snapshots_installed);
        // The pause is meant to test the transfer of a snapshot. So fail if the follower caught up from the log.
        ensure!(!pauses || snapshots > before.snapshots_installed, "{} needed no snapshot", before.name);
        Ok(format!("{} was {}", before.name, if pauses { "paused" } else { "killed" }))
    }

    async fn finish(self, term: u64) -> Result<()> {
        let Self { nodes, load, kept, memory: [early, late], disk, .. } = self;
        let cycles = load.cycles();
        for guard in kept {
            let name = guard.lock().clone();
            guard
                .release()
                .await
                .with_context(|| format!("could not release {name}, which was held to the end"))?;
        }
        load.stop().await?;
        let status = nodes.until("every released lock is free", |status| status.slots_held == 0).await?;
        let restarts: u64 = status.nodes.iter().map(|node| node.log_restarts).sum();
        println!(
            "{} commands, {} elections, {restarts} restarts of the Raft log after a panic",
            2 * cycles,
            status.term - term
        );
        let limit = early + early / 4 + GROWTH_BYTES;
        ensure!(late <= limit, "memory grew from {} to {}", mib(early), mib(late));
        ensure!(disk <= DISK_MAX, "a node used {} of disk", mib(disk));
        Ok(())
    }
}

/// Returns the number of a task's lock. In each group of 64 tasks, 8 compete for one lock, and the others have their own.
pub(super) fn lock_of(task: usize) -> usize {
    if task.is_multiple_of(8) { task - task % 64 } else { task }
}

/// Returns the size of all files below a folder. Files that vanish meanwhile don't count.
fn bytes_in(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { bytes_in(&entry.path()) } else { metadata.len() })
    });
    sizes.sum()
}
