//! Handles the requests of clients on the leader, whatever transport they use. Followers have a `Coordinator`, too, because it
//! holds the shared state of a node. Read `requests.rs` first: it checks each request, and runs it as a method of `Call`. Most
//! other files add such methods.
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
mod lists;
mod nodes;
mod poll;
mod principals;
mod reads;
mod rejections;
mod renew;
mod requests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use palisade_core::ids::{LogIndex, NodeId, Principal, SessionId, Term};
use palisade_core::reports::Reports;
use palisade_core::table::LockTable;
use palisade_host::{Host, Moment};
use palisade_proto::v1;
use palisade_raft::{PeerNode, Replica};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot, watch};

pub(crate) use authorize::Authenticated;
pub use backup::{BackupSource, backup_page};
pub(crate) use client_stream::ClientStream;
pub(crate) use poll::log_index;
pub(crate) use requests::Call;

pub use self::bind::hash_key;
use crate::audit::Audit;
use crate::config::ServerConfig;
use crate::error;
use crate::event_routes::EventRoutes;
use crate::keyring::Keyring;
use crate::leadership_checks::LeadershipChecks;
use crate::lease::LeaseClock;
use crate::members::Progress;
use crate::metrics::Metrics;
use crate::news::News;
use crate::process_health::ProcessHealth;
use crate::rejections::Rejections;
use crate::shares::Shares;
use crate::signer::SequencerVerifier;
use crate::vitals::Vitals;
use crate::watches::Watches;

/// Maximum number of verified sequencers that a node caches.
const CACHED_SEQUENCERS: usize = 65_536;

/// The term and the lease epoch in which this node serves as the leader.
///
/// A leader *serves*, that is, accepts requests, only after it has applied its own `LeaderReady` entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Serving {
    pub(crate) term: Term,
    pub(crate) epoch: LogIndex,
}

