//! The state that every node has, whether it leads or follows. Background tasks and request handlers share one [`NodeState`].
//!
//! It handles no request and starts no task. What only the leader's requests need, such as the lease clock, is in `coordinator`.

mod authorize;
mod certificates;
pub(crate) mod dns;
pub(crate) mod keyring;
pub(crate) mod member_progress;
mod serving;
pub(crate) mod standstill;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use palisade_core::ids::{NodeId, RaftIndex, WallTime};
use palisade_host::{Host, Moment};
use palisade_raft::{PeerNode, Replica};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub(crate) use self::authorize::Authenticated;
use self::keyring::Keyring;
use self::member_progress::Progress;
pub(crate) use self::serving::Serving;
use crate::config::ServerConfig;
use crate::limits::drain::Drain;
use crate::limits::principal_shares::Shares;
use crate::monitoring::metrics::Metrics;
use crate::monitoring::vitals::Vitals;
use crate::security::audit::Audit;

/// The state that all requests and tasks of a node share.
///
/// Lock order: first the lock table (`replica.read`, and the whole apply loop), then the coordinator's lease clock, then any other
/// mutex. Never await anything while one of them is locked, except for the async mutexes such as `version_turn`.
pub(crate) struct NodeState {
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) host: Host,
    pub(crate) node: NodeId,
    pub(crate) replica: Replica,
    /// A random number that identifies this process in its `LeaderReady` entry. A leader that restarts within its term has lost
    /// its lease timers, and the new number makes it count as a new leader.
    pub(crate) nonce: u64,
    pub(crate) metrics: Metrics,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) audit: Arc<Audit>,
    /// Notified when credentials or rights may have changed.
    pub(crate) access_changes: watch::Sender<()>,
    /// Notified when the cluster version rises, so that the leader starts an epoch at once.
    pub(crate) version_raised: Notify,
    /// True once this process has caught up with a leader. Until then, it can't know which credentials are revoked.
    pub(crate) has_caught_up: AtomicBool,
    /// True once the node has begun to stop.
    pub(crate) is_stopping: AtomicBool,
    /// When this node last reached a leader with a majority. `None` if it hasn't since its start.
    pub(crate) last_quorum: Mutex<Option<Moment>>,
    pub(crate) shares: Shares,
    pub(crate) vitals: Vitals,
    pub(crate) drain: Drain,
    /// Which members keep up with the log. It starts over whenever this node begins to serve as the leader.
    pub(crate) member_progress: Mutex<Progress>,
    /// Locked while the leader admits a node or raises the cluster version. If both happened at once, the new node could end up
    /// in a cluster whose version it doesn't support.
    pub(crate) version_turn: tokio::sync::Mutex<()>,
    serving: watch::Sender<Option<Serving>>,
    /// The latest lease epoch in which this process has served, or 0.
    served_epoch: AtomicU64,
    /// True if this node leads, but no majority has responded for an election timeout.
    without_quorum: AtomicBool,
    started: Moment,
}

impl NodeState {
    pub(crate) fn new(
        host: Host,
        node: NodeId,
        replica: Replica,
        metrics: Metrics,
        audit: Arc<Audit>,
        keyring: Arc<Keyring>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: keyring.config.clone(),
            nonce: host.entropy.number(),
            started: host.clock.now(),
            host,
            node,
            replica,
            metrics,
            keyring,
            audit,
            access_changes: watch::Sender::new(()),
            version_raised: Notify::new(),
            has_caught_up: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            last_quorum: Mutex::default(),
            shares: Shares::default(),
            vitals: Vitals::default(),
            drain: Drain::default(),
            member_progress: Mutex::new(Progress::new(RaftIndex(0))),
            version_turn: tokio::sync::Mutex::default(),
            serving: watch::Sender::new(None),
            served_epoch: AtomicU64::new(0),
            without_quorum: AtomicBool::new(false),
        })
    }

    pub(crate) fn wall_time(&self) -> WallTime {
        WallTime(self.host.clock.wall_micros())
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.host.clock.now().since(self.started)
    }

    /// Returns a member's name and addresses, which are empty if the node isn't a member.
    pub(crate) fn member(&self, node: NodeId) -> PeerNode {
        let mut members = self.replica.members().into_iter();
        members.find(|(id, _, _)| *id == node).map(|(_, peer, _)| peer).unwrap_or_default()
    }
}
