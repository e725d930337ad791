//! Builds, runs and stops a node.
//!
//! `Node::start_with_storage` creates the parts in order: the listeners, the Raft replica, the state that all tasks share, and
//! the coordinator. It then starts the servers for peers, clients and metrics. `Node::run_tasks` starts the background tasks. A
//! task that finds a fatal problem reports a `Failure`, which `Node::failed` returns.

pub(crate) mod error;
mod listen;
pub(crate) mod restart;
mod servers;
mod stop;
pub(crate) mod storage;
mod trace;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_host::{BoxFuture, Host};
use palisade_proto::v1::InitRequest;
use palisade_proto::v1::init_response::State as InitState;
use palisade_raft::{Observer, Replica, ReplicaConfig};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::error::NodeError;
use self::listen::{bound_address, listen};
use self::storage::NodeStorage;
use crate::api::port;
use crate::config::{ServerConfig, Storage};
use crate::coordinator::Coordinator;
use crate::members;
use crate::monitoring::metrics::Metrics;
use crate::node_state::NodeState;
use crate::node_state::keyring::Keyring;
use crate::status;
use crate::stream::io_threads::IoThreads;
use crate::stream::{Intake, Router};
use crate::tasks::observer::ApplyObserver;
use crate::tasks::state_check::StateCheck;
use crate::tasks::{
    Failure, credential_overlaps, dns, fitness, leadership, lease_proposer, link_checks, loopback, reports,
    storage_checks, upgrade,
};
use crate::watches::Watches;

/// How long a restart in the same process waits for its data directory and ports to become free. They can stay in use for a
/// moment if this process has just forked a child, which keeps all file descriptors until it calls `exec`.
const RELEASE_WAIT: Duration = Duration::from_secs(3);
const RELEASE_RETRY: Duration = Duration::from_millis(20);
const INIT_RETRY: Duration = Duration::from_millis(20);

/// A running node. Dropping it ends its tasks; [`Node::stop`] first transfers the leadership.
pub struct Node {
    client_address: SocketAddr,
    peer_address: SocketAddr,
    state: Arc<NodeState>,
    coordinator: Arc<Coordinator>,
    router: Arc<Router>,
    watches: Arc<Watches>,
    state_check: Arc<StateCheck>,
    tasks: JoinSet<()>,
    io_threads: Option<IoThreads>,
    listeners: CancellationToken,
    failure: watch::Receiver<Option<Failure>>,
}