/// The state that all requests of a node share.
///
/// Lock order: first the lock table (`replica.read`, and the whole apply loop), then `clock`, then any other mutex of this
/// struct. Never await anything while one of them is locked, except for the async mutexes `list_turn` and `version_turn`.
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
    pub(crate) verifier: SequencerVerifier,
    pub(crate) event_routes: EventRoutes,
    pub(crate) watches: Arc<Watches>,
    pub(crate) news: News,
    pub(crate) audit: Arc<Audit>,
    /// Notified when credentials or rights may have changed.
    pub(crate) access_changes: watch::Sender<()>,
    /// True once this process has caught up with a leader. Until then, it can't know which credentials are revoked.
    pub(crate) has_caught_up: AtomicBool,
    /// True once the node has begun to stop.
    pub(crate) is_stopping: AtomicBool,
    /// Locked while the leader admits a node or raises the cluster version. If both happened at once, the new node could end up
    /// in a cluster whose version it doesn't support.
    pub(crate) version_turn: tokio::sync::Mutex<()>,
    /// When this node last reached a leader with a majority. `None` if it hasn't since its start.
    pub(crate) last_quorum: Mutex<Option<Moment>>,
    /// When this node, as the leader, last got a frame of each principal.
    pub(crate) last_seen: Mutex<BTreeMap<Principal, Moment>>,
    pub(crate) process_health: ProcessHealth,
    pub(crate) rejections: Rejections,
    /// The leader's timers for leases, lock-delays and waits. The current time comes from `host.clock`.
    pub(crate) clock: Mutex<LeaseClock>,
    pub(crate) leadership_checks: LeadershipChecks,
    pub(crate) shares: Shares,
    running_backup: Arc<backup::RunningBackup>,
    pub(crate) vitals: Vitals,
    pub(crate) member_progress: Mutex<Progress>,
    /// Locked while the leader reads a page of a list, so that it reads one at a time (see `lists.rs`).
    list_turn: tokio::sync::Mutex<()>,
    /// Closes when the latest change of the settings has an outcome. The next change waits for that (see `admin.rs`).
    last_settings_change: Mutex<Option<oneshot::Receiver<()>>>,
    /// Limits how many sequencers are verified and floors are signed at the same time.
    verifying: Arc<Semaphore>,
    serving: watch::Sender<Option<Serving>>,
    /// The token base of the cluster. 0 until this node serves for the first time.
    token_base: AtomicU64,
    /// True if no majority has responded for an election timeout.
    without_quorum: AtomicBool,
    /// The client streams that this node serves as the leader, including those that followers relay.
    streams: Mutex<Vec<Weak<ClientStream>>>,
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
        let rejections = Rejections::new(config.rejections);
        Arc::new(Self {
            config,
            host,
            node,
            replica,
            nonce,
            metrics: Metrics::default(),
            keyring,
            verifier: SequencerVerifier::new(CACHED_SEQUENCERS),
            event_routes: EventRoutes::default(),
            watches,
            news: News::default(),
            audit,
            access_changes: watch::Sender::new(()),
            has_caught_up: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            version_turn: tokio::sync::Mutex::default(),
            last_quorum: Mutex::default(),
            last_seen: Mutex::default(),
            process_health: ProcessHealth::default(),
            rejections,
            clock: Mutex::new(LeaseClock::default()),
            leadership_checks: LeadershipChecks::default(),
            shares: Shares::default(),
            running_backup: Arc::default(),
            vitals: Vitals::default(),
            member_progress: Mutex::new(Progress::new(LogIndex(0))),
            list_turn: tokio::sync::Mutex::default(),
            last_settings_change: Mutex::default(),
            verifying,
            serving: watch::Sender::new(None),
            token_base: AtomicU64::new(0),
            without_quorum: AtomicBool::new(false),
            streams: Mutex::default(),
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

    /// Returns `None` if this node doesn't serve as the leader.
    pub(crate) fn serving(&self) -> Option<Serving> {
        *self.serving.borrow()
    }

    /// Returns whether this node serves as the leader of the table's lease epoch.
    ///
    /// A node that has just lost the leadership can still serve for a moment, while it already applies entries of the next
    /// leader. It must not tell its clients about grants in these entries. The next leader skips the lock-delay for a grant
    /// that it has sent to nobody, which is only safe if no other node has sent it (`docs/spec.md`, section 5).
    pub(crate) fn leads(&self, table: &LockTable) -> bool {
        let epoch = table.header().lease.map(|lease| lease.epoch);
        self.serving().is_some_and(|serving| Some(serving.epoch) == epoch)
    }

    /// Records that the caller of this function is about to tell a client which locks its session holds.
    ///
    /// If a client never learned of a grant, it can't have used the lock. So this lock gets no lock-delay when the session
    /// expires (see `lease/unnotified.rs`). If the leader has already proposed such an expiry, the client must not learn of the
    /// grant anymore, and this function fails.
    ///
    /// Call it with the table locked, and read the holds under the same lock.
    fn note_client_learns_holds(&self, table: &LockTable, session: SessionId) -> Result<(), v1::Error> {
        if !self.leads(table) {
            return Err(error::not_leader());
        }
        // `overloaded` makes the client retry. Once the expiry is applied, the retry gets the real reason.
        if self.clock.lock().notify(session) { Ok(()) } else { Err(error::overloaded()) }
    }

    /// Waits until this node serves.
    pub(crate) async fn starts_serving(&self) -> Serving {
        let mut changes = self.serving.subscribe();
        loop {
            if let Some(serving) = *changes.borrow_and_update() {
                return serving;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until this node no longer serves in the term and lease epoch of `from`.
    pub(crate) async fn stopped_serving(&self, from: Serving) {
        let mut changes = self.serving.subscribe();
        while *changes.borrow_and_update() == Some(from) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Begins to serve as the leader, after this node has applied its own `LeaderReady`. Returns false if another leader has
    /// taken over since.
    pub(crate) fn serve(&self, term: Term) -> bool {
        let now = self.host.clock.now();
        let serving = self.replica.read(|table| {
            let lease = table.header().lease?;
            let mine = lease.node == self.node && lease.nonce == self.nonce && lease.term == term;
            mine.then(|| {
                self.clock.lock().lead(now, lease.epoch, table);
                self.rejections.reset(table.reports().clone(), &self.metrics);
                self.token_base.store(table.header().token_base.get(), Ordering::Relaxed);
                *self.member_progress.lock() = Progress::new(lease.epoch);
                let serving = Serving { term, epoch: lease.epoch };
                self.serving.send_replace(Some(serving));
                serving
            })
        });
        self.without_quorum.store(false, Ordering::Relaxed);
        serving.is_some()
    }

    /// Returns the number of a log entry as clients see it: its index plus the token base, like a token.
    fn public_index(&self, index: LogIndex) -> u64 {
        self.token_base.load(Ordering::Relaxed) + index.0
    }

    /// Stops serving and forgets everything that only the leader needs.
    pub(crate) fn stop_serving(&self) {
        self.serving.send_replace(None);
        self.clock.lock().follow();
        self.event_routes.clear();
        self.process_health.clear();
        self.last_seen.lock().clear();
        self.rejections.reset(Reports::default(), &self.metrics);
    }

    /// Remembers a stream, so that its open requests fail if the quorum is lost.
    pub(crate) fn attach(&self, stream: &Arc<ClientStream>) {
        let mut streams = self.streams.lock();
        // Remove dropped streams only when the list is full, which takes constant time per stream on average.
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(stream));
    }

    /// Closes a stream and stops sending events to it, because the client has disconnected or the leader has changed.
    pub(crate) fn detach(&self, stream: &Arc<ClientStream>) {
        self.event_routes.detach(stream);
    }

    pub(crate) fn has_quorum(&self) -> bool {
        !self.without_quorum.load(Ordering::Relaxed)
    }

    /// Checks whether a majority still responds. Without one, all open requests fail with an unknown outcome, and new ones are
    /// refused.
    pub(crate) fn watch_quorum(&self) {
        let limit = self.config.timing.election_timeout();
        let age = self.replica.quorum_age();
        let is_lost = self.serving().is_some() && age.is_some_and(|age| age > limit);
        let was_lost = self.without_quorum.swap(is_lost, Ordering::Relaxed);
        if is_lost && !was_lost {
            tracing::warn!(node = %self.config.name, "no majority has responded for an election timeout, so this leader refuses requests");
        }
        if is_lost {
            self.fail_open_requests();
        }
    }

    /// Answers all open requests with an unknown outcome.
    pub(crate) fn fail_open_requests(&self) {
        // `after_now` is in the future, so all open requests were received before it.
        let after_now = self.host.clock.now() + Duration::from_secs(1);
        let streams: Vec<_> = self.streams.lock().iter().filter_map(Weak::upgrade).collect();
        for stream in streams {
            stream.answer_all_before(after_now, &error::outcome_unknown());
        }
    }
}
