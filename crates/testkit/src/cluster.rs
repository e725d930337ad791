//! Runs clusters of real processes, which a test can kill, pause and restart. Methods identify a node by its index,
//! which starts at 0: node 0 is called `n1`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use palisade_client::Context;
use palisade_host::Host;
use palisade_host::tls::{ClientTls, NODE_NAME};
use palisade_server::{ClusterKey, Timing};
use parking_lot::Mutex;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{Process, serve, serve_with};

/// The number of clusters that this process has created.
static CLUSTERS: AtomicU32 = AtomicU32::new(0);

/// A cluster of nodes. Each is a process with its own data directory.
pub struct ProcessCluster {
    nodes: Vec<ProcessNode>,
    /// The number of initial members, which are the first entries of `nodes`. The other nodes join the running cluster.
    initial_count: usize,
    /// Distinguishes the addresses of this cluster from those of others in this process.
    number: u32,
    binary: PathBuf,
    extra_arguments: Vec<String>,
    /// The timers of Raft. With `None`, the nodes use their defaults, or the flags in `extra_arguments`.
    timing: Option<Timing>,
    /// False if the nodes run with `--insecure`.
    is_secure: bool,
    /// The credentials of root for each content of the key file. Tests ask for them in loops, and deriving them is slow.
    credentials: Mutex<BTreeMap<Vec<u8>, Context>>,
    // This must be the last field. Fields are dropped in order, so the directory is removed after the processes have
    // ended.
    directory: TempDir,
}

pub struct ProcessNode {
    pub name: String,
    /// Address for clients.
    pub client_address: String,
    /// Address for other nodes.
    pub peer_address: String,
    process: Process,
    /// True from SIGSTOP until SIGCONT or the next start.
    is_paused: AtomicBool,
    /// A command that runs the node, for example `strace` with its options.
    wrapper: Vec<String>,
}

impl ProcessCluster {
    /// Prepares `count` nodes without starting them. `binary` is the program under test. The nodes will use
    /// TLS and access tokens, as those of users do.
    pub fn new(binary: &Path, count: usize) -> io::Result<Self> {
        let mut cluster = Self {
            nodes: Vec::new(),
            initial_count: count,
            number: CLUSTERS.fetch_add(1, Ordering::Relaxed),
            binary: binary.to_owned(),
            extra_arguments: Vec::new(),
            timing: None,
            is_secure: true,
            credentials: Mutex::default(),
            directory: tempfile::tempdir()?,
        };
        for _ in 0..count {
            cluster.add_node()?;
        }
        ClusterKey::generate(&Host::system()).create(&cluster.key_file()).map_err(io::Error::other)?;
        Ok(cluster)
    }

    /// Prepares one more node without starting it, and returns its index. It will join through the earlier nodes.
    pub fn add_node(&mut self) -> io::Result<usize> {
        let name = format!("n{}", self.nodes.len() + 1);
        let (client_address, peer_address) = addresses(self.number, self.nodes.len() + 1)?;
        let process = Process::new(self.directory.path().join(format!("{name}.log")));
        self.nodes.push(ProcessNode {
            name,
            client_address,
            peer_address,
            process,
            is_paused: AtomicBool::new(false),
            wrapper: Vec::new(),
        });
        Ok(self.nodes.len() - 1)
    }

    /// Gives a node from `add_node` another name from its next start on. It keeps its addresses and its data directory.
    pub fn rename(&mut self, node: usize, name: &str) {
        self.nodes[node].name = name.to_owned();
    }

    /// Kills a node and deletes its data directory.
    pub fn wipe(&mut self, node: usize) -> io::Result<()> {
        self.kill(node);
        std::fs::remove_dir_all(self.data_directory(node))
    }

    /// Lets the nodes run with `--insecure`, so without TLS and access tokens. Applies from the next start on.
    pub fn insecure(mut self) -> Self {
        self.is_secure = false;
        self
    }

    /// Returns a context with all nodes that may do everything. If the cluster is insecure, it only has the endpoints.
    pub fn root_context(&self) -> Context {
        let credentials = if self.is_secure { self.root_credentials() } else { Context::default() };
        Context { endpoints: self.endpoints(), ..credentials }
    }

