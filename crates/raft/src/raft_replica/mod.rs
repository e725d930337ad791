//! [`Replica`], the part of the replicated log that runs on one node. It wraps the Raft library openraft.
//!
//! The server writes with `submit` or `propose`. It reads the lock table with `read` or `view`, and calls
//! `confirm_leadership` first if the data must be current. `state_machine.rs` applies the committed commands to the
//! table, in a task of openraft that is called the *apply loop*.
//!
//! - `start` reads the storage and starts openraft.
//! - `admission` limits the memory of pending commands.
//! - `epochs` moves the table's numbering forward to the time of a majority.
//! - `leader_change` replaces a leader quickly, and `leader_contact` remembers what a follower has confirmed.
//! - `quorum` says how recently a majority has confirmed the leader.
//! - `members` reads and changes the members.
//! - `watch` publishes the current leader, and the failure of the replica.

pub(crate) mod admission;
mod epochs;
mod leader_change;
mod leader_contact;
pub(crate) mod members;
mod quorum;
mod silence;
mod start;
mod storage;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::errors::{InitializeError, RaftError};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use palisade_core::command::{Command, Envelope};
use palisade_core::ids::{NodeId, RaftIndex, Term, WallTime};
use palisade_core::table::LockTable;
use palisade_host::{BoxFuture, Host, SharedClock, SharedNet};
use palisade_proto::raft::v1::InitWish;
use parking_lot::Mutex;
use tokio::sync::watch as tokio_watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::admission::Admission;
use self::epochs::Epochs;
use self::leader_contact::LeaderContact;
use crate::codec::log::{COMMAND_BYTES_MAX, encode_command};
use crate::compaction::Compaction;
use crate::elections::Elections;
use crate::engine::Engine;
use crate::error::{BootstrapError, ProposeError, ReplicaFailure, StartError, Stopped};
use crate::network::credentials::Credentials;
use crate::network::directory::Directory;
use crate::replica::{
    Committed, Introduction, Leadership, LoadLevel, Observer, Outcome, PeerNode, Proposal, RaftStatus,
    ReplicaConfig, Role, Sink,
};
use crate::snapshot_store::SnapshotStore;
use crate::state_machine::{Raft, Shared};
use crate::timeouts::Timeouts;
use crate::types::{EncodedCommand, SinkResponder};

/// Timeout of [`Replica::propose`] and of `change_members`.
const PROPOSE_WAIT: Duration = Duration::from_secs(10);
/// Timeout for stopping openraft.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(5);

/// One node's part of the replicated log. Clones are handles to the same replica.
///
/// The asynchronous functions return boxed futures. Otherwise each crate that awaits them would compile all of openraft
/// again.
#[derive(Clone)]
pub struct Replica {
    inner: Arc<Inner>,
}

struct Inner {
    raft: Raft,
    shared: Arc<Shared>,
    engine: Arc<dyn Engine>,
    credentials: Arc<Credentials>,
    directory: Arc<Directory>,
    node: NodeId,
    clock: SharedClock,
    net: SharedNet,
    timeouts: Timeouts,
    elections: Arc<Elections>,
    epochs: Epochs,
    admission: Admission,
    compaction: Arc<Compaction>,
    leadership: tokio_watch::Receiver<Leadership>,
    failed: tokio_watch::Receiver<Option<ReplicaFailure>>,
    introduction: Mutex<Introduction>,
    leader_contact: Arc<LeaderContact>,
    /// Counts the `Identify` calls whose caller has this node's ID.
    calls_from_own_id: AtomicU64,
    /// The last result of `is_pristine`. Once it is false, it stays false.
    pristine: AtomicBool,
    /// False between `pause_voting` and `resume_voting`.
    may_vote: AtomicBool,
    /// True while this leader has no majority, and sends no heartbeats (`silence.rs`).
    is_silent: Arc<AtomicBool>,
    /// The tasks of the modules `watch`, `silence`, `snapshot_repair` and `compaction`.
    tasks: Vec<JoinHandle<()>>,
}

impl Replica {
    /// Starts a replica with its stored log and snapshot. Before this returns, all entries that the node knew to be
    /// committed are applied.
    pub fn start(
        config: ReplicaConfig,
        host: Host,
        engine: Arc<dyn Engine>,
        snapshots: Arc<dyn SnapshotStore>,
        observer: Box<dyn Observer>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(start::start(config, host, engine, snapshots, observer))
    }

