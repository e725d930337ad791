//! The types that the server and a [`Replica`](crate::Replica) exchange. `Replica` itself is in `raft_replica/`.
//!
//! The server starts a replica with a `ReplicaConfig` and an `Observer`, and submits `Proposal`s. The *apply loop* is
//! the task that applies committed commands to the lock table. For each command it calls the observer, and then passes
//! the `Outcome` to the proposal's `Sink`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::access::Caller;
use palisade_core::command::{Command, Envelope};
use palisade_core::ids::{ClusterName, LogIndex, NodeId, RaftIndex, SessionId, Term, WallTime};
use palisade_core::reply::{Applied, EntryMeta, Reply};
use palisade_core::table::LockTable;
use palisade_host::SharedNet;
use palisade_proto::raft::v1::InitWish;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::test_setting::test_setting;

/// The settings of a replica.
#[derive(Clone)]
pub struct ReplicaConfig {
    pub node: NodeId,
    pub cluster: ClusterName,
    /// Interval between the heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest random delay before an election.
    pub election_min: Duration,
    /// Longest random delay before an election. It is also the length of the leader's lease: the time after a heartbeat
    /// in which a follower still trusts its leader. The random delay follows the lease, so a follower starts an
    /// election at most twice this time after the last heartbeat.
    pub election_max: Duration,
    /// Number of entries between two snapshots.
    pub snapshot_every: u64,
    /// Number of entries that stay in the log although a snapshot covers them. A follower that is only a few entries
    /// behind gets these instead of a snapshot.
    pub keep_log: u64,
    pub size_limit: SizeLimit,
    /// `None` means that nodes don't authenticate each other.
    pub keys: Option<Arc<dyn PeerKeys>>,
}

/// Says how the size of the log overrides the numbers of entries in [`ReplicaConfig`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLimit {
    /// The size of the entries between two snapshots of an empty table.
    pub base_bytes: u64,
    /// Whether large entries cause a snapshot before there are `snapshot_every` of them.
    pub takes_snapshots: bool,
    /// Whether fewer than `keep_log` entries are kept if they are large.
    pub keeps_fewer: bool,
}

impl Default for SizeLimit {
    fn default() -> Self {
        let base_bytes = test_setting("PALISADE_TEST_LOG_BYTES").unwrap_or(128 << 20);
        Self { base_bytes, takes_snapshots: true, keeps_fewer: true }
    }
}

/// Authenticates nodes to each other.
pub trait PeerKeys: Send + Sync {
    /// Adds TLS to `net`. Its connections only reach the node with this name, or any node if there is no name.
    fn secure(&self, net: SharedNet, name: Option<&str>) -> SharedNet;
    /// Returns a text that proves that this node has the cluster key. It is only valid for this node's name.
    fn proof(&self) -> Option<String>;
    /// Returns whether `proof` shows that the node `name` has the cluster key.
    fn is_proof_of(&self, name: &str, proof: &str) -> bool;
    /// Returns the IDs of the keys in this node's file `cluster.key`. During a key rotation, the file has more than
    /// one.
    fn key_ids(&self) -> Vec<String>;
}

/// The settings of a node that other nodes get from [`identify`](crate::Replica::identify).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Introduction {
    /// The initial members from the configuration of the node: `name=address`, sorted.
    pub members: Vec<String>,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// Address for other nodes, `host:port`.
    pub peer_address: String,
    /// The tokens of a new cluster start above this number.
    pub tokens_above: u64,
    /// An admin's request to create the cluster, and when it lapses.
    pub init: Option<(InitWish, Instant)>,
}

impl ReplicaConfig {
    /// Returns the default settings for a node.
    pub fn new(node: NodeId, cluster: ClusterName) -> Self {
        Self { node, cluster, ..Self::default() }
    }
}

impl Default for ReplicaConfig {
    #[allow(clippy::expect_used)]
    fn default() -> Self {
        Self {
            node: NodeId(0),
            cluster: ClusterName::new("palisade").expect("the constant is a valid name"),
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            snapshot_every: 500_000,
            keep_log: 200_000,
            size_limit: SizeLimit::default(),
            keys: None,
        }
    }
}