    fn root_credentials(&self) -> Context {
        let file = std::fs::read(self.key_file()).expect("the cluster has a key file");
        let derive = || {
            let key = self.key();
            Context {
                authority: Some(key.authority()),
                server_name: Some(NODE_NAME.to_owned()),
                token: Some(key.root_token()),
                ..Context::default()
            }
        };
        self.credentials.lock().entry(file).or_insert_with(derive).clone()
    }

    /// Returns the TLS settings of a client, or `None` if the cluster is insecure.
    pub fn tls(&self) -> Option<ClientTls> {
        let authority = self.root_context().authority?;
        Some(ClientTls::new(&authority, Some(NODE_NAME), None).expect("the key has a valid authority"))
    }

    /// Returns the path of the cluster key, which all nodes share.
    pub fn key_file(&self) -> PathBuf {
        self.directory.path().join("cluster.key")
    }

    pub fn key(&self) -> ClusterKey {
        ClusterKey::read(&self.key_file()).expect("the cluster has a valid key file")
    }

    /// Prepares and starts `count` nodes.
    pub fn start(binary: &Path, count: usize) -> io::Result<Self> {
        let mut cluster = Self::new(binary, count)?;
        cluster.start_all()?;
        Ok(cluster)
    }

    /// Sets the extra arguments of all nodes, replacing those of an earlier call. They apply from the next start on.
    pub fn with_arguments(mut self, arguments: &[&str]) -> Self {
        self.extra_arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        self
    }

    /// Sets the timers of all nodes. They apply from the next start on.
    pub fn with_timing(mut self, timing: Timing) -> Self {
        self.timing = Some(timing);
        self
    }

    /// Returns the timers that [`ProcessCluster::with_timing`] has set, or the production timers.
    pub fn timing(&self) -> Timing {
        self.timing.unwrap_or_default()
    }

    /// Puts `wrapper`, for example `strace` with its options, before the command line of the node. Applies from its
    /// next start on.
    pub fn wrap(&mut self, node: usize, wrapper: Vec<String>) {
        self.nodes[node].wrapper = wrapper;
    }

    /// Starts all nodes that don't run.
    pub fn start_all(&mut self) -> io::Result<()> {
        (0..self.nodes.len()).try_for_each(|node| self.start_node(node))
    }

    /// Starts a node, unless it runs already.
    pub fn start_node(&mut self, node: usize) -> io::Result<()> {
        let addresses: Vec<(String, String)> =
            self.nodes.iter().map(|node| (node.client_address.clone(), node.peer_address.clone())).collect();
        let data = self.data_directory(node);
        let mut command = if node < self.initial_count {
            serve(&self.binary, &addresses[..self.initial_count], node, &data)
        } else {
            let earlier: Vec<_> = addresses[..node].iter().map(|(_, peer)| peer.as_str()).collect();
            let join = format!("--join={}", earlier.join(","));
            serve_with(&self.binary, &self.nodes[node].name, join, &addresses[node], &data)
        };
        command.push(format!("--key={}", self.key_file().display()));
        command.extend((!self.is_secure).then(|| "--insecure".to_owned()));
        command.extend(self.timing.into_iter().flat_map(timing_flags));
        let this = &mut self.nodes[node];
        if this.process.pid().is_none() {
            *this.is_paused.get_mut() = false;
        }
        this.process.start(&[&this.wrapper[..], &command, &self.extra_arguments].concat())
    }

    pub fn nodes(&self) -> &[ProcessNode] {
        &self.nodes
    }

