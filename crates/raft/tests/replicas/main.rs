//! Tests of replicas that run in this process and talk over real sockets.
//!
//! A replica is one node's part of the replicated log. `cluster` tests clusters of one or three replicas. In
//! `snapshots`, the test itself acts as the leader, and sends messages to a single replica. `size` tests the log's limit in bytes.
//!
//! This file has the helpers. Start with `Node` and `start_three_nodes`.

mod cluster;
mod size;
mod snapshots;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use palisade_core::command::{
    Bootstrap, CloseSession, ClusterVersion, Command, Envelope, OpenSession, SetVersion,
};
use palisade_core::ids::{
    ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LogIndex, Millis, NodeId, NodeName, Principal,
    SessionId,
};
use palisade_core::limits::Limits;
use palisade_core::reply::{Applied, EntryMeta, Reply};
use palisade_core::table::LockTable;
use palisade_core::token::TokenBase;
use palisade_host::{Host, Incoming, Net, TcpNet, server};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tower::util::MapRequestLayer;

use palisade_raft::{
    ConfirmError, Engine, EngineKind, FileSnapshots, Identity, Introduction, MemoryEngine, MemorySnapshots,
    Observer, Outcome, PeerNode, Proposal, ProposeError, RaftIndex, Replica, ReplicaConfig, ReplicaFailure,
    Sink, SnapshotStore, StartError, save_identity,
};

/// A condition must hold within this time, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Records what a node applies.
#[derive(Clone, Default)]
struct Recorder {
    /// The index of each command.
    commands: Arc<Mutex<Vec<u64>>>,
    /// How often a snapshot replaced the table.
    installed: Arc<Mutex<usize>>,
}

impl Observer for Recorder {
    fn applied(&mut self, at: EntryMeta, _: &Envelope, _: &Applied, table: &LockTable) {
        assert_eq!(table.header().applied, at.index);
        self.commands.lock().push(at.index.0);
    }

    fn installed(&mut self, _: &LockTable) {
        *self.installed.lock() += 1;
    }
}

/// A node and its disk. The node keeps its address when it restarts.
struct Node {
    id: NodeId,
    address: String,
    engine: Arc<dyn Engine>,
    /// The same log as `engine`, with its concrete type. The tests use it to inspect the log and to simulate disk
    /// failures.
    memory: MemoryEngine,
    snapshots: size::HeldSnapshots,
    recorder: Recorder,
    /// The number of gRPC calls that this node has received. A stream counts as one call.
    calls: Arc<AtomicUsize>,
    /// `None` while the node is stopped.
    running: Option<Running>,
}

