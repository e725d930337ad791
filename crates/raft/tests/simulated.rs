//! Tests that a simulation of three replicas is repeatable: the same seed gives the same history.
//!
//! The library turmoil runs all nodes on one thread, with simulated time and a simulated network. The *history* lists
//! which node applied which command at what time. Start with the function `history`.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use palisade_core::command::{Bootstrap, ClusterVersion, Command, Envelope, OpenSession};
use palisade_core::ids::{
    ClientName, ClusterId, ClusterName, Incarnation, KeyHash, Millis, NodeId, NodeName, Principal,
};
use palisade_core::limits::Limits;
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_core::token::TokenBase;
use palisade_host::{BoxFuture, BoxedIo, Host, Incoming, Listener, ManualClock, Net, SystemEntropy, server};
use palisade_raft::{
    Engine, Identity, MemoryEngine, MemorySnapshots, Observer, PeerNode, Replica, ReplicaConfig,
    save_identity, seed_randomness,
};

/// Connects the replicas through turmoil's network. `palisade-testkit` has a similar type, but that crate depends on
/// this one.
struct SimulatedNet;

impl Net for SimulatedNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = turmoil::net::TcpListener::bind(address).await?;
            Ok(Box::new(SimulatedListener(listener)) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            let stream = turmoil::net::TcpStream::connect(address).await?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }
}

struct SimulatedListener(turmoil::net::TcpListener);

