//! Starts clusters of real `palisade serve` processes, and has helpers to talk to them.
//!
//! Start reading at `Live`, which is one running cluster. Its methods identify a node by its index: 0 is the node `n1`. A test
//! talks to the cluster with the Rust client (`Live::client`), on a gRPC stream without the client (`Raw`), with unary gRPC
//! calls (`Caller`), or over HTTP (`Script`).
//!
//! The nodes use TLS and access tokens, unless a test asks for `Live::start_insecure`. All helpers act as root, unless they
//! take an access token.
//!
//! The number of cores limits how many nodes run at the same time; see `Turn`. Every helper that waits for a condition
//! has a deadline; see `eventually` and `soon`.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod connect;
pub mod example;
mod http;
mod init;
mod job;
mod nodes;
mod raw;
mod script;
mod service;
mod timing;
mod turn;
mod unary;

use std::future::Future;
use std::time::{Duration, Instant};

use palisade_client::{Client, LockGuard, Session};
use palisade_core::ids::LockName;
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_server::Timing;

use crate::cluster::ProcessCluster;

pub use connect::{Channel, palisade, root_channel};
pub use example::{adapter_example, example, program};
pub use http::{Http, HttpClient};
pub use init::init;
pub use job::Job;
pub use raw::{
    Raw, RawSession, Received, TRY, WAIT, acknowledges, acquire, error_name, new_key, open_session, release,
};
pub use script::{Script, merged};
pub use timing::{assert_in_time, time_limit};
pub use turn::Turn;
pub use unary::{Caller, insist, status_name};

pub use service::Service;

/// The deadline of all waits. A healthy cluster does everything much faster, even on a slow machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A cluster, and a connection to each of its nodes.
pub struct Live {
    pub cluster: ProcessCluster,
    channels: Vec<Channel>,
    // Fields are dropped in order, so the processes end before the next test starts its cluster.
    _turn: Turn,
}

impl Live {
    /// Prepares a cluster of `count` nodes without starting them.
    pub fn prepare(count: usize) -> Self {
        Self::of(processes(count, &[]))
    }

    /// Like [`Live::prepare`], but the nodes will run with `--insecure`.
    pub fn prepare_insecure(count: usize) -> Self {
        Self::of(processes(count, &[]).insecure())
    }

    fn of(cluster: ProcessCluster) -> Self {
        let turn = Turn::for_nodes(cluster.nodes().len());
        Self::with_turn(cluster, turn)
    }

    fn with_turn(cluster: ProcessCluster, turn: Turn) -> Self {
        let channels = (0..cluster.nodes().len()).map(|node| root_channel(&cluster, node)).collect();
        Self { cluster, channels, _turn: turn }
    }

