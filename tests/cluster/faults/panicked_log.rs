//! Makes the replicated log of a node panic under load, as a bug of openraft can do (openraft issue 2116). The node must
//! restart from its disk in the same process, and nothing that was acknowledged may be lost.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use palisade_core::command::Envelope;
use palisade_core::ids::{ClusterName, NodeId, NodeName};
use palisade_core::reply::{Applied, EntryMeta};
use palisade_core::table::LockTable;
use palisade_host::Host;
use palisade_raft::engine::{Done, LogPoint, Record, Recovered, SavedVote};
use palisade_raft::{Engine, FlushMeter, Identity, Observer, OpenError, Replica};
use palisade_server::{
    Failure, InitialMember, KeySource, Node, NodeStorage, ServerConfig, Storage, keep_running,
};
use palisade_testkit::live::{Live, WAIT_TIMEOUT, assert_in_time, eventually};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::load::Load;

/// The index of the node that panics. It runs in the process of the test, so that the test can wrap its storage engine. The
/// other nodes are separate processes.
const IN_PROCESS: usize = 2;
/// The node must be healthy again within this time. An election takes at most 0.6 s, and reading a small log takes less. The
/// rest is slack for a busy machine.
const BACK_WITHIN: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_restarts_after_its_log_panicked() {
    let mut live = Live::prepare(3);
    let in_process = InProcessNode::start(&mut live, 0).await;
    if live.leader().await == IN_PROCESS {
        assert!(
            in_process.replica.transfer_leadership(WAIT_TIMEOUT).await,
            "another node must accept the leadership"
        );
    }
    panics_under_load(&live, in_process).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_restarts_after_its_log_panicked() {
    panics_as_leader(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_io_threads_restarts_after_its_log_panicked() {
    panics_as_leader(2).await;
}

async fn panics_as_leader(io_threads: usize) {
    let mut live = Live::prepare(3);
    let in_process = InProcessNode::start(&mut live, io_threads).await;
    // Kill leaders until the in-process node is elected.
    loop {
        let (leader, term) = live.leader_and_term().await;
        if leader == IN_PROCESS {
            break;
        }
        // Use SIGKILL. After SIGTERM, the leader would choose its successor itself, and there would be no open election.
        live.cluster.kill(leader);
        live.leader_after(term).await;
        live.cluster.start_node(leader).unwrap();
        live.node_ready(leader).await;
    }
    panics_under_load(&live, in_process).await;
}

async fn panics_under_load(live: &Live, in_process: InProcessNode) {
    let load = Load::start(live, 6, 3).await;
    let spawner = ChildSpawner::start();
    in_process.panics.store(true, Ordering::Relaxed);
    wait_for_restart(live).await;
    spawner.stop();
    load.wait_for_progress().await;
    load.check().await;
    load.finish().await;
    in_process.stop().await;
}

/// The node in this process, run in the same way as `palisade serve` runs one.
struct InProcessNode {
    replica: Replica,
    /// Setting this makes the next append to the log panic.
    panics: Arc<AtomicBool>,
    /// Shuts the node down.
    stop: oneshot::Sender<()>,
    running: JoinHandle<Result<Node, Failure>>,
}

impl InProcessNode {
    /// Starts the cluster: this node and two processes.
    async fn start(live: &mut Live, io_threads: usize) -> Self {
        live.cluster.start_node(0).unwrap();
        live.cluster.start_node(1).unwrap();
        let panics = Arc::new(AtomicBool::new(false));
        let config = ServerConfig { io_threads, ..config(live) };
        let mut storage = NodeStorage::open(&config.storage).unwrap();
        // The node with the lowest ID campaigns first when a leader is killed. With a random ID, this one might rarely win.
        let (name, cluster) = (config.name.clone(), config.cluster.clone());
        let identity = Identity::new(NodeId(1), name, cluster);
        palisade_raft::save_identity(&storage.engine, identity).await.unwrap();
        storage.engine = Arc::new(Panicking { engine: storage.engine, panics: panics.clone() });
        let node = Node::start_tapped(config, Host::system(), storage, Box::new(IgnoreAll)).await.unwrap();
        let replica = node.replica().clone();
        let (stop, stop_requested) = oneshot::channel::<()>();
        let running = tokio::spawn(async move { Ok(keep_running(node, stop_requested).await?.0) });
        live.init().await;
        Self { replica, panics, stop, running }
    }

    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.running.await.unwrap().unwrap().stop().await;
    }
}

fn config(live: &Live) -> ServerConfig {
    let members = live.cluster.nodes().iter().map(|node| InitialMember {
        name: NodeName::new(&node.name).unwrap(),
        peer_address: node.peer_address.clone(),
    });
    let in_process = &live.cluster.nodes()[IN_PROCESS];
    let name = NodeName::new(&in_process.name).unwrap();
    let mut config = ServerConfig::new(name, ClusterName::new("test").unwrap(), members.collect());
    config.key = Some(KeySource::File(live.cluster.key_file()));
    config.timing = live.cluster.timing();
    config.listen = in_process.client_address.clone();
    config.peer_listen = in_process.peer_address.clone();
    config.storage = Storage::Disk { directory: live.cluster.data_directory(IN_PROCESS), engine: None };
    config
}

/// Waits until the node has restarted and is healthy.
async fn wait_for_restart(live: &Live) {
    let began = Instant::now();
    eventually("the node is back", async || {
        let status = live.status(IN_PROCESS).await?;
        let own = status.nodes.first()?;
        (own.log_restarts == 1 && status.serving).then_some(())
    })
    .await;
    assert_in_time("the restart", began.elapsed(), BACK_WITHIN);
}

/// Starts child processes all the time, to make the restart harder. From its fork until its `exec`, a child shares the open
/// ports and locked files of the in-process node. So the restarting node can find them still in use, and must cope with that.
struct ChildSpawner {
    stop: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<()>,
}

impl ChildSpawner {
    fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_requested = stop.clone();
        let thread = std::thread::spawn(move || {
            while !stop_requested.load(Ordering::Relaxed) {
                std::process::Command::new("true").status().unwrap();
            }
        });
        Self { stop, thread }
    }

    fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
    }
}