impl Listener for SimulatedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = self.0.accept().await?;
            Ok((Box::new(stream) as BoxedIo, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// One item for each command that a node has applied: the node's ID, the simulated time and the log index.
type History = Arc<Mutex<Vec<(u64, Duration, u64)>>>;

struct Recorder {
    node: u64,
    history: History,
}

impl Observer for Recorder {
    fn applied(&mut self, at: EntryMeta, _: &Envelope, _: &Applied, _: &LockTable) {
        self.history.lock().expect("no thread panicked").push((
            self.node,
            turmoil::sim_elapsed().unwrap_or_default(),
            at.index.0,
        ));
    }

    fn installed(&mut self, _: &LockTable) {}
}

#[derive(Clone)]
struct Node {
    id: u64,
    engine: Arc<Mutex<MemoryEngine>>,
    snapshots: MemorySnapshots,
    history: History,
    /// `None` while the node is down.
    replica: Arc<Mutex<Option<Replica>>>,
}

impl Node {
    fn name(&self) -> String {
        format!("n{}", self.id)
    }

    async fn run(self) -> Result<(), Box<dyn std::error::Error>> {
        let engine: Arc<dyn Engine> = Arc::new(self.engine.lock().expect("no thread panicked").clone());
        let (node, cluster) = (NodeId(self.id), ClusterName::new("simulated")?);
        if engine.identity().is_none() {
            let name = NodeName::new(&self.name())?;
            let identity = Identity::new(node, name, cluster.clone());
            save_identity(&engine, identity).await?;
        }
        let host = Host {
            clock: Arc::new(ManualClock::default()),
            net: Arc::new(SimulatedNet),
            // Replicas don't use this, so runs stay repeatable.
            entropy: Arc::new(SystemEntropy),
        };
        let listener = host.net.listen("0.0.0.0:7000").await?;
        let observer = Box::new(Recorder { node: self.id, history: self.history });
        let config = ReplicaConfig::new(node, cluster);
        let replica = Replica::start(config, host, engine, Arc::new(self.snapshots), observer).await?;
        *self.replica.lock().expect("no thread panicked") = Some(replica.clone());
        let router = server(Duration::from_secs(1)).add_service(replica.peer_server());
        Ok(router.serve_with_incoming(Incoming::new(listener)).await?)
    }
}

/// Returns the replicas of the running nodes, each with its position in `nodes`.
fn running(nodes: &[Node]) -> Vec<(usize, Replica)> {
    let replica = |node: &Node| node.replica.lock().expect("no thread panicked").clone();
    nodes.iter().enumerate().filter_map(|(at, node)| Some((at, replica(node)?))).collect()
}

/// Proposes a command to the leader until it is committed. Returns the position of the leader.
async fn propose(nodes: &[Node], command: Command) -> usize {
    loop {
        for (at, replica) in running(nodes) {
            if replica.leadership().borrow().leads && replica.propose(command.clone()).await.is_ok() {
                return at;
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns a command that opens a session. A repeated command with the same secret returns the existing session.
fn open_session(secret: u8) -> Command {
    Command::OpenSession(OpenSession {
        key: KeyHash([secret; 32]),
        principal: Principal::anonymous(),
        client: ClientName::unnamed(),
        ttl: Millis(10_000),
    })
}

fn bootstrap() -> Command {
    Command::Bootstrap(Bootstrap {
        cluster: ClusterId([7; 16]),
        name: ClusterName::new("simulated").expect("a valid name"),
        incarnation: Incarnation([8; 16]),
        limits: Limits::default(),
        token_base: TokenBase::default(),
        version: ClusterVersion::CURRENT,
        members: Vec::new(),
    })
}

/// Makes runs in the same process repeatable.
///
/// tokio keeps its tasks in several lists, called shards, and the ID of a task determines its shard. When a node
/// crashes, tokio drops its tasks shard by shard, so the order depends on their IDs. But the IDs count up across the
/// whole process, so a second run would get other IDs and another order. This function spawns empty tasks until the ID
/// is a multiple of `SHARDS`. Then every run starts in the same shard.
fn align_task_ids() {
    // A multiple of tokio's number of shards, which is a smaller power of 2.
    const SHARDS: u64 = 1 << 10;
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("the runtime starts");
    let id = || runtime.spawn(async {}).id().to_string().parse::<u64>().expect("a task id is a number");
    while !id().is_multiple_of(SHARDS) {}
}

/// Commits some commands, crashes the leader, commits more, and waits until all nodes have applied them.
fn history(seed: u64) -> Vec<(u64, Duration, u64)> {
    seed_randomness(seed);
    align_task_ids();
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(Duration::from_millis(1))
        .simulation_duration(Duration::from_secs(60))
        .build();
    let history = History::default();
    let node = |id| Node {
        id,
        engine: Arc::new(Mutex::new(MemoryEngine::new(Duration::from_millis(1)))),
        snapshots: MemorySnapshots::default(),
        history: history.clone(),
        replica: Arc::default(),
    };
    let nodes = [node(1), node(2), node(3)];
    for node in nodes.clone() {
        sim.host(node.name(), move || node.clone().run());
    }
    // The position of the node to crash. The client sets it to the leader.
    let crash = Arc::new(Mutex::new(None));
    let (request_crash, cluster) = (crash.clone(), nodes.clone());
    sim.client("client", async move {
        while running(&cluster).len() < 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let member = |node: &Node| {
            let peer_address = format!("{}:7000", node.name());
            (NodeId(node.id), PeerNode { name: node.name(), peer_address, ..PeerNode::default() })
        };
        let members: BTreeMap<_, _> = cluster.iter().map(member).collect();
        running(&cluster)[0].1.bootstrap(members).await?;
        let mut leader_at = propose(&cluster, bootstrap()).await;
        for secret in 0..20 {
            leader_at = propose(&cluster, open_session(secret)).await;
        }
        *request_crash.lock().expect("no thread panicked") = Some(leader_at);
        // The sessions with the secrets 10 to 19 exist already and aren't opened twice, so there are 40 in the end.
        for secret in 10..40 {
            propose(&cluster, open_session(secret)).await;
        }
        let counts =
            || running(&cluster).iter().map(|(_, node)| node.read(LockTable::session_count)).collect();
        loop {
            let counts: Vec<_> = counts();
            if counts == [40, 40, 40] {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    // The position of the crashed node, and the time when it restarts.
    let mut down = None;
    while !sim.step().expect("the simulation runs") {
        if let Some(at) = crash.lock().expect("no thread panicked").take() {
            let node: &Node = &nodes[at];
            *node.replica.lock().expect("no thread panicked") = None;
            sim.crash(node.name());
            let reopened = node.engine.lock().expect("no thread panicked").crash();
            *node.engine.lock().expect("no thread panicked") = reopened;
            down = Some((at, sim.elapsed() + Duration::from_secs(2)));
        }
        if let Some((at, until)) = down
            && sim.elapsed() >= until
        {
            // Restart the crashed node.
            sim.bounce(nodes[at].name());
            down = None;
        }
    }
    history.lock().expect("no thread panicked").clone()
}

#[test]
fn same_seed_gives_the_same_history() {
    let first = history(7);
    // Each of the 3 nodes has applied at least the bootstrap and 40 new sessions.
    assert!(first.len() >= 3 * 41, "a node has not applied all commands");
    // A RUSTFLAGS variable replaces this flag of .cargo/config.toml. Then tokio uses random numbers that a test can't seed.
    if cfg!(tokio_unstable) {
        assert_eq!(history(7), first);
    }
    assert_ne!(history(8), first);
}
