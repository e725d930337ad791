//! Handles the requests of clients on the leader, whatever transport they use. Followers have a `Coordinator`, too, because it
//! holds the shared state of a node; `leader.rs` has the part that only a leader uses. Read `requests.rs` first: it checks each
//! request, and runs it as a method of `Call`. Most other files add such methods.
//!
//! A *frame* is one message of a client stream, with any number of requests. All commands of a frame are proposed to the log
//! together. The *apply loop* applies committed entries to the *lock table* (the replicated state machine), and sends the
//! responses to the [`ClientStream`]. So a client gets them in log order, together with the grants of later entries. Only the
//! log decides who holds a lock.

mod admin;
mod authorize;
mod backup;
mod bind;
mod budget;
mod check;
mod client_stream;
mod find_session;
mod floor;
mod history;
mod incident_details;
mod leader;
mod lists;
mod nodes;
mod pauses;
mod poll;
mod principals;
mod reads;
mod rejections;
mod renew;
mod requests;
mod runs;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_host::{Host, Moment};
use palisade_proto::v1;
use palisade_raft::{PeerNode, Replica};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

pub(crate) use self::lists::is_large;
pub(crate) use authorize::Authenticated;
pub use backup::{BackupSource, backup_page};
pub(crate) use client_stream::ClientStream;
pub(crate) use leader::Serving;
pub(crate) use poll::log_index;
pub(crate) use requests::Call;

pub use self::bind::hash_key;
use self::leader::LeaderState;
use crate::audit::Audit;
use crate::config::ServerConfig;
use crate::drain::Drain;
use crate::keyring::Keyring;
use crate::leadership_checks::LeadershipChecks;
use crate::metrics::Metrics;
use crate::news::News;
use crate::shares::Shares;
use crate::signer::{SequencerVerifier, VerificationQueue};
use crate::vitals::Vitals;
use crate::watches::Watches;

/// Maximum number of verified sequencers that a node caches.
const CACHED_SEQUENCERS: usize = 65_536;

/// The state that all requests of a node share.
///
/// Lock order: first the lock table (`replica.read`, and the whole apply loop), then `leader.clock`, then any other mutex of
/// this struct or of `leader`. Never await anything while one of them is locked, except for the async mutexes `list_turn` and
/// `version_turn`.
pub(crate) struct Coordinator {
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) host: Host,
    pub(crate) node: NodeId,
    pub(crate) replica: Replica,
    /// A random number that identifies this process in its `LeaderReady` entry. A leader that restarts within its term has lost
    /// its lease timers, and the new number makes it count as a new leader.
    pub(crate) nonce: u64,
    pub(crate) metrics: Metrics,
    pub(crate) keyring: Arc<Keyring>,
    verifications: Arc<VerificationQueue>,
    pub(crate) watches: Arc<Watches>,
    pub(crate) news: News,
    pub(crate) audit: Arc<Audit>,
    /// Notified when credentials or rights may have changed.
    pub(crate) access_changes: watch::Sender<()>,
    /// True once this process has caught up with a leader. Until then, it can't know which credentials are revoked.
    pub(crate) has_caught_up: AtomicBool,
    /// True once the node has begun to stop.
    pub(crate) is_stopping: AtomicBool,
    /// When this node last reached a leader with a majority. `None` if it hasn't since its start.
    pub(crate) last_quorum: Mutex<Option<Moment>>,
    pub(crate) leadership_checks: LeadershipChecks,
    pub(crate) shares: Shares,
    /// The limits that were near when `status.rs` last read a large table.
    pub(crate) table_problems: tokio::sync::Mutex<Option<(Moment, Vec<v1::Problem>)>>,
    pub(crate) vitals: Vitals,
    pub(crate) drain: Drain,
    pub(crate) leader: LeaderState,
    /// Limits how many sequencers are verified and floors are signed at the same time.
    verifying: Arc<Semaphore>,
    started: Moment,
}

impl Coordinator {
    pub(crate) fn new(
        config: Arc<ServerConfig>,
        host: Host,
        node: NodeId,
        replica: Replica,
        watches: Arc<Watches>,
        audit: Arc<Audit>,
        keyring: Arc<Keyring>,
    ) -> Arc<Self> {
        let nonce = host.entropy.number();
        let started = host.clock.now();
        let verifying = Arc::new(Semaphore::new(config.api_limits.verifications_max));
        let leader = LeaderState::new(config.rejections);
        Arc::new(Self {
            config,
            host,
            node,
            replica,
            nonce,
            metrics: Metrics::default(),
            keyring,
            verifications: VerificationQueue::new(
                SequencerVerifier::new(CACHED_SEQUENCERS),
                verifying.clone(),
            ),
            watches,
            news: News::default(),
            audit,
            access_changes: watch::Sender::new(()),
            has_caught_up: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            last_quorum: Mutex::default(),
            leadership_checks: LeadershipChecks::default(),
            shares: Shares::default(),
            table_problems: None.into(),
            drain: Drain::default(),
            vitals: Vitals::default(),
            leader,
            verifying,
            started,
        })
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
