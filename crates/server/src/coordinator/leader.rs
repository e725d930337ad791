//! Holds the state that only a leader uses, and starts and ends this node's service as the leader.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use palisade_core::history::History;
use palisade_core::ids::{LogIndex, Principal, SessionId, Term};
use palisade_core::reports::Reports;
use palisade_core::table::LockTable;
use palisade_host::Moment;
use palisade_proto::v1;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::{ClientStream, Coordinator, backup};
use crate::error;
use crate::event_routes::EventRoutes;
use crate::lease::{LeaseClock, Untold};
use crate::members::Progress;
use crate::process_health::ProcessHealth;
use crate::rejections::{RejectionLimits, Rejections};

/// The term and the lease epoch in which this node serves as the leader.
///
/// A leader *serves*, that is, accepts requests, only after it has applied its own `LeaderReady` entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Serving {
    pub(crate) term: Term,
    pub(crate) epoch: LogIndex,
}

/// None of this is replicated. The next leader builds its own from the lock table and from its clients.
pub(crate) struct LeaderState {
    pub(crate) event_routes: EventRoutes,
    /// Locked while the leader admits a node or raises the cluster version. If both happened at once, the new node could end up
    /// in a cluster whose version it doesn't support.
    pub(crate) version_turn: tokio::sync::Mutex<()>,
    /// When this node, as the leader, last got a frame of each principal.
    pub(crate) last_seen: Mutex<BTreeMap<Principal, Moment>>,
    pub(crate) process_health: ProcessHealth,
    pub(crate) rejections: Rejections,
    /// The leader's timers for leases, lock-delays and waits. The current time comes from `host.clock`.
    pub(crate) clock: Mutex<LeaseClock>,
    pub(super) running_backup: Arc<backup::RunningBackup>,
    pub(crate) member_progress: Mutex<Progress>,
    /// Locked while the leader reads a page of a list, so that it reads one at a time (see `lists.rs`).
    pub(super) list_turn: tokio::sync::Mutex<()>,
    /// Closes when the latest change of the settings has an outcome. The next change waits for that (see `admin.rs`).
    pub(super) last_settings_change: Mutex<Option<oneshot::Receiver<()>>>,
    serving: watch::Sender<Option<Serving>>,
    /// The token base of the cluster. 0 until this node serves for the first time.
    token_base: AtomicU64,
    /// True if no majority has responded for an election timeout.
    without_quorum: AtomicBool,
    /// The client streams that this node serves as the leader, including those that followers relay.
    streams: Mutex<Vec<Weak<ClientStream>>>,
}

impl LeaderState {
    pub(super) fn new(limits: RejectionLimits) -> Self {
        Self {
            event_routes: EventRoutes::default(),
            version_turn: tokio::sync::Mutex::default(),
            last_seen: Mutex::default(),
            process_health: ProcessHealth::default(),
            rejections: Rejections::new(limits),
            clock: Mutex::new(LeaseClock::default()),
            running_backup: Arc::default(),
            member_progress: Mutex::new(Progress::new(LogIndex(0))),
            list_turn: tokio::sync::Mutex::default(),
            last_settings_change: Mutex::default(),
            serving: watch::Sender::new(None),
            token_base: AtomicU64::new(0),
            without_quorum: AtomicBool::new(false),
            streams: Mutex::default(),
        }
    }
}

impl Coordinator {
    /// Returns `None` if this node doesn't serve as the leader.
    pub(crate) fn serving(&self) -> Option<Serving> {
        *self.leader.serving.borrow()
    }

    /// Returns whether this node serves as the leader of the table's lease epoch.
    ///
    /// A node that has just lost the leadership can still serve for a moment, while it already applies entries of the next
    /// leader. It must not tell its clients about grants in these entries. The next leader skips the lock-delay for a grant
    /// that it has sent to nobody, which is only safe if no other node has sent it (`docs/internals/spec.md`, section 5).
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
    pub(super) fn note_client_learns_holds(
        &self,
        table: &LockTable,
        session: SessionId,
    ) -> Result<(), v1::Error> {
        self.leader.clock.lock().notify(session, table).map_err(|why| match why {
            Untold::NotLeader => error::not_leader(),
            // `overloaded` makes the client retry. Once the expiry is applied, the retry gets the real reason.
            Untold::Expiring => error::overloaded(),
        })
    }

    /// Waits until this node serves.
    pub(crate) async fn starts_serving(&self) -> Serving {
        let mut changes = self.leader.serving.subscribe();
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
        let mut changes = self.leader.serving.subscribe();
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
                self.leader.clock.lock().lead(now, lease.epoch, table);
                self.leader.rejections.reset(table.reports().clone(), table.history(), &self.metrics);
                self.leader.token_base.store(table.header().token_base.get(), Ordering::Relaxed);
                *self.leader.member_progress.lock() = Progress::new(lease.epoch);
                let serving = Serving { term, epoch: lease.epoch };
                self.leader.serving.send_replace(Some(serving));
                serving
            })
        });
        self.leader.without_quorum.store(false, Ordering::Relaxed);
        serving.is_some()
    }

    /// Returns the number of a log entry as clients see it: its index plus the token base, like a token.
    pub(super) fn public_index(&self, index: LogIndex) -> u64 {
        self.leader.token_base.load(Ordering::Relaxed) + index.0
    }

    /// Stops serving and forgets everything that only the leader needs.
    pub(crate) fn stop_serving(&self) {
        self.leader.serving.send_replace(None);
        self.leader.clock.lock().follow();
        self.leader.event_routes.clear();
        self.leader.process_health.clear();
        self.leader.last_seen.lock().clear();
        self.leader.rejections.reset(Reports::default(), &History::default(), &self.metrics);
    }

    /// Remembers a stream, so that its open requests fail if the quorum is lost.
    pub(crate) fn attach(&self, stream: &Arc<ClientStream>) {
        let mut streams = self.leader.streams.lock();
        // Remove dropped streams only when the list is full, which takes constant time per stream on average.
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
        }
        streams.push(Arc::downgrade(stream));
    }

    /// Closes a stream and stops sending events to it, because the client has disconnected or the leader has changed.
    pub(crate) fn detach(&self, stream: &Arc<ClientStream>) {
        self.leader.event_routes.detach(stream);
    }

    pub(crate) fn has_quorum(&self) -> bool {
        !self.leader.without_quorum.load(Ordering::Relaxed)
    }

    /// Checks whether a majority still responds. Without one, all open requests fail with an unknown outcome, and new ones are
    /// refused.
    pub(crate) fn watch_quorum(&self) {
        let limit = self.config.timing.election_timeout();
        let age = self.replica.quorum_age();
        let is_lost = self.serving().is_some() && age.is_some_and(|age| age > limit);
        let was_lost = self.leader.without_quorum.swap(is_lost, Ordering::Relaxed);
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
        let streams: Vec<_> = self.leader.streams.lock().iter().filter_map(Weak::upgrade).collect();
        for stream in streams {
            stream.answer_all_before(after_now, &error::outcome_unknown());
        }
    }
}
