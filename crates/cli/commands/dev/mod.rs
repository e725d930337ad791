//! `palisade dev`: starts a test cluster of three nodes in this process.

mod context;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use palisade_client::Context;
use palisade_core::ids::{ClusterName, NodeName};
use palisade_host::Host;
use palisade_server::{ClusterKey, InitialMember, KeySource, Node, ServerConfig, Storage};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use self::context::DevContext;
use super::Failure;
use super::context::root_context;
use crate::exit::Exit;

/// Arguments of `palisade dev`.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Port of the first node for clients; the other nodes use the ports 10 and 20 above it, and each peer port is one higher
    #[arg(long, default_value_t = 7_170, value_parser = crate::values::count::<u16>)]
    pub(crate) port_base: u16,
    /// Folder for the data and the cluster key [default: keep them in memory only]
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Turn off TLS and access tokens, so that every user of this machine controls the cluster
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Write a line of JSON to stderr for each change and each refusal
    #[arg(long)]
    pub(crate) audit: bool,
}

/// The options of a cluster in this process.
pub(crate) struct LocalOptions<'a> {
    /// With `None`, the data and the cluster key are only in memory.
    pub(crate) data_dir: Option<&'a Path>,
    pub(crate) is_insecure: bool,
}

/// Starts a cluster in this process, and waits until all nodes are ready. Returns them with a context that may do everything.
///
/// `addresses` has the client address and the peer address of each node.
pub(crate) async fn start_nodes(
    cluster: &str,
    addresses: &[(String, String)],
    LocalOptions { data_dir, is_insecure }: LocalOptions<'_>,
) -> Result<(Vec<Node>, Context), Failure> {
    let cluster = ClusterName::new(cluster).context("invalid cluster name")?;
    let mut members = Vec::new();
    for (number, (_, peer_address)) in (1..).zip(addresses) {
        let name = NodeName::new(&format!("n{number}")).context("invalid node name")?;
        members.push(InitialMember { name, peer_address: peer_address.clone() });
    }
    let key = cluster_key(data_dir)?;
    let endpoints = addresses.iter().map(|(client, _)| client.clone()).collect();
    let context =
        if is_insecure { Context { endpoints, ..Context::default() } } else { root_context(&key, endpoints) };
    let key = KeySource::Fixed(key.into());
    let mut nodes = Vec::new();
    for (member, (listen, peer_listen)) in members.iter().zip(addresses) {
        let mut config = ServerConfig::new(member.name.clone(), cluster.clone(), members.clone());
        (config.listen, config.peer_listen) = (listen.clone(), peer_listen.clone());
        (config.key, config.insecure) = (Some(key.clone()), is_insecure);
        if let Some(directory) = data_dir {
            config.storage = Storage::Disk { directory: directory.join(member.name.as_str()), engine: None };
        }
        nodes.push(Node::start(config, Host::system()).await?);
    }
    while !nodes.iter().all(Node::is_ready) {
        sleep(Duration::from_millis(20)).await;
    }
    Ok((nodes, context))
}

/// Returns a new key, or the one that belongs to the stored data.
fn cluster_key(data_dir: Option<&Path>) -> Result<ClusterKey, Failure> {
    let new = ClusterKey::generate(&Host::system());
    let Some(directory) = data_dir else { return Ok(new) };
    let file = directory.join("cluster.key");
    if !file.exists() {
        let created = std::fs::create_dir_all(directory)
            .with_context(|| format!("could not create {}", directory.display()));
        created.map_err(|error| Failure::new(Exit::USAGE, error))?;
        new.create(&file)?;
    }
    Ok(ClusterKey::read(&file)?)
}

pub(crate) async fn run(arguments: &DevArgs) -> Result<Exit, Failure> {
    let address = |offset: u16| {
        let port = arguments
            .port_base
            .checked_add(offset)
            .context("--port-base must be at most 65514, so that all ports are valid")?;
        Ok::<_, anyhow::Error>(format!("127.0.0.1:{port}"))
    };
    let addresses = [0, 10, 20].map(|node| Ok::<_, anyhow::Error>((address(node)?, address(node + 1)?)));
    let addresses = addresses.into_iter().collect::<Result<Vec<_>, _>>()?;
    let options = LocalOptions { data_dir: arguments.data_dir.as_deref(), is_insecure: arguments.insecure };
    let (mut nodes, context) = start_nodes("dev", &addresses, options).await?;
    // Catch the signals before writing the context. Otherwise Ctrl-C could kill this process before it removes the file.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let context = DevContext::write(context).map_err(|error| Failure::new(Exit::USAGE, error))?;
    print_examples(arguments, &context, &addresses[0].0);
    let failure = {
        let [first, second, third] = nodes.as_mut_slice() else {
            return Err(anyhow::anyhow!("the cluster doesn't have three nodes").into());
        };
        tokio::select! {
            failure = first.failed() => Some(failure),
            failure = second.failed() => Some(failure),
            failure = third.failed() => Some(failure),
            _ = terminate.recv() => None,
            _ = interrupt.recv() => None,
        }
    };
    // The nodes are dropped together. Everything that they have confirmed is on disk already. If they stopped one after the
    // other, each leader would try to transfer its leadership, and the last node would warn that it has lost its quorum.
    failure.map_or(Ok(Exit::OK), |failure| Err(failure.into()))
}

/// Prints commands to try.
fn print_examples(arguments: &DevArgs, context: &DevContext, endpoint: &str) {
    let context = context.describe();
    let curl = if arguments.insecure { "curl http" } else { "curl -K <(palisade context curl) https" };
    let console = if arguments.insecure {
        format!("http://{endpoint}/ui/")
    } else {
        format!(
            "https://{endpoint}/ui/\n  accept its certificate, and paste the output of `palisade context token`"
        )
    };
    let storage = match &arguments.data_dir {
        Some(directory) => format!("data in {}", directory.display()),
        None => "data in memory".to_owned(),
    };
    let text = format!(
        "palisade dev · 3 nodes in this process · {storage} · stop with Ctrl-C
{context}  palisade status
  palisade lock nightly -- sh -c 'echo token $PALISADE_TOKEN'
  {curl}://{endpoint}/metrics

  console: {console}
"
    );
    // The nodes run on this thread, and must work even if stdout is closed or blocked.
    std::thread::spawn(move || io::stdout().lock().write_all(text.as_bytes()));
}