    /// Returns which commands the log accepts now.
    pub fn load_level(&self) -> LoadLevel {
        self.inner.admission.load_level().max(self.inner.compaction.load_level())
    }

    /// Returns the memory that pending commands need, in bytes.
    pub fn pending_bytes(&self) -> usize {
        self.inner.admission.pending_bytes()
    }

    /// Proposes commands in order. Waits until the log accepts them, but not until they are committed.
    ///
    /// Each proposal has a sink, a callback that gets its outcome. The apply loop calls it right after it has called
    /// the `Observer` for the command. A command above [`COMMAND_BYTES_MAX`] gets `Outcome::NotAppended`, but the
    /// server rejects such requests earlier.
    pub fn submit(&self, proposals: Vec<Proposal>) -> BoxFuture<'_, Result<(), Stopped>> {
        Box::pin(async move {
            self.wait_for_lease().await;
            self.wait_if_clock_jumped().await;
            let wall = WallTime(self.inner.clock.wall_micros());
            for Proposal { command, caller, sink } in proposals {
                let bytes = encode_command(&Envelope { wall, node: self.inner.node, command, caller });
                if bytes.len() > COMMAND_BYTES_MAX {
                    tracing::error!(
                        bytes = bytes.len(),
                        max = COMMAND_BYTES_MAX,
                        "rejected a command that is too large for the log"
                    );
                    sink.complete(Outcome::NotAppended { leader: None });
                    continue;
                }
                let admitted = self.inner.admission.admit(bytes.len(), sink).await.ok_or(Stopped)?;
                let responder = Some(SinkResponder::new(admitted));
                let written = self.inner.raft.client_write_ff(EncodedCommand { bytes }, responder).await;
                written.map_err(|_| Stopped)?;
            }
            Ok(())
        })
    }

    /// Proposes one command and waits up to `PROPOSE_WAIT` until it is applied.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            // The server uses this function only for commands of the cluster itself, not for requests of clients. So
            // they are still accepted at the load level `NoNewWork`.
            if self.load_level() == LoadLevel::LeasesOnly {
                return Err(ProposeError::Overloaded);
            }
            let wall = WallTime(self.inner.clock.wall_micros());
            let bytes = encode_command(&Envelope { wall, node: self.inner.node, command, caller: None });
            if bytes.len() > COMMAND_BYTES_MAX {
                return Err(ProposeError::TooLarge { bytes: bytes.len(), max: COMMAND_BYTES_MAX });
            }
            let (sink, outcome) = Sink::oneshot();
            let committed = async {
                self.wait_for_lease().await;
                let admitted = self.inner.admission.admit(bytes.len(), sink).await.ok_or(Stopped)?;
                let responder = Some(SinkResponder::new(admitted));
                let written = self.inner.raft.client_write_ff(EncodedCommand { bytes }, responder).await;
                written.map_err(|_| ProposeError::OutcomeUnknown)?;
                match outcome.await {
                    Ok(Outcome::Committed(committed)) => Ok(committed),
                    Ok(Outcome::NotAppended { leader }) => Err(ProposeError::NotLeader { leader }),
                    Ok(Outcome::Unknown) | Err(_) => Err(ProposeError::OutcomeUnknown),
                }
            };
            tokio::time::timeout(self.stretch(PROPOSE_WAIT), committed)
                .await
                .unwrap_or(Err(ProposeError::OutcomeUnknown))
        })
    }

    /// Returns a channel with the current leader.
    pub fn leadership(&self) -> tokio_watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Reads the lock table. No command is applied meanwhile, so `f` must be fast.
    pub fn read<R>(&self, f: impl FnOnce(&LockTable) -> R) -> R {
        f(&self.inner.shared.table.lock())
    }

    /// Returns a copy of the lock table. This is cheap, because the table is copy-on-write.
    pub fn view(&self) -> LockTable {
        self.inner.shared.table.lock().clone()
    }

    pub fn status(&self) -> RaftStatus {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<crate::types::LogId>| RaftIndex(id.map_or(0, |id| id.index));
        RaftStatus {
            term: Term(metrics.vote.leader_id().term),
            role: match metrics.state {
                ServerState::Leader => Role::Leader,
                ServerState::Candidate => Role::Candidate,
                ServerState::Follower => Role::Follower,
                ServerState::Learner | ServerState::Shutdown => Role::Learner,
            },
            leader: metrics.current_leader.map(NodeId),
            last_log: RaftIndex(metrics.last_log_index.unwrap_or(0)),
            committed: index(&metrics.local_committed),
            applied: RaftIndex(*self.inner.shared.applied.borrow()),
            snapshot: index(&metrics.snapshot),
            leader_committed: index(&metrics.cluster_committed),
        }
    }

    /// Creates a cluster of `members`, which must include this node. Call it on one node only, and only if all nodes
    /// are new.
    pub fn bootstrap(
        &self,
        members: BTreeMap<NodeId, PeerNode>,
    ) -> BoxFuture<'_, Result<(), BootstrapError>> {
        Box::pin(async move {
            let members: BTreeMap<u64, PeerNode> =
                members.into_iter().map(|(id, node)| (id.0, node)).collect();
            match self.inner.raft.initialize(members).await {
                Ok(()) => {
                    self.inner.pristine.store(false, Ordering::Relaxed);
                    Ok(())
                }
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Err(BootstrapError::NotPristine),
                Err(RaftError::APIError(
                    InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_),
                )) => Err(BootstrapError::NotAMember),
                Err(RaftError::Fatal(_)) => Err(Stopped.into()),
            }
        })
    }

    /// Returns whether this node is new: it has no vote, no log and no snapshot.
    pub fn is_pristine(&self) -> bool {
        if !self.inner.pristine.load(Ordering::Relaxed) {
            return false;
        }
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let pristine = metrics.last_log_index.is_none()
            && metrics.snapshot.is_none()
            && metrics.vote.leader_id().term == 0;
        self.inner.pristine.store(pristine, Ordering::Relaxed);
        pristine
    }

    /// Sets the addresses and settings that this node reports when another node calls [`identify`](Self::identify).
    /// They come from the server's configuration.
    pub fn set_introduction(&self, introduction: Introduction) {
        *self.inner.introduction.lock() = introduction;
    }

    /// Tells the nodes that call [`identify`](Self::identify) during the next `time` that an admin wants the cluster created.
    pub fn announce_init(&self, wish: InitWish, time: Duration) {
        self.inner.introduction.lock().init = Some((wish, Instant::now() + time));
    }

    pub(crate) fn wall_micros(&self) -> u64 {
        self.inner.clock.wall_micros()
    }

    pub(crate) fn introduction(&self) -> Introduction {
        self.inner.introduction.lock().clone()
    }

    /// Returns the credentials that calls between nodes must carry. Other services on the peer listener use them, too.
    pub fn credentials(&self) -> &Arc<Credentials> {
        &self.inner.credentials
    }

    /// Returns the network for calls to other nodes. With TLS, its connections succeed only if the other side has the
    /// certificate of the node `name`, or of any node of the cluster if `name` is `None`.
    pub fn net_to(&self, name: Option<&str>) -> SharedNet {
        self.inner.credentials.net_to(&self.inner.net, name)
    }

    /// Returns the network without TLS.
    pub(crate) fn net(&self) -> &SharedNet {
        &self.inner.net
    }

    /// Returns a deadline that was chosen for the default election timeouts, lengthened by as much as the configured ones are
    /// longer. Use it for each wait for another node or for the disk.
    pub fn stretch(&self, deadline: Duration) -> Duration {
        self.inner.timeouts.stretch(deadline)
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        self.inner.timeouts
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.inner.directory
    }

    pub(crate) fn elections(&self) -> &Elections {
        &self.inner.elections
    }

    pub(crate) fn leader_contact(&self) -> &Arc<LeaderContact> {
        &self.inner.leader_contact
    }

    pub(crate) fn calls_from_own_id(&self) -> &AtomicU64 {
        &self.inner.calls_from_own_id
    }

    pub(crate) fn compaction(&self) -> &Compaction {
        &self.inner.compaction
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// Returns a channel that gets a value when the storage or openraft fails. The replica doesn't work from then on.
    pub fn failed(&self) -> tokio_watch::Receiver<Option<ReplicaFailure>> {
        self.inner.failed.clone()
    }

    /// Stops the replica, and closes the storage.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.admission.close();
            self.inner.shared.snapshots.stop();
            if tokio::time::timeout(SHUTDOWN_WAIT, self.inner.raft.shutdown()).await.is_err() {
                tracing::warn!("could not stop openraft in time");
            }
            let engine = self.inner.engine.clone();
            if engine.blocks() {
                // If this panics, the engine reports it through `failed`.
                let _ = tokio::task::spawn_blocking(move || engine.close()).await;
            } else {
                engine.close();
            }
        })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.snapshots.stop();
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}