impl Node {
    /// Starts a node with the storage that its configuration names.
    pub fn start(config: ServerConfig, host: Host) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::open_and_start(config, host, 0))
    }

    /// Restarts the node after a panic in the Raft log. The effect is that of `kill -9` and a new start from the disk, but the
    /// process and the addresses stay the same. All streams end, and clients repeat their requests here or at another node.
    pub async fn start_again(self) -> Result<Self, NodeError> {
        let Self {
            client_address,
            peer_address,
            state,
            coordinator,
            router,
            watches,
            mut tasks,
            io_threads,
            listeners,
            ..
        } = self;
        router.end_all(&tonic::Status::unavailable("this node restarts; connect to another one"));
        watches.stop();
        listeners.cancel();
        state.replica.shutdown().await;
        tasks.shutdown().await;
        let mut config = (*state.config).clone();
        config.listen = client_address.to_string();
        config.peer_listen = peer_address.to_string();
        let (host, log_restarts) = (state.host.clone(), state.metrics.log_restarts.get() + 1);
        // Close the data directory, so that the restarted node can open it.
        drop((io_threads, state, coordinator, router, watches));
        let deadline = Instant::now() + RELEASE_WAIT;
        loop {
            match Self::open_and_start(config.clone(), host.clone(), log_restarts).await {
                Err(error) if error.is_in_use() && Instant::now() < deadline => sleep(RELEASE_RETRY).await,
                started_or_failed => return started_or_failed,
            }
        }
    }

    async fn open_and_start(config: ServerConfig, host: Host, log_restarts: u64) -> Result<Self, NodeError> {
        // Check the settings and the key first, so that a mistake in them doesn't leave a new data directory behind.
        let keyring = open_keyring(config)?;
        let storage = NodeStorage::open(&keyring.config.storage)?;
        let extras = Extras { tap: trace::open(&host.clock)?, log_restarts };
        Self::start_with_storage(keyring, host, storage, extras).await
    }

    /// Starts a node that also passes every applied entry to `tap`. Simulations check the history with it.
    pub async fn start_tapped(
        config: ServerConfig,
        host: Host,
        storage: NodeStorage,
        tap: Box<dyn Observer>,
    ) -> Result<Self, NodeError> {
        Self::start_with_storage(
            open_keyring(config)?,
            host,
            storage,
            Extras { tap: Some(tap), log_restarts: 0 },
        )
        .await
    }

    async fn start_with_storage(
        keyring: Arc<Keyring>,
        host: Host,
        storage: NodeStorage,
        Extras { tap, log_restarts }: Extras,
    ) -> Result<Self, NodeError> {
        let config = keyring.config.clone();
        let node = storage::identity(&config, &host, &storage).await?;
        keyring.check_cluster(storage.engine.identity().and_then(|identity| identity.cluster_id))?;
        let io_threads = IoThreads::start(config.io_threads, &host.clock)
            .map_err(|source| NodeError::Listen { address: config.listen.clone(), source })?;
        let client_listener = listen(&host, &config.listen).await?;
        let peer_listener = listen(&host, &config.peer_listen).await?;
        let client_address = bound_address(&config.listen, client_listener.local_addr())?;
        let peer_address = bound_address(&config.peer_listen, peer_listener.local_addr())?;
        let advertised = config.advertise.clone().unwrap_or_else(|| client_address.to_string());

        let replica_config = ReplicaConfig {
            node,
            cluster: config.cluster.clone(),
            heartbeat: config.timing.heartbeat,
            election_min: config.timing.election_min,
            election_max: config.timing.election_max,
            snapshot_every: config.snapshot_every,
            keep_log: config.keep_log,
            size_limit: config.size_limit,
            keys: Some(keyring.clone()),
        };
        let watches = Watches::new(config.watch);
        let state_check = StateCheck::new(config.compare_every, storage.snapshots.clone());
        let observer = ApplyObserver::new(watches.clone(), state_check.clone(), tap);
        let (coordinator_slot, audit) = (observer.coordinator_slot(), observer.audit());
        let replica = Replica::start(
            replica_config,
            host.clone(),
            storage.engine,
            storage.snapshots,
            Box::new(observer),
        )
        .await?;
        members::prepare(&config, &replica, advertised);
        let state = NodeState::new(host.clone(), node, replica, Metrics::default(), audit, keyring);
        let coordinator = Coordinator::new(state.clone());
        state.metrics.log_restarts.inc_by(log_restarts);
        // The observer needs the coordinator, but had to be created before it: the coordinator needs the replica, and the replica
        // needs the observer. So the observer gets the coordinator only now.
        let _ = coordinator_slot.set(coordinator.clone());

        let uses_intake = io_threads.is_some() || config.uses_intake;
        let (intake, take_frames) = uses_intake.then(Intake::new).unzip();
        let (failed, failure) = watch::channel(None);
        let mut node = Self {
            client_address,
            peer_address,
            state,
            coordinator,
            router: Arc::new(Router::new(intake, io_threads.as_ref().map(|io| io.wakeups.clone()))),
            watches,
            io_threads,
            state_check,
            tasks: take_frames.into_iter().collect(),
            listeners: CancellationToken::new(),
            failure,
        };
        node.serve_peers(peer_listener, failed.clone());
        node.serve_clients(node.state.drain.guard(client_listener))?;
        if let Some(address) = &config.metrics_listen {
            let listener = listen(&host, address).await?;
            node.serve_metrics(bound_address(address, listener.local_addr())?, listener, failed.clone());
        }
        node.run_tasks(failed);
        Ok(node)
    }

    fn run_tasks(&mut self, failed: FailureSender) {
        let (state, coordinator) = (&self.state, &self.coordinator);
        self.tasks.spawn(leadership::run_checks(coordinator.clone()));
        self.tasks.spawn(state.keyring.clone().follow_files(state.host.clock.clone()));
        self.tasks.spawn(lease_proposer::run(coordinator.clone()));
        self.tasks.spawn(fitness::run(coordinator.clone()));
        self.tasks.spawn(dns::run(state.clone()));
        self.tasks.spawn(link_checks::run(state.clone()));
        self.tasks.spawn(link_checks::keep_connected(state.clone()));
        self.tasks.spawn(storage_checks::run(state.clone()));
        self.tasks.spawn(reports::run(state.clone(), coordinator.leader.rejections.clone()));
        self.tasks.spawn(upgrade::run(state.clone(), self.router.clone()));
        if !state.config.insecure {
            self.tasks.spawn(credential_overlaps::run(state.clone()));
        }
        if self.peer_address.ip().is_loopback() {
            self.tasks.spawn(loopback::check_peer_port(state.clone(), self.peer_address));
        }
        if !state.config.is_in_one_process {
            self.tasks.spawn(loopback::check_client_port(state.clone(), self.client_address));
        }
        let audit = state.audit.clone();
        self.tasks.spawn(async move { audit.run().await });
        self.tasks.spawn(self.watches.clone().run());
        self.tasks.spawn(leadership::run(coordinator.clone(), self.router.clone()));
        let (join_state, join_failed) = (state.clone(), failed.clone());
        self.tasks.spawn(async move {
            let Err(why) = members::stay_member(&join_state).await;
            join_failed.send_replace(Some(Failure::Join(why)));
        });
        self.tasks.spawn(members::manage_voters(state.clone()));
        let (check, check_state, check_failed) = (self.state_check.clone(), state.clone(), failed.clone());
        self.tasks.spawn(async move {
            let failure = check.run(&check_state.replica, check_state.node).await;
            storage::mark_as_different(&check_state.config.storage, &failure);
            check_failed.send_replace(Some(failure));
        });
        let mut replica_failure = state.replica.failed();
        self.tasks.spawn(async move {
            while replica_failure.changed().await.is_ok() {
                if let Some(why) = replica_failure.borrow().clone() {
                    failed.send_replace(Some(Failure::Replica(why)));
                }
            }
        });
    }

    /// Creates the cluster as `palisade init` does, and waits until this node is ready. Returns at once if a cluster exists.
    pub fn init(&self) -> BoxFuture<'static, Result<(), String>> {
        let (state, router) = (self.state.clone(), self.router.clone());
        let request =
            InitRequest { request_id: state.host.entropy.number().max(1), ..InitRequest::default() };
        Box::pin(async move {
            loop {
                let response = members::init(&state, &request, status::readiness(&state, &router));
                let response = response.map_err(|error| error.message)?;
                match response.state() {
                    InitState::Ready | InitState::Exists => return Ok(()),
                    InitState::Waiting => sleep(INIT_RETRY).await,
                    InitState::Refused | InitState::Restoring | InitState::Unspecified => {
                        return Err(response.detail);
                    }
                }
            }
        })
    }

    /// Returns the address for clients.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Returns the address for other nodes.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    pub fn id(&self) -> NodeId {
        self.state.node
    }

    /// Returns the node's Raft replica, for tests.
    pub fn replica(&self) -> &Replica {
        &self.state.replica
    }

    /// Returns whether the node keeps its data on disk, so that it can restart with it.
    pub(crate) fn is_on_disk(&self) -> bool {
        matches!(self.state.config.storage, Storage::Disk { .. })
    }

    /// Returns whether the node reaches a leader and has caught up with it.
    pub fn is_ready(&self) -> bool {
        status::readiness(&self.state, &self.router).is_ok()
    }

    /// Returns whether this node is the leader and has begun to serve.
    pub fn serves(&self) -> bool {
        self.state.serving().is_some()
    }

    /// Waits until the node fails, and returns the reason.
    pub async fn failed(&mut self) -> Failure {
        loop {
            if let Some(failure) = self.failure.borrow_and_update().clone() {
                return failure;
            }
            if self.failure.changed().await.is_err() {
                return Failure::Listener("all tasks of the node have ended".to_owned());
            }
        }
    }
}

/// Values that only tests and restarts pass to a new node.
struct Extras {
    /// Receives every applied entry.
    tap: Option<Box<dyn Observer>>,
    /// The number of times that this process has restarted the node after a panic of the log.
    log_restarts: u64,
}

type FailureSender = watch::Sender<Option<Failure>>;

/// Validates the configuration, adjusts the connection limit to the number of files that the process may open, and loads the key
/// and the certificates.
fn open_keyring(mut config: ServerConfig) -> Result<Arc<Keyring>, NodeError> {
    config.check()?;
    port::fit_connections(&mut config, palisade_host::open_files_max());
    Ok(Arc::new(Keyring::open(Arc::new(config))?))
}
