//! Starts a cluster for the benchmarks, and reads its status and resource usage.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use palisade_client::{Client, ClientConfig, Context};
use palisade_core::ids::LockName;
use palisade_proto::v1;
use palisade_proto::v1::node::Role;
use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::init;
use palisade_testkit::measure::{Sample, sample};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_palisade");
pub(crate) const NODES: usize = 3;
/// Longest wait for a condition of the cluster.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval of the status requests.
const POLL: Duration = Duration::from_millis(50);

pub(crate) struct Nodes {
    pub(crate) cluster: ProcessCluster,
    /// The context file of `root`, the built-in admin.
    pub(crate) root: PathBuf,
    /// The configuration of the clients that a workload starts.
    config: ClientConfig,
    /// The client that asks for the status of the cluster, as root.
    client: Client,
}

impl Nodes {
    /// Starts three secure nodes with these arguments, and waits until they serve. Clients act as root.
    pub(crate) async fn start(arguments: &[String]) -> Result<Self> {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let cluster = ProcessCluster::new(Path::new(BINARY), NODES)?.with_arguments(&arguments);
        Self::start_with(cluster).await
    }

    pub(crate) async fn start_insecure() -> Result<Self> {
        let cluster = ProcessCluster::new(Path::new(BINARY), NODES)?.insecure();
        Self::start_with(cluster).await
    }

    async fn start_with(mut cluster: ProcessCluster) -> Result<Self> {
        let context = cluster.root_context();
        cluster.start_all()?;
        init(&cluster, 0).await;
        let root = cluster.directory().join("root.json");
        context.write(&root)?;
        let config = ClientConfig::from_context_file(&root)?;
        let nodes = Self { cluster, root, client: Client::new(config.clone())?, config };
        nodes.ready().await?;
        Ok(nodes)
    }

    /// Lets clients act as the principal `worker`. The nodes must check its rights and limits for each request, which
    /// they don't for root. So the measurement includes these checks.
    pub(crate) async fn with_worker(mut self) -> Result<Self> {
        let add_worker = ["access", "add", "worker", "acquire failover", "acquire load/*"];
        self.config = ClientConfig::from_context_file(self.issue_worker_context(&add_worker).await?)?;
        Ok(self)
    }

    /// Runs a `palisade` command that prints a context, and saves the output as the context file of `worker`. Returns the
    /// path of the file.
    pub(crate) async fn issue_worker_context(&self, arguments: &[&str]) -> Result<PathBuf> {
        let path = self.cluster.directory().join("worker.json");
        serde_json::from_slice::<Context>(&self.run(arguments).await?)?.write(&path)?;
        Ok(path)
    }

    /// Creates root's context file again from the current cluster key. This is needed during a key rotation.
    pub(crate) fn write_root_context(&self) -> Result<()> {
        Ok(self.cluster.root_context().write(&self.root)?)
    }

    /// Runs `palisade` with root's context in the directory of the cluster, and returns its output.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut command = Command::new(BINARY);
        command.arg("--context").arg(&self.root).args(arguments).current_dir(self.cluster.directory());
        let output = command.output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    /// Returns the configuration of a client that connects to this node first.
    pub(crate) fn client_config(&self, node: usize) -> ClientConfig {
        let mut config = self.config.clone();
        config.endpoints.rotate_left(node % NODES);
        config
    }

    /// Waits until one node leads and all others follow.
    pub(crate) async fn ready(&self) -> Result<v1::GetStatusResponse> {
        self.until("a leader and two followers", |status| {
            let count = |role: Role| status.nodes.iter().filter(|node| node.role() == role).count();
            count(Role::Leader) == 1 && count(Role::Follower) == NODES - 1
        })
        .await
    }

    /// Waits until `is_wanted` accepts the status of the cluster. `what` describes the condition in the error.
    pub(crate) async fn until(
        &self,
        what: &str,
        is_wanted: impl Fn(&v1::GetStatusResponse) -> bool,
    ) -> Result<v1::GetStatusResponse> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < deadline {
            // A cluster without a leader returns an error.
            if let Ok(status) = self.client.status(false).await
                && is_wanted(&status)
            {
                return Ok(status);
            }
            sleep(POLL).await;
        }
        let status = self.client.status(false).await;
        let counts = status.map(|status| (status.slots_held, status.waiters, status.sessions, status.term));
        bail!("timed out after {WAIT_TIMEOUT:?} until {what}; held, waiters, sessions and term: {counts:?}")
    }

    /// Returns the token of the current holder, or `None` if the lock isn't held.
    pub(crate) async fn token(client: &Client, lock: &LockName) -> Result<Option<u64>> {
        let lock = client.get_lock(lock).await?;
        Ok(lock.held.then_some(lock.token))
    }

    /// Returns the CPU time, memory and disk writes of each node since its start.
    pub(crate) fn usage(&self) -> Vec<Sample> {
        (0..NODES).filter_map(|node| self.cluster.pid(node)).map(|pid| sample(&[pid])).collect()
    }

    /// Returns the current memory use of the node that uses the most, in bytes. Pages of files, such as the program
    /// itself, don't count.
    pub(crate) fn memory(&self) -> u64 {
        self.usage().iter().map(|node| node.anon_kb << 10).max().unwrap_or(0)
    }
}

pub(crate) fn lock(name: &str) -> Result<LockName> {
    LockName::new(name).with_context(|| format!("invalid lock name {name}"))
}

pub(crate) fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}
