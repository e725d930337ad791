//! Holds the state that only a leader uses, and starts and ends this node's service as the leader.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use palisade_core::history::History;
use palisade_core::ids::{LogIndex, Principal, SessionId, Term};
use palisade_core::reports::Reports;
use palisade_core::table::LockTable;
use palisade_host::Moment;
use palisade_proto::v1;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::event_routes::EventRoutes;
use super::{ClientStream, Coordinator, backup};
use crate::config::RejectionLimits;
use crate::error;
use crate::lease::{LeaseClock, Untold};
use crate::monitoring::process_health::ProcessHealth;
use crate::monitoring::rejections::Rejections;
use crate::node_state::Serving;
use crate::node_state::member_progress::Progress;

/// None of this is replicated. The next leader builds its own from the lock table and from its clients.
pub(crate) struct LeaderState {
    pub(crate) event_routes: EventRoutes,
    /// When this node, as the leader, last got a frame of each principal.
    pub(crate) last_seen: Mutex<BTreeMap<Principal, Moment>>,
    pub(crate) process_health: ProcessHealth,
    pub(crate) rejections: Arc<Rejections>,
    /// The leader's timers for leases, lock-delays and waits. The current time comes from `host.clock`.
    pub(crate) clock: Mutex<LeaseClock>,
    pub(super) running_backup: Arc<backup::RunningBackup>,
    /// Locked while the leader reads a page of a list, so that it reads one at a time (see `lists.rs`).
    pub(super) list_turn: tokio::sync::Mutex<()>,
    /// Closes when the latest change of the settings has an outcome. The next change waits for that (see `admin.rs`).
    pub(super) last_settings_change: Mutex<Option<oneshot::Receiver<()>>>,
    /// The token base of the cluster. 0 until this node serves for the first time.
    token_base: AtomicU64,
    /// The client streams that this node serves as the leader, including those that followers relay.
    streams: Mutex<Vec<Weak<ClientStream>>>,
}

impl LeaderState {
    pub(super) fn new(limits: RejectionLimits) -> Self {
        Self {
            event_routes: EventRoutes::default(),
            last_seen: Mutex::default(),
            process_health: ProcessHealth::default(),
            rejections: Arc::new(Rejections::new(limits)),
            clock: Mutex::new(LeaseClock::default()),
            running_backup: Arc::default(),
            list_turn: tokio::sync::Mutex::default(),
            last_settings_change: Mutex::default(),
            token_base: AtomicU64::new(0),
            streams: Mutex::default(),
        }
    }
}

impl Coordinator {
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

    /// Begins to serve as the leader, after this node has applied its own `LeaderReady`. Returns false if another leader has
    /// taken over since.
    pub(crate) fn serve(&self, term: Term) -> bool {
        let now = self.state.host.clock.now();
        let serving = self.state.replica.read(|table| {
            let lease = table.header().lease?;
            let mine = lease.node == self.state.node && lease.nonce == self.state.nonce && lease.term == term;
            mine.then(|| {
                self.leader.clock.lock().lead(now, lease.epoch, table);
                self.leader.rejections.reset(table.reports().clone(), table.history(), &self.state.metrics);
                self.leader.token_base.store(table.header().token_base.get(), Ordering::Relaxed);
                *self.state.member_progress.lock() = Progress::new(table.raft_index());
                let serving = Serving { term, epoch: lease.epoch };
                self.state.set_serving(Some(serving));
                serving
            })
        });
        self.state.set_quorum_lost(false);
        serving.is_some()
    }

    /// Returns the number of a log entry as clients see it: its index plus the token base, like a token.
    pub(super) fn public_index(&self, index: LogIndex) -> u64 {
        self.leader.token_base.load(Ordering::Relaxed) + index.0
    }

    /// Stops serving and forgets everything that only the leader needs.
    pub(crate) fn stop_serving(&self) {
        self.state.set_serving(None);
        self.leader.clock.lock().follow();
        self.leader.event_routes.clear();
        self.leader.process_health.clear();
        self.leader.last_seen.lock().clear();
        self.leader.rejections.reset(Reports::default(), &History::default(), &self.state.metrics);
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

    /// Checks whether a majority still responds. Without one, all open requests fail with an unknown outcome, and new ones are
    /// refused.
    pub(crate) fn watch_quorum(&self) {
        let limit = self.state.config.timing.election_timeout();
        let age = self.state.replica.quorum_age();
        let is_lost = self.state.serving().is_some() && age.is_some_and(|age| age > limit);
        let was_lost = self.state.set_quorum_lost(is_lost);
        if is_lost && !was_lost {
            tracing::warn!(node = %self.state.config.name, "no majority has responded for an election timeout, so this leader refuses requests");
        }
        if is_lost {
            self.fail_open_requests();
        }
    }

    /// Answers all open requests with an unknown outcome.
    pub(crate) fn fail_open_requests(&self) {
        // `after_now` is in the future, so all open requests were received before it.
        let after_now = self.state.host.clock.now() + Duration::from_secs(1);
        let streams: Vec<_> = self.leader.streams.lock().iter().filter_map(Weak::upgrade).collect();
        for stream in streams {
            stream.answer_all_before(after_now, &error::outcome_unknown());
        }
    }
}