/// A running replica. It has its own runtime, so that stopping the runtime ends all its tasks and connections.
struct Running {
    replica: Replica,
    runtime: Option<Runtime>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn cluster() -> ClusterName {
    ClusterName::new("replicas").expect("a valid name")
}

fn identity(id: NodeId) -> Identity {
    let name = NodeName::new(&format!("n{id}")).expect("a valid name");
    Identity::new(id, name, cluster())
}

fn config(id: NodeId) -> ReplicaConfig {
    // Twice the defaults, so that a busy test machine doesn't cause unexpected elections.
    ReplicaConfig {
        election_min: Duration::from_millis(300),
        election_max: Duration::from_millis(600),
        ..ReplicaConfig::new(id, cluster())
    }
}

/// Serves the calls of other nodes at `address`, and counts them in `calls`. Returns the address with the actual port.
async fn serve(replica: Replica, address: String, calls: Arc<AtomicUsize>) -> String {
    let listener = loop {
        // After a restart, the system may still be closing the port.
        match TcpNet.listen(&address).await {
            Ok(listener) => break listener,
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let address = listener.local_addr().expect("a bound listener has an address").to_string();
    let service = replica.peer_server();
    let counted = MapRequestLayer::new(move |request: http::Request<tonic::body::Body>| {
        calls.fetch_add(1, Ordering::Relaxed);
        request
    });
    let router = server(Duration::from_secs(5)).layer(counted).add_service(service);
    let incoming = Incoming::new(listener);
    tokio::spawn(async move { router.serve_with_incoming(incoming).await.expect("the server runs") });
    address
}

impl Node {
    /// Creates a node with an empty disk, and starts it.
    async fn start(id: u64, config: impl FnOnce(NodeId) -> ReplicaConfig) -> Self {
        let id = NodeId(id);
        let memory = MemoryEngine::new(Duration::from_micros(500));
        let engine: Arc<dyn Engine> = Arc::new(memory.clone());
        save_identity(&engine, identity(id)).await.expect("the identity is saved");
        let (snapshots, recorder) = (size::HeldSnapshots::default(), Recorder::default());
        let (address, calls) = ("127.0.0.1:0".into(), Arc::default());
        let mut node = Self { id, address, engine, memory, snapshots, recorder, calls, running: None };
        node.run(config).await;
        node
    }

    /// Starts the replica with the data on the node's disk. Call it after `kill` to restart the node.
    async fn run(&mut self, config: impl FnOnce(NodeId) -> ReplicaConfig) {
        let (engine, snapshots) = (self.engine.clone(), Arc::new(self.snapshots.clone()));
        let observer = Box::new(self.recorder.clone());
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("the runtime starts");
        let (config, address, calls) = (config(self.id), self.address.clone(), self.calls.clone());
        let started = runtime.spawn(async move {
            let replica = Replica::start(config, Host::system(), engine, snapshots, observer);
            let replica = replica.await.expect("the replica starts");
            (serve(replica.clone(), address, calls).await, replica)
        });
        let (address, replica) = started.await.expect("the replica starts");
        self.address = address;
        self.running = Some(Running { replica, runtime: Some(runtime) });
    }

    fn replica(&self) -> &Replica {
        &self.running.as_ref().expect("the node is running").replica
    }

    /// Stops the node like a power failure. Only durable data remains.
    fn kill(&mut self) {
        self.memory = self.memory.crash();
        self.engine = Arc::new(self.memory.clone());
        self.running.take().expect("the node is running");
    }

    fn member(&self) -> (NodeId, PeerNode) {
        let node =
            PeerNode { name: self.id.to_string(), peer_address: self.address.clone(), ..PeerNode::default() };
        (self.id, node)
    }
}

/// Starts a cluster of three nodes, and bootstraps it.
async fn start_three_nodes(config: impl Fn(NodeId) -> ReplicaConfig) -> [Node; 3] {
    let nodes = [Node::start(1, &config).await, Node::start(2, &config).await, Node::start(3, &config).await];
    let members: BTreeMap<_, _> = nodes.iter().map(Node::member).collect();
    nodes[0].replica().bootstrap(members).await.expect("the nodes are new");
    assert_eq!(propose(&nodes, bootstrap()).await, Reply::Done);
    // A commit needs only two nodes, so the third one may not know the leader yet.
    let has_identity = |node: &Node| node.replica().view().header().identity.is_some();
    until("all nodes have applied the bootstrap", || nodes.iter().all(has_identity)).await;
    nodes
}

fn bootstrap() -> Command {
    Command::Bootstrap(Bootstrap {
        cluster: ClusterId([7; 16]),
        name: cluster(),
        incarnation: Incarnation([8; 16]),
        limits: Limits::default(),
        token_base: TokenBase::default(),
        version: ClusterVersion::CURRENT,
        members: Vec::new(),
    })
}

/// Returns a command that opens a session. `secret` stands for the session key: a repeated command with the same secret
/// returns the existing session.
fn open_session(secret: u64) -> Command {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&secret.to_le_bytes());
    Command::OpenSession(OpenSession {
        key: KeyHash(hash),
        principal: Principal::anonymous(),
        client: ClientName::unnamed(),
        ttl: Millis(10_000),
    })
}

/// Waits for a leader that a majority confirms, and returns its position in `nodes`.
async fn leader(nodes: &[Node]) -> usize {
    let search = async {
        loop {
            for (at, node) in nodes.iter().enumerate() {
                let Some(running) = &node.running else { continue };
                if running.replica.confirm_leadership(Duration::from_secs(1)).await.is_ok() {
                    return at;
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, search).await.expect("a leader is elected")
}

/// Proposes a command to the leader, and retries until it is committed. So the command must be safe to repeat.
async fn propose(nodes: &[Node], command: Command) -> Reply {
    let committed = async {
        loop {
            let at = leader(nodes).await;
            match nodes[at].replica().propose(command.clone()).await {
                Ok(committed) => return committed.reply,
                Err(ProposeError::NotLeader { .. } | ProposeError::OutcomeUnknown) => {}
                Err(other) => panic!("{other}"),
            }
        }
    };
    tokio::time::timeout(TIMEOUT, committed).await.expect("the command is committed")
}

/// Waits until `condition` holds. After `TIMEOUT`, it panics with a message that contains `what`.
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out before {what}"));
}

/// Returns the session that an open command returned.
fn session(reply: &Reply) -> SessionId {
    match reply {
        Reply::SessionOpened { session, .. } => *session,
        other => panic!("{other:?}"),
    }
}