    /// Returns the addresses for clients, in the order of the nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client_address.clone()).collect()
    }

    pub fn data_directory(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("n{}", node + 1))
    }

    /// Returns the directory that contains all data and logs.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns everything that a node has printed since its first start.
    pub fn log(&self, node: usize) -> String {
        self.nodes[node].process.log()
    }

    pub fn pid(&self, node: usize) -> Option<u32> {
        self.nodes[node].process.pid()
    }

    /// Sends SIGKILL and waits for the end of the process.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node].process.kill();
    }

    /// Sends SIGKILL to all nodes, and then waits for their ends.
    pub fn kill_all(&mut self) {
        for node in &self.nodes {
            node.process.signal(Signal::KILL);
        }
        for node in &mut self.nodes {
            node.process.kill();
        }
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        let node = &self.nodes[node];
        if signal == Signal::STOP || signal == Signal::CONT {
            node.is_paused.store(signal == Signal::STOP, Ordering::Relaxed);
        }
        node.process.signal(signal);
    }

    /// Returns whether the test has paused this node, so that it can't respond.
    pub fn is_paused(&self, node: usize) -> bool {
        self.nodes[node].is_paused.load(Ordering::Relaxed)
    }

    /// Pauses the process, like a suspended machine.
    pub fn pause(&self, node: usize) {
        self.signal(node, Signal::STOP);
    }

    /// Continues a paused process.
    pub fn wake(&self, node: usize) {
        self.signal(node, Signal::CONT);
    }

    /// Sends SIGTERM and waits up to `wait`. Returns the exit code, or `None` if the node still runs or a signal ended
    /// it.
    pub fn terminate(&mut self, node: usize, wait: Duration) -> Option<i32> {
        self.nodes[node].process.terminate(wait)
    }

    /// Returns `None` while the process runs. The first call after it has ended on its own returns `Some(exit code)`,
    /// or `Some(None)` if a signal ended it. Later calls return `None`.
    pub fn ended(&mut self, node: usize) -> Option<Option<i32>> {
        self.nodes[node].process.ended()
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        self.kill_all();
        if std::thread::panicking() {
            for node in 0..self.nodes.len() {
                let log = self.log(node);
                let tail: Vec<_> = log.lines().rev().take(40).collect();
                let tail: Vec<_> = tail.into_iter().rev().collect();
                eprintln!("--- last lines of {}:\n{}", self.nodes[node].name, tail.join("\n"));
            }
        }
    }
}

fn timing_flags(timing: Timing) -> [String; 3] {
    [
        format!("--heartbeat={}ms", timing.heartbeat.as_millis()),
        format!("--election-min={}ms", timing.election_min.as_millis()),
        format!("--election-max={}ms", timing.election_max.as_millis()),
    ]
}

/// Returns the client and the peer address of a node. Other clusters use other addresses, even in other processes.
#[cfg(target_os = "linux")]
fn addresses(cluster: u32, number: usize) -> io::Result<(String, String)> {
    // All addresses in 127.0.0.0/8 are local, so each node gets its own IP address. The second and third byte come from
    // the ID of the test process, and the last byte from the cluster and the node. Two test processes use the same
    // addresses only if their IDs differ by a multiple of 64,000.
    let pid = std::process::id();
    let host =
        format!("127.{}.{}.{}", 1 + (pid >> 8) % 250, pid % 256, (cluster * 8 + number as u32) % 250 + 1);
    // The last byte has room for 31 clusters of 8 nodes. Then the addresses repeat, so the next 31 clusters use other
    // ports. All ports are below those that the system assigns automatically.
    let base = 7_170 + (cluster / 31 % 1_000) * 10;
    Ok((format!("{host}:{base}"), format!("{host}:{}", base + 1)))
}

/// Other systems have only 127.0.0.1, so each node gets its own block of ten ports. The system must not choose them, because it
/// could assign a port again while its node is stopped.
#[cfg(not(target_os = "linux"))]
fn addresses(_: u32, _: usize) -> io::Result<(String, String)> {
    const BLOCKS: u32 = 1_100;
    static NODES: AtomicU32 = AtomicU32::new(0);
    // Other test processes probably start at other blocks.
    let first = std::process::id() % BLOCKS * 101;
    let next_block = |_| {
        let port = 8_000 + (first + NODES.fetch_add(1, Ordering::Relaxed)) % BLOCKS * 10;
        (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 1))
    };
    let is_free = |address: &str| std::net::TcpListener::bind(address).is_ok();
    let found = (0..BLOCKS).map(next_block).find(|(client, peer)| is_free(client) && is_free(peer));
    found.ok_or_else(|| io::ErrorKind::AddrInUse.into())
}