/// A node that starts with its own storage also needs an observer. This one does nothing.
struct IgnoreAll;

impl Observer for IgnoreAll {
    fn applied(&mut self, _: EntryMeta, _: &Envelope, _: &Applied, _: &LockTable) {}

    fn installed(&mut self, _: &LockTable) {}
}

/// A storage engine that panics inside of openraft if `panics` is set. The restarted node opens its data without
/// this wrapper, so it panics only once.
struct Panicking {
    engine: Arc<dyn Engine>,
    panics: Arc<AtomicBool>,
}

impl Engine for Panicking {
    fn append(&self, first: u64, records: Vec<Record>, done: Done) {
        assert!(!self.panics.load(Ordering::Relaxed), "the test makes the log panic");
        self.engine.append(first, records, done);
    }

    fn path(&self) -> PathBuf {
        self.engine.path()
    }

    fn identity(&self) -> Option<Identity> {
        self.engine.identity()
    }

    fn load(&self) -> Result<Recovered, OpenError> {
        self.engine.load()
    }

    fn truncate_after(&self, last: Option<u64>) {
        self.engine.truncate_after(last);
    }

    fn purge_to(&self, point: LogPoint) {
        self.engine.purge_to(point);
    }

    fn save_vote(&self, vote: SavedVote, done: Done) {
        self.engine.save_vote(vote, done);
    }

    fn save_committed(&self, committed: Option<LogPoint>) {
        self.engine.save_committed(committed);
    }

    fn save_identity(&self, identity: Identity, done: Done) {
        self.engine.save_identity(identity, done);
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Record>> {
        self.engine.read(range, bytes_max)
    }

    fn blocks(&self) -> bool {
        self.engine.blocks()
    }

    fn free_bytes_min(&self) -> u64 {
        self.engine.free_bytes_min()
    }

    fn flushes(&self) -> &FlushMeter {
        self.engine.flushes()
    }

    fn failed(&self) -> watch::Receiver<Option<String>> {
        self.engine.failed()
    }

    fn close(&self) {
        self.engine.close();
    }
}