/// A member of the cluster, as recorded in the log.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct PeerNode {
    pub name: String,
    /// Address for other nodes, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// The node's wall clock when the cluster was bootstrapped, or its `--tokens-above` if that is higher. The highest
    /// value of all members determines the token base. 0 if the node isn't an initial member.
    pub bootstrap_clock: WallTime,
    /// Whether the removal of this member has begun. Removing a voter takes two changes: it first becomes a learner,
    /// and is then dropped. If the leader changes in between, this flag tells the new leader to finish the removal.
    pub is_leaving: bool,
}

/// Receives every applied command.
///
/// The apply loop calls it, so it must not block or call the replica.
pub trait Observer: Send + 'static {
    /// Called for each command in log order, before the proposer gets the result.
    fn applied(&mut self, at: EntryMeta, envelope: &Envelope, applied: &Applied, table: &LockTable);
    /// Called after a snapshot has replaced the table, on start or because the leader sent one. Discard everything that
    /// was derived from the earlier table.
    fn installed(&mut self, table: &LockTable);
}

/// A command to be committed.
pub struct Proposal {
    pub command: Command,
    /// The client that sent the command. `None` for the commands of the cluster itself.
    pub caller: Option<Caller>,
    pub sink: Sink,
}

/// A callback for the outcome of one proposal. It runs exactly once: if the sink is dropped, it gets
/// [`Outcome::Unknown`].
pub struct Sink(Option<Box<dyn FnOnce(Outcome) + Send>>);

impl Sink {
    /// Creates a sink that calls `f` with the outcome. `f` may run in the apply loop, so it must not block.
    pub fn new(f: impl FnOnce(Outcome) + Send + 'static) -> Self {
        Self(Some(Box::new(f)))
    }

    /// Creates a sink that sends the outcome to a channel.
    pub fn oneshot() -> (Self, oneshot::Receiver<Outcome>) {
        let (sender, receiver) = oneshot::channel();
        let sink = Self::new(move |outcome| {
            // This fails if the caller no longer waits.
            let _ = sender.send(outcome);
        });
        (sink, receiver)
    }

    pub(crate) fn complete(mut self, outcome: Outcome) {
        if let Some(f) = self.0.take() {
            f(outcome);
        }
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Some(f) = self.0.take() {
            f(Outcome::Unknown);
        }
    }
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink(..)")
    }
}

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command is on the disks of a majority, and was applied.
    Committed(Committed),
    /// The command isn't in the log. It is safe to send it to the leader.
    NotAppended {
        /// The leader, if this node knows it. Also `None` if this node leads, but hasn't heard from a majority
        /// recently. A new leader accepts commands only after a majority has responded.
        leader: Option<NodeId>,
    },
    /// The command may have been committed, or may still be.
    Unknown,
}

/// The result of a committed command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    pub index: LogIndex,
    pub reply: Reply,
    /// The session whose lease the command renews (docs/internals/spec.md, section 3).
    pub renewed: Option<SessionId>,
}

/// The commands that the log accepts now. The server must refuse the others, because `Replica::submit` doesn't check this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadLevel {
    /// All commands.
    Normal,
    /// Only commands that continue or end work that has begun.
    NoNewWork,
    /// Only commands that renew or end leases, and the few others that the server never refuses, such as revocations.
    LeasesOnly,
}

/// The leader, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: Term,
    /// `None` if this node knows no leader of the term.
    pub leader: Option<NodeId>,
    /// Whether this node was elected. It may have been replaced without noticing, so use
    /// [`confirm_leadership`](crate::Replica::confirm_leadership) to be sure.
    pub leads: bool,
}

/// The role of a node in its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    /// Requests votes to become the leader.
    Candidate,
    /// Receives the log, but has no vote.
    Learner,
}

/// The state of the log on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub term: Term,
    pub role: Role,
    /// `None` if this node knows no leader of the term.
    pub leader: Option<NodeId>,
    /// The last entry of the log. This index and the next three are 0 if there is no such entry.
    pub last_log: RaftIndex,
    /// The last entry that this node knows to be committed.
    pub committed: RaftIndex,
    /// The last entry that was applied to the table.
    pub applied: RaftIndex,
    /// The last entry that the newest snapshot covers.
    pub snapshot: RaftIndex,
    /// The last entry that the leader has reported as committed. This node may not have it yet.
    pub leader_committed: RaftIndex,
}
