//! Three workloads that show what security costs:
//!
//! - `compare` measures the throughput with TLS and access rules, and without them.
//! - `failover` kills the leader, so that many clients must change to another node at once.
//! - `rotate` rotates the cluster key under load.
//!
//! A *cycle* is one acquire and one release.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use palisade_client::{Client, Session};
use tokio::time::{Instant, sleep};

use super::load::Load;
use super::nodes::{NODES, Nodes, lock};
use super::print_table;
use super::soak::lock_of;

const WARMUP: Duration = Duration::from_millis(500);
/// `compare` measures each cluster for this time in each round. `rotate` measures twice as long after each step.
const TIME: Duration = Duration::from_secs(2);
/// `failover` waits this long before each kill, so that all clients are at the leader and have their standby.
const SETTLING_TIME: Duration = Duration::from_secs(7);
/// Maximum number of sessions that are opened or renewed at the same time.
const AT_ONCE: usize = 256;
/// Maximum number of attempts for one step of a key rotation, with 1 s between them.
const ATTEMPTS_MAX: usize = 60;

#[derive(Args)]
pub(crate) struct TlsArgs {
    /// Number of times that each of the two clusters is measured
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Number of tasks that acquire and release locks
    #[arg(long, default_value_t = 64)]
    pub(crate) tasks: usize,
}

#[derive(Args)]
pub(crate) struct FailoverArgs {
    /// Number of leaders to kill
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,
    /// Number of open sessions
    #[arg(long, default_value_t = 10_000)]
    pub(crate) sessions: usize,
    /// Number of clients that share the sessions; each has its own TLS connection
    #[arg(long, default_value_t = 100)]
    pub(crate) clients: usize,
}

/// Lets an insecure and a secure cluster take turns, and compares their cycles per second in each round.
pub(crate) async fn compare(arguments: &TlsArgs) -> Result<()> {
    let (mut rates, mut ratios) = ([Vec::new(), Vec::new()], Vec::new());
    for round in 0..arguments.rounds as usize {
        // Start new clusters in each round. The speed also depends on which node leads and where the files are on the disk,
        // and such luck must not favor one cluster in all rounds.
        let clusters = [Nodes::start_insecure().await?, Nodes::start(&[]).await?.with_worker().await?];
        // Alternate which cluster is measured first.
        for which in [round % 2, 1 - round % 2] {
            let load = Load::start(&clusters[which], arguments.tasks, None, |task| task).await?;
            sleep(WARMUP).await;
            rates[which].push(load.measure(TIME).await);
            load.stop().await?;
        }
        ratios.push(rates[1][round] / rates[0][round]);
        eprintln!("round {}: {:.2}", round + 1, ratios[round]);
    }
    let [insecure, secure] = rates.map(|rates| median_and_range(rates, 0));
    let cells = vec![
        ("cycles/s with `--insecure`", insecure),
        ("secure", secure),
        ("ratio", median_and_range(ratios, 2)),
    ];
    print_table(&[(format!("{} tasks", arguments.tasks), cells)]);
    Ok(())
}

/// Kills leaders of a secure cluster with many sessions, and measures the time until the next grant.
pub(crate) async fn failover(arguments: &FailoverArgs) -> Result<()> {
    let mut nodes = Nodes::start(&[]).await?.with_worker().await?;
    let clients = (0..arguments.clients).map(|number| Client::new(nodes.client_config(number)));
    let clients = clients.collect::<Result<Vec<_>, _>>()?;
    let opening = clients.iter().cycle().take(arguments.sessions).map(Client::open_session);
    let sessions: Vec<Session> = stream::iter(opening).buffered(AT_ONCE).try_collect().await?;
    let session = sessions.last().context("there must be at least one session")?;
    let mut times = Vec::new();
    for _ in 0..arguments.rounds {
        sleep(SETTLING_TIME).await;
        let leader = nodes.until("there is a leader", |status| status.serving).await?.leader;
        let leader =
            nodes.cluster.nodes().iter().position(|node| node.name == leader).context("no leader")?;
        let began = Instant::now();
        nodes.cluster.kill(leader);
        let guard = session.lock(lock("failover")?).acquire().await?;
        times.push(began.elapsed().as_secs_f64());
        guard.release().await?;
        nodes.cluster.start_node(leader)?;
        nodes.ready().await?;
    }
    let renewals = stream::iter(sessions.iter().map(Session::renew_now)).buffered(AT_ONCE);
    renewals.try_collect::<()>().await.context("a session was lost")?;
    let label = format!("{} sessions of {} clients", sessions.len(), clients.len());
    print_table(&[(label, vec![("seconds until the first grant", median_and_range(times, 2))])]);
    Ok(())
}

/// Rotates the key under the load of the `soak` workload. Fails if a call fails, a session is lost or a node restarts.
pub(crate) async fn rotate(tasks: usize) -> Result<()> {
    let mut nodes = Nodes::start(&[]).await?.with_worker().await?;
    let (old_key_ids, term) = (nodes.cluster.key().key_ids(), nodes.ready().await?.term);
    let load = Load::start(&nodes, tasks, None, lock_of).await?;
    // A rotation has three steps: accept the new key as well, switch to it, and remove the old key.
    for step in 1..=3 {
        next_rotation_step(&nodes).await?;
        let ids = nodes.cluster.key().key_ids();
        nodes
            .until("all nodes have the key", |status| status.nodes.iter().all(|node| node.key_ids == ids))
            .await?;
        if step == 2 {
            // Step 3 invalidates the contexts that were made with the old key, so `root` and `worker` need new ones first.
            nodes.write_root_context()?;
            nodes.issue_worker_context(&["access", "renew", "worker", "--overlap=5s"]).await?;
        }
        let rate = load.measure(2 * TIME).await;
        ensure!(rate > 0.0, "nothing was granted after step {step}");
        println!("step {step}: {rate:.0} cycles/s, slowest cycle {:.0} ms", load.latencies().millis(1.0));
    }
    ensure!(load.errors() == 0, "{} calls failed", load.errors());
    load.stop().await?;
    let status = nodes.ready().await?;
    ensure!(
        status.nodes.iter().all(|node| !node.key_ids.contains(&old_key_ids[0])),
        "the old key is still accepted"
    );
    let has_restarted = status.nodes.iter().any(|node| node.log_restarts > 0);
    ensure!(
        !has_restarted && (0..NODES).all(|node| nodes.cluster.ended(node).is_none()),
        "a node has stopped"
    );
    println!("no call failed, {} elections", status.term - term);
    Ok(())
}

/// Runs `palisade key rotate`, which changes the key file that all nodes share. The command refuses a step that would lock
/// out a node or a principal, so this retries until the cluster is ready.
async fn next_rotation_step(nodes: &Nodes) -> Result<()> {
    let rotate = ["key", "rotate", "cluster.key"];
    for _ in 1..ATTEMPTS_MAX {
        if nodes.run(&rotate).await.is_ok() {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    nodes.run(&rotate).await.map(drop)
}

/// Returns the median, and in parentheses the lowest and the highest value.
fn median_and_range(mut values: Vec<f64>, digits: usize) -> String {
    values.sort_by(f64::total_cmp);
    let (median, lowest, highest) = (values[values.len() / 2], values[0], values[values.len() - 1]);
    format!("{median:.digits$} ({lowest:.digits$} to {highest:.digits$})")
}
