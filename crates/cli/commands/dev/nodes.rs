//! Runs the three nodes of a cluster in this process.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use palisade_client::Context;
use palisade_core::ids::{ClusterId, ClusterName, NodeName};
use palisade_host::Host;
use palisade_server::{ClusterKey, InitialMember, KeySource, Node, ServerConfig, Storage, Timing};
use tokio::time::sleep;

use crate::commands::context::root_context;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// The nodes share one thread, so none can fail alone. With the default timers, a busy machine would cost them their quorum.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(200),
    election_min: Duration::from_millis(1_000),
    election_max: Duration::from_millis(1_500),
};

/// The options of a cluster in this process.
#[derive(Clone, Copy)]
pub(crate) struct LocalOptions<'a> {
    /// With `None`, the data and the cluster key are only in memory.
    pub(crate) data_dir: Option<&'a Path>,
    pub(crate) is_insecure: bool,
    /// With `None`, a new cluster gets a random ID.
    pub(crate) id: Option<ClusterId>,
}

/// Starts a cluster in this process, and waits until all nodes are ready. Returns them with a context that may do everything.
///
/// `addresses` has the client address and the peer address of each node.
pub(crate) async fn start_nodes(
    cluster: &str,
    addresses: &[(String, String)],
    LocalOptions { data_dir, is_insecure, id }: LocalOptions<'_>,
) -> Result<(Vec<Node>, Context), Failure> {
    let cluster = ClusterName::new(cluster).context("invalid cluster name")?;
    let mut members = Vec::new();
    for (number, (_, peer_address)) in (1..).zip(addresses) {
        let name = NodeName::new(&format!("n{number}")).context("invalid node name")?;
        members.push(InitialMember { name, peer_address: peer_address.clone() });
    }
    let key = cluster_key(data_dir, id)?;
    let endpoints = addresses.iter().map(|(client, _)| local_endpoint(client)).collect();
    let context =
        if is_insecure { Context { endpoints, ..Context::default() } } else { root_context(&key, endpoints) };
    let key = KeySource::Fixed(key.into());
    let mut nodes = Vec::new();
    for (member, (listen, peer_listen)) in members.iter().zip(addresses) {
        let mut config = ServerConfig::new(member.name.clone(), cluster.clone(), members.clone());
        (config.listen, config.peer_listen) = (listen.clone(), peer_listen.clone());
        (config.key, config.insecure) = (Some(key.clone()), is_insecure);
        // Without TLS and access tokens, only the host name tells the developer's programs from a web page.
        config.refuses_public_names = is_insecure;
        config.timing = TIMING;
        config.is_in_one_process = true;
        config.commit = env!("BUILD_COMMIT");
        if let Some(directory) = data_dir {
            config.storage = Storage::Disk { directory: directory.join(member.name.as_str()), engine: None };
        }
        nodes.push(Node::start(config, Host::system()).await?);
    }
    nodes[0].init().await.map_err(anyhow::Error::msg)?;
    while !nodes.iter().all(Node::is_ready) {
        sleep(Duration::from_millis(20)).await;
    }
    Ok((nodes, context))
}

/// Returns the address at which programs on this machine reach a node that listens on `listen`.
fn local_endpoint(listen: &str) -> String {
    match listen.parse() {
        Ok(SocketAddr::V4(all)) if all.ip().is_unspecified() => {
            format!("{}:{}", Ipv4Addr::LOCALHOST, all.port())
        }
        Ok(SocketAddr::V6(all)) if all.ip().is_unspecified() => {
            format!("[{}]:{}", Ipv6Addr::LOCALHOST, all.port())
        }
        Ok(_) | Err(_) => listen.to_owned(),
    }
}

/// Returns a new key, or the one that belongs to the stored data.
fn cluster_key(data_dir: Option<&Path>, id: Option<ClusterId>) -> Result<ClusterKey, Failure> {
    let host = Host::system();
    let new = id.map_or_else(|| ClusterKey::generate(&host), |id| ClusterKey::generate_for(id, &host));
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

/// Waits until a node fails.
pub(super) async fn first_failure(nodes: &mut [Node]) -> Failure {
    let [first, second, third] = nodes else {
        return anyhow::anyhow!("the cluster doesn't have three nodes").into();
    };
    tokio::select! {
        failure = first.failed() => failure.into(),
        failure = second.failed() => failure.into(),
        failure = third.failed() => failure.into(),
    }
}