    /// Starts a cluster of `count` nodes and waits until all are ready.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, &[]).await
    }

    /// Like [`Live::start`], with additional flags for each node.
    pub async fn start_with(count: usize, flags: &[&str]) -> Self {
        Self::of(processes(count, flags)).started().await
    }

    /// Like [`Live::start_with`], but the nodes run with `--insecure`. Use it only to test what differs in that mode.
    pub async fn start_insecure(count: usize, flags: &[&str]) -> Self {
        Self::of(processes(count, flags).insecure()).started().await
    }

    /// Like [`Live::start_with`], for a test that loads its nodes as much as it can. It gets two cores for itself, because it
    /// would delay the nodes of other tests, and they would delay its own.
    pub async fn start_busy(count: usize, flags: &[&str]) -> Self {
        Self::with_turn(processes(count, flags), Turn::for_cores(2)).started().await
    }

    /// Like [`Live::start_busy`], but the nodes run with `--insecure`.
    pub async fn start_busy_insecure(count: usize) -> Self {
        Self::with_turn(processes(count, &[]).insecure(), Turn::for_cores(2)).started().await
    }

    /// Like [`Live::prepare`], for a test that needs fast timers, such as `Timing::default()`. Such nodes must respond evenly,
    /// so they get one core for themselves.
    pub fn prepare_with_timing(count: usize, timing: Timing) -> Self {
        Self::with_turn(processes(count, &[]).with_timing(timing), Turn::for_cores(1))
    }

    /// Starts all nodes of a prepared cluster, creates the cluster, and waits until they are ready.
    pub async fn started(mut self) -> Self {
        self.cluster.start_all().unwrap();
        self.init().await;
        self
    }

    /// Waits until all nodes are ready.
    pub async fn ready(&self) {
        for node in 0..self.cluster.nodes().len() {
            self.node_ready(node).await;
        }
    }

    /// Waits until a node is ready.
    pub async fn node_ready(&self, node: usize) {
        eventually("the node is ready", async || {
            self.http(node).get("/readyz").await.is_some_and(|response| response.status == 200).then_some(())
        })
        .await;
    }

    /// Returns the address of a node for clients.
    pub fn address(&self, node: usize) -> &str {
        &self.cluster.nodes()[node].client_address
    }

    /// Returns a connection to one node.
    pub fn channel(&self, node: usize) -> Channel {
        self.channels[node].clone()
    }

    /// Returns the status that a node reports without asking the others, or `None` if it doesn't respond.
    pub async fn status(&self, node: usize) -> Option<v1::GetStatusResponse> {
        if self.cluster.is_paused(node) {
            return None;
        }
        let mut client = LockServiceClient::new(self.channel(node));
        let response = client.get_status(v1::GetStatusRequest { local: true });
        Some(tokio::time::timeout(WAIT_TIMEOUT, response).await.ok()?.ok()?.into_inner())
    }

    /// Returns the current leader and its term, without waiting for one. If several nodes report that they lead and serve
    /// requests, it returns the one with the highest term.
    pub async fn leader_now(&self) -> Option<(usize, u64)> {
        let mut found = None;
        for node in 0..self.channels.len() {
            let Some(status) = self.status(node).await else { continue };
            let leads = status.leader == self.cluster.nodes()[node].name;
            if leads && status.serving && found.is_none_or(|(_, term)| term < status.term) {
                found = Some((node, status.term));
            }
        }
        found
    }

    /// Waits for a leader, and returns its node and term.
    pub async fn leader_and_term(&self) -> (usize, u64) {
        eventually("there is a leader", async || self.leader_now().await).await
    }

    /// Waits for a leader.
    pub async fn leader(&self) -> usize {
        self.leader_and_term().await.0
    }

    /// Waits for a leader with a higher term than `term`.
    pub async fn leader_after(&self, term: u64) -> usize {
        let later = async || self.leader_now().await.filter(|(_, newer)| *newer > term);
        eventually("there is a new leader", later).await.0
    }

    /// Returns the two followers of a cluster of three.
    pub async fn followers(&self) -> [usize; 2] {
        let leader = self.leader().await;
        let mut others = (0..self.channels.len()).filter(|node| *node != leader);
        [others.next().unwrap(), others.next().unwrap()]
    }

    /// Returns a client that knows all nodes.
    pub fn client(&self, ttl: Duration) -> Client {
        let mut config = self.client_config();
        config.ttl = ttl;
        Client::new(config).unwrap()
    }

    /// Returns a client that uses one node only.
    pub fn client_of(&self, node: usize) -> Client {
        let mut config = self.client_config();
        config.endpoints = vec![self.address(node).to_owned()];
        config.follow_leader = false;
        Client::new(config).unwrap()
    }

    /// Opens a stream to one node. The test sends and receives the frames itself.
    pub async fn raw(&self, node: usize) -> Raw {
        eventually("the node accepts a stream", async || Raw::connect(self.channel(node)).await).await
    }

    /// Stops the process of a node with SIGSTOP, and waits until all its threads have stopped.
    pub async fn pause(&self, node: usize) {
        self.cluster.pause(node);
        let pid = self.cluster.pid(node).unwrap();
        eventually("the process is stopped", async || is_stopped(pid).then_some(())).await;
    }
}

fn processes(count: usize, flags: &[&str]) -> ProcessCluster {
    let cluster = ProcessCluster::new(&program(), count).unwrap().with_timing(timing::usual_timing());
    cluster.with_arguments(&[&["--audit"], flags].concat())
}

/// Returns whether every thread of a process is stopped.
#[cfg(target_os = "linux")]
fn is_stopped(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    threads.filter_map(Result::ok).all(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
    })
}

/// Other systems have no `/proc`, so this assumes that the signal has arrived.
#[cfg(not(target_os = "linux"))]
fn is_stopped(_: u32) -> bool {
    true
}

/// Calls `probe` until it returns a value, and panics after [`WAIT_TIMEOUT`]. `what` describes the awaited condition.
pub async fn eventually<T>(what: &str, probe: impl AsyncFnMut() -> Option<T>) -> T {
    within(WAIT_TIMEOUT, what, probe).await
}

/// Calls `probe` until it returns a value.
async fn within<T>(timeout: Duration, what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(found) = probe().await {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}: not within {timeout:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits for a future, and panics after [`WAIT_TIMEOUT`]. `what` describes the awaited event.
pub async fn soon<T>(what: &str, waited: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_TIMEOUT, waited)
        .await
        .unwrap_or_else(|_| panic!("{what}: not within {WAIT_TIMEOUT:?}"))
}

pub fn name(lock: &str) -> LockName {
    LockName::new(lock).unwrap()
}

/// Acquires a lock, and waits for it if necessary.
pub async fn hold(session: &Session, lock: &str) -> LockGuard {
    soon("the lock is granted", session.lock(name(lock)).acquire()).await.unwrap()
}

/// Returns the first holder of a lock, and its token.
pub fn holder(lock: &v1::Lock) -> Option<(v1::Holder, u64)> {
    let held = lock.slots.first()?.held.as_ref()?;
    Some((held.holders.first()?.clone(), held.token))
}
