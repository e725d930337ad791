//! Replaces all three nodes one after another, while many sessions hold locks. Meanwhile one more client, the *writer*,
//! acquires a lock again and again, and writes to a resource that checks tokens.
//!
//! The clients are configured only with the addresses of the original nodes, so they must discover the new ones. The workload
//! fails if a session or a lock is lost, or if the resource accepts a stale write. It prints the longest time in which the writer
//! got no grant.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use palisade_client::{Client, LockGuard, Session};
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;
use palisade_proto::v1;
use tokio::time::{Instant, sleep};

use super::nodes::{NODES, Nodes, lock};
use super::print_table;

/// Maximum number of sessions that are opened or checked at the same time.
const AT_ONCE: usize = 256;
const TTL: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(crate) struct ReplaceArgs {
    /// Number of sessions; each holds a lock during the whole run
    #[arg(long, default_value_t = 1_000)]
    pub(crate) sessions: usize,
    /// Number of clients that share these sessions
    #[arg(long, default_value_t = 100)]
    pub(crate) clients: usize,
    /// Kill each node before its successor starts [default: remove it while it runs]
    #[arg(long)]
    pub(crate) kill: bool,
}

pub(crate) async fn run(arguments: &ReplaceArgs) -> Result<()> {
    let mut nodes = Nodes::start(&[]).await?;
    let connect =
        |number| Client::new(palisade_client::ClientConfig { ttl: TTL, ..nodes.client_config(number) });
    let clients = (0..arguments.clients).map(connect).collect::<Result<Vec<_>, _>>()?;
    let (writer, admin) = (connect(0)?, connect(0)?);
    let holding =
        clients.iter().cycle().zip(0..arguments.sessions).map(|(client, number)| hold(client, number));
    let holders: Vec<_> = stream::iter(holding).buffered(AT_ONCE).try_collect().await?;

    let is_done = Cell::new(false);
    let replacing = async {
        for old in 0..NODES {
            replace(&mut nodes, &admin, old, arguments).await?;
        }
        // If a client hasn't found the new nodes, its sessions expire during this wait, and `check_still_held` fails.
        sleep(TTL).await;
        is_done.set(true);
        Ok(())
    };
    let ((), (grants, gap)) = tokio::try_join!(replacing, run_writer(&writer, &is_done))?;

    let checks = holders.iter().map(|(session, guard)| check_still_held(&admin, session, guard));
    stream::iter(checks).buffered(AT_ONCE).try_collect::<()>().await?;
    let cells = vec![
        ("grants of the writer", grants.to_string()),
        ("longest gap without grants", format!("{:.2} s", gap.as_secs_f64())),
    ];
    print_table(&[(format!("{} sessions of {} clients", holders.len(), clients.len()), cells)]);
    println!("no session was lost, and no stale write was accepted");
    Ok(())
}

async fn hold(client: &Client, number: usize) -> Result<(Session, LockGuard)> {
    let session = client.open_session().await?;
    let guard = session.lock(lock(&format!("kept/{number}"))?).acquire().await?;
    Ok((session, guard))
}

async fn check_still_held(admin: &Client, session: &Session, guard: &LockGuard) -> Result<()> {
    session.renew_now().await.context("a session was lost")?;
    let token = Nodes::token(admin, guard.lock()).await?;
    ensure!(guard.check().is_ok() && token == Some(guard.token().get()), "{} was lost", guard.lock());
    Ok(())
}

/// Makes the node `old` the leader, and then replaces it. Replacing a leader interrupts the grants for the longest time.
async fn replace(nodes: &mut Nodes, admin: &Client, old: usize, arguments: &ReplaceArgs) -> Result<()> {
    let new = nodes.cluster.add_node()?;
    let [old_name, new_name] = [old, new].map(|node| nodes.cluster.nodes()[node].name.clone());
    admin.move_leader(&old_name).await?;
    // Give the clients time to move their connections to this leader.
    sleep(Duration::from_secs(1)).await;
    if arguments.kill {
        nodes.cluster.kill(old);
    }
    nodes.cluster.start_node(new)?;
    let is_ready = |node: &v1::Node| node.name == new_name && node.ready;
    nodes.until("the new node has caught up", |status| status.nodes.iter().any(is_ready)).await?;
    let voters = admin.remove_nodes(vec![old_name.clone()]).await?.voters;
    ensure!(voters.len() == NODES && voters.contains(&new_name), "the voters are {voters:?}");
    nodes.cluster.kill(old);
    println!("{new_name} has replaced {old_name}");
    Ok(())
}

/// Acquires a lock again and again. After each grant, the resource must accept a write with the new sequencer, and then
/// reject one with the previous sequencer. Returns the number of grants, and the longest time between two of them.
async fn run_writer(client: &Client, is_done: &Cell<bool>) -> Result<(u64, Duration)> {
    let (session, name) = (client.open_session().await?, lock("fenced")?);
    let cluster = client.status(true).await?.cluster_id.parse().map_err(anyhow::Error::msg)?;
    let verifier = Verifier::new(cluster, KeySet::from_jwks(&client.keys().await?)?);
    let fence = Fence::new(MemoryResource::new(()), Scope::new(cluster, name.clone()));
    let (mut grants, mut gap, mut last_grant, mut previous) = (0, Duration::ZERO, Instant::now(), None);
    while !is_done.get() {
        let guard = session.lock(name.clone()).with_sequencer().acquire().await?;
        (grants, gap, last_grant) = (grants + 1, gap.max(last_grant.elapsed()), Instant::now());
        let sequencer = verifier.verify(&guard.sequencer().await?)?;
        fence.write(&sequencer, |()| Ok(())).context("the write of the holder was rejected")?;
        if let Some(stale) = previous.replace(sequencer) {
            let written = fence.write(&stale, |()| Ok(()));
            ensure!(written.is_err_and(|error| error.is_stale()), "a stale write was accepted");
        }
        guard.release().await?;
    }
    Ok((grants, gap))
}
