//! Starts and stops the services on 127.0.0.1. They have their default settings, but Redis syncs each write to disk, as
//! the others do. Only Palisade has TLS and access tokens by default.

mod commands;
mod distance;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use palisade_testkit::process::Process;
use rustix::process::Signal;

use crate::{etcd, palisade, zookeeper};

pub(crate) use commands::{Programs, metrics_endpoint};

/// Number of nodes, except for Redis, which has one.
pub(crate) const NODES: usize = 3;
/// The file with root's context, in the folder of a Palisade cluster.
const CONTEXT: &str = "root.json";
/// A cluster must serve within this time after its start.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// A node that doesn't end within this time after SIGTERM gets SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// The server software of a cluster. Several backends can use the same service in different ways.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Service {
    Etcd,
    ZooKeeper,
    Redis,
    BareLog,
    Palisade,
}

impl Service {
    fn nodes(self) -> usize {
        if self == Self::Redis { 1 } else { NODES }
    }

    /// Returns whether another node becomes the leader if the leader fails.
    pub(crate) fn can_fail_over(self) -> bool {
        matches!(self, Self::Etcd | Self::ZooKeeper | Self::Palisade)
    }

    /// Returns the addresses of all nodes for clients.
    pub(crate) fn endpoints(self) -> Vec<String> {
        (0..self.nodes()).map(|node| commands::endpoint(self, node)).collect()
    }
}

/// The running nodes of one service.
pub(crate) struct Cluster {
    service: Service,
    folder: PathBuf,
    programs: Programs,
    nodes: Vec<Process>,
}

fn start_relays(service: Service, programs: &Programs) -> Result<()> {
    if !matches!(service, Service::Etcd | Service::Palisade) {
        bail!("--round-trip-ms works only with etcd and Palisade");
    }
    for node in 0..NODES {
        let address = commands::peer_address(service, node, programs);
        distance::relay(&address, commands::peer_listen(service, node), programs.round_trip)
            .context(address)?;
    }
    Ok(())
}

impl Cluster {
    /// Starts a new cluster with its data below `data`, and waits until it serves.
    pub(crate) async fn start(service: Service, data: &Path, programs: Programs) -> Result<Self> {
        (0..service.nodes()).try_for_each(|node| commands::check_port(service, node))?;
        if !programs.round_trip.is_zero() {
            start_relays(service, &programs)?;
        }
        let folder = data.join(format!("{service:?}"));
        // Remove the data of an interrupted run.
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder)?;
        let folder = folder.canonicalize()?;
        let log = |node| Process::new(folder.join(format!("n{node}.log")));
        let nodes = (0..service.nodes()).map(log).collect();
        let mut cluster = Self { service, folder, programs, nodes };
        (0..service.nodes()).try_for_each(|node| cluster.spawn(node, StartKind::First))?;
        if matches!(service, Service::Palisade) {
            commands::init(&cluster.programs.palisade, &cluster.context())?;
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// Returns the folder that contains all data.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn service(&self) -> Service {
        self.service
    }

    /// Returns the path of the context file, which only Palisade has.
    pub(crate) fn context(&self) -> PathBuf {
        self.folder.join(CONTEXT)
    }

    fn spawn(&mut self, node: usize, kind: StartKind) -> Result<()> {
        let folder = self.folder.join(format!("n{node}"));
        fs::create_dir_all(&folder)?;
        // `setpriv` makes the kernel kill the node when this program ends, even if this program is killed.
        let mut words = ["setpriv", "--pdeathsig", "KILL"].map(str::to_owned).to_vec();
        words.extend(commands::command(self.service, node, &folder, &self.programs, kind)?);
        let started = self.nodes[node].start(&words);
        started.with_context(|| format!("could not run setpriv for node {node} of {:?}", self.service))
    }

    /// Waits until every node serves.
    pub(crate) async fn ready(&mut self) -> Result<()> {
        let until = Instant::now() + READY_TIMEOUT;
        while Instant::now() < until {
            if self.is_serving().await {
                // The response may have come from another program that already uses a node's port. In that case our node
                // can't bind the port and exits. Wait a moment, so that `ensure_running` notices this.
                tokio::time::sleep(Duration::from_millis(500)).await;
                return self.ensure_running();
            }
            self.ensure_running()?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("{:?} was not ready within {READY_TIMEOUT:?}; see {}", self.service, self.folder.display())
    }

    /// Fails if the process of a node has exited. The error contains its log.
    fn ensure_running(&mut self) -> Result<()> {
        for (node, process) in self.nodes.iter_mut().enumerate() {
            if process.ended().is_some() {
                bail!("node {node} of {:?} ended:\n{}", self.service, process.log());
            }
        }
        Ok(())
    }

    async fn is_serving(&self) -> bool {
        let endpoints = self.service.endpoints();
        match self.service {
            Service::Etcd => {
                etcd::healthy(&endpoints).await == NODES && etcd::leader(&endpoints).await.is_ok()
            }
            Service::ZooKeeper => {
                zookeeper::serving(&endpoints).await == NODES && zookeeper::leader(&endpoints).await.is_ok()
            }
            Service::Palisade => palisade::leader(&self.context()).await.is_ok(),
            // Connect only to the first node. A follower of the bare log accepts only the connection of the leader.
            Service::BareLog | Service::Redis => tokio::net::TcpStream::connect(&endpoints[0]).await.is_ok(),
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(Process::pid).collect()
    }

    /// Returns the index of the node that is the leader.
    pub(crate) async fn leader(&self) -> Result<usize> {
        let endpoints = self.service.endpoints();
        match self.service {
            Service::Etcd => etcd::leader(&endpoints).await,
            Service::ZooKeeper => zookeeper::leader(&endpoints).await,
            Service::Palisade => palisade::leader(&self.context()).await,
            Service::Redis | Service::BareLog => Ok(0),
        }
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        self.nodes[node].signal(signal);
    }

    /// Restarts a node with its data, and waits until all nodes serve.
    pub(crate) async fn restart(&mut self, node: usize) -> Result<()> {
        self.nodes[node].kill();
        self.spawn(node, StartKind::Later)?;
        self.ready().await
    }

    /// Stops all nodes and removes their data.
    pub(crate) fn stop(mut self) {
        for node in &self.nodes {
            node.signal(Signal::TERM);
        }
        for node in &mut self.nodes {
            node.terminate(STOP_TIMEOUT);
            node.kill();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Distinguishes the first start of a node from later ones, because etcd's `--initial-cluster-state` differs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartKind {
    First,
    Later,
}
