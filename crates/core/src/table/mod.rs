//! The lock table, and how each command changes it.
//!
//! [`LockTable::apply`] turns one committed log entry into a reply and events. Replicas that apply the same
//! entries have the same table and return the same results. Clocks, node settings and builds make no
//! difference.
//!
//! Most commands have their own file here, for example `acquire.rs`. Commands that end holds or waits use `ending.rs`
//! and `waits.rs`, and `grant.rs` then grants the freed locks. The table measures no time: the leader does, and
//! proposes a command when a lease or a timeout ends.

mod acquire;
mod admission;
mod assemble;
mod authorize;
mod backup;
mod bootstrap;
mod break_lock;
mod cancel;
mod change_access;
mod check;
mod close_session;
mod confirm_floor;
mod deadlock;
mod end_lock_delay;
mod end_overdue;
mod end_session;
mod end_wait;
mod ending;
mod expire_sessions;
mod fullness;
mod grant;
mod job_backup;
mod job_details;
mod jobs;
mod leader_ready;
mod open_session;
mod principal_limits;
mod read;
mod record_keepalives;
mod record_reports;
mod release;
mod remembered;
mod report_progress;
mod restore;
mod retire_key;
mod runs;
mod set_capacity;
mod set_checkpoint;
mod set_delay_rule;
mod set_limits;
mod set_metadata;
mod set_version;
mod sharded;
mod slot_memories;
mod slot_order;
mod start_epoch;
mod stored;
#[cfg(test)]
pub(crate) mod tests;
mod tick;
mod token_claim;
mod view;
mod wait_graph;
mod waits;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::assemble::TableContents;
pub use self::check::{CheckResult, ClaimedHold};
pub use self::fullness::Fullness;
pub use self::remembered::{EndedSession, SlotMemory};
pub use self::view::{HoldView, LockView, SlotView, WaiterView};
pub use crate::change::Change;

use self::backup::Changes;
use self::remembered::EndedSessions;
use self::sharded::Sharded;
use self::slot_memories::SlotMemories;
use self::start_epoch::Skipped;
use crate::access::Account;
use crate::command::{ClusterVersion, Command, Envelope, Member};
use crate::event::Event;
use crate::history::History;
use crate::ids::{
    AcquisitionId, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LockPrefix, LogIndex, Millis,
    NodeId, Principal, SessionId, Term, WallTime,
};
use crate::jobs::Jobs;
use crate::limits::Limits;
use crate::lock::{DelayRule, Lock};
use crate::reply::{Applied, EntryMeta, Refusal, Reply};
use crate::reports::Reports;
use crate::runs::Runs;
use crate::session::Session;
use crate::span::{Span, SpanKind};
use crate::token::TokenBase;
use crate::usage::Usages;

/// The complete replicated state of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LockTable {
    header: Header,
    sessions: Sharded<SessionId, Session>,
    /// The live session of each session key.
    session_keys: Sharded<KeyHash, SessionId>,
    locks: Sharded<LockName, Lock>,
    /// The most recently ended sessions, so that late requests learn how their session ended.
    ended: Arc<EndedSessions>,
    /// The last holder and the checkpoint of recently used slots, even if their lock is no longer in `locks`.
    slot_memories: SlotMemories,
    accounts: Arc<BTreeMap<Principal, Account>>,
    /// What each principal uses, without its checkpoints. `slot_memories` counts those.
    usages: Usages,
    counts: Counts,
    history: History,
    /// Allowed lock-delays, by prefix.
    delay_rules: BTreeMap<LockPrefix, DelayRule>,
    ticks: Ticks,
    /// When the settings, rules and principals were last changed. A restore needs this to keep the newer version.
    changes: Arc<Changes>,
    /// Statistics of the writes that resources have accepted and rejected.
    reports: Arc<Reports>,
    /// Only some versions store these fields (`stored.rs`).
    #[serde(skip)]
    runs: Arc<Runs>,
    #[serde(skip)]
    jobs: Arc<Jobs>,
    #[serde(skip)]
    skipped: Skipped,
    /// True between the commands `BootstrapClosed` and `FinishRestore`.
    #[serde(skip)]
    is_closed: bool,
}

/// A count of minutes: the leader writes a `Tick` command once a minute. A new leader uses the count to find out how
/// much of a lease with a TTL above 1 min has passed (docs/internals/spec.md, section 3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticks {
    pub count: u64,
    /// The entry of the current leader's last `Tick`. `None` before its first one.
    pub last: Option<LogIndex>,
}

/// Settings and identity of the cluster, and how far the log was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// `None` until the cluster has been bootstrapped.
    pub identity: Option<ClusterIdentity>,
    /// The limits that `apply` enforces.
    pub limits: Limits,
    /// Added to a log index to get a token.
    pub token_base: TokenBase,
    pub version: ClusterVersion,
    /// The latest wall clock time in any entry so far.
    pub wall_max: WallTime,
    /// `None` until the first leader is ready.
    pub lease: Option<LeaseEpoch>,
    /// The index of the last applied entry.
    pub applied: LogIndex,
}

/// The identity of the cluster, set when it is bootstrapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// Taken from the cluster key. Without a key, it is chosen at random.
    pub cluster: ClusterId,
    pub name: ClusterName,
    pub incarnation: Incarnation,
    /// The initial members. Later changes of the membership don't appear here.
    pub members: Vec<Member>,
}

/// The leader that currently measures leases and timeouts. Its *lease clock* proposes a command when one of them ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseEpoch {
    /// The index of the last `LeaderReady` entry that changed the epoch.
    pub epoch: LogIndex,
    pub term: Term,
    pub node: NodeId,
    /// Identifies the leader's process. After a restart, the same node has another nonce.
    pub nonce: u64,
}

/// Totals, so that a status request doesn't have to count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Held slots.
    pub held: u64,
    /// Waiting acquisitions.
    pub waiting: u64,
    /// Slots in lock-delay.
    pub delayed: u64,
}

/// The state of `apply` while it works on one entry.
pub(crate) struct ApplyContext {
    /// The entry that is being applied.
    at: EntryMeta,
    events: Vec<Event>,
    spans: Vec<Span>,
    /// The locks whose slots or queue this entry has changed. At the end of the entry, `grant_waiters` grants their
    /// waiters if it can, and removes the locks that are idle. Can contain duplicates.
    touched: Vec<LockName>,
    /// Holders that were granted a lock while others were still waiting for it.
    contended: Vec<(AcquisitionId, LockName)>,
    /// Acquisitions that end without a lock-delay, because their client never learned of the grant.
    unnotified: Vec<AcquisitionId>,
    /// The time since the last renewal of the session that is expiring, if it is known.
    silence: Option<Millis>,
    /// The number of acquisitions that deadlock searches can still visit.
    search_budget: u32,
}

impl ApplyContext {
    fn new(at: EntryMeta, limits: &Limits) -> Self {
        Self {
            at,
            events: Vec::new(),
            spans: Vec::new(),
            touched: Vec::new(),
            contended: Vec::new(),
            unnotified: Vec::new(),
            silence: None,
            search_budget: limits.deadlock_search_max,
        }
    }

    fn end_span(&mut self, kind: SpanKind, began: WallTime) {
        self.spans.push(Span::new(kind, began, self.at.wall));
    }
}

impl Default for LockTable {
    fn default() -> Self {
        Self::new()
    }
}

impl LockTable {
    /// Creates the table as it is before the first entry.
    pub fn new() -> Self {
        let mut table = Self {
            header: Header {
                identity: None,
                limits: Limits::default(),
                token_base: TokenBase::default(),
                version: ClusterVersion::CURRENT,
                wall_max: WallTime(0),
                lease: None,
                applied: LogIndex(0),
            },
            sessions: Sharded::new(),
            session_keys: Sharded::new(),
            locks: Sharded::new(),
            ended: Arc::default(),
            slot_memories: SlotMemories::new(),
            accounts: Arc::default(),
            usages: Usages::default(),
            counts: Counts::default(),
            history: History::default(),
            delay_rules: BTreeMap::new(),
            ticks: Ticks::default(),
            changes: Arc::default(),
            reports: Arc::default(),
            runs: Arc::default(),
            jobs: Arc::default(),
            skipped: Skipped::default(),
            is_closed: false,
        };
        table.use_version(ClusterVersion::CURRENT);
        table
    }

    /// Applies one committed entry and returns its result. A node calls this through [`apply_entry`](Self::apply_entry).
    ///
    /// # Panics
    ///
    /// Panics if `index` isn't higher than that of every earlier entry. Otherwise two grants could get the
    /// same token, so the node must stop.
    pub fn apply(&mut self, index: LogIndex, envelope: &Envelope) -> Applied {
        assert!(index > self.header.applied, "entry {index} was applied after entry {}", self.header.applied);
        self.header.applied = index;
        self.header.wall_max = self.header.wall_max.max(envelope.wall);
        let at = EntryMeta { index, wall: envelope.wall, node: envelope.node };
        let mut ctx = ApplyContext::new(at, &self.header.limits);
        let reply = self.run(&mut ctx, envelope);
        // Grant locks only after the entry has ended everything that it ends (docs/internals/spec.md, section 2).
        self.grant_waiters(&mut ctx);
        // A command of a session renews its lease even if it is refused, unless the session itself was the reason.
        let renewed = match &reply {
            Reply::Refused(refusal) if refusal.is_for_session() => None,
            Reply::SessionClosed => None,
            Reply::SessionOpened { session, .. } => Some(*session),
            _ => envelope.command.session(),
        };
        if let Some(session) = renewed.and_then(|id| self.sessions.get_mut(&id)) {
            // The leader may have proposed to expire the session before it saw this command. That proposal
            // names an earlier `last_command`, so it has no effect.
            session.last_command = index;
            session.ticks = self.ticks.count;
        }
        Applied { reply, events: ctx.events, spans: ctx.spans, renewed }
    }

    /// Runs a command if its caller may send it.
    fn run(&mut self, ctx: &mut ApplyContext, envelope: &Envelope) -> Reply {
        let command = &envelope.command;
        let Some(caller) = &envelope.caller else { return self.dispatch(ctx, command) };
        if let Err(refusal) = self.authorize(caller, command) {
            return Reply::Refused(refusal);
        }
        let mut reply = self.dispatch(ctx, command);
        if let Reply::Refused(refusal) = &mut reply {
            self.redact(caller, command.own_lock(), refusal);
        }
        reply
    }

    fn dispatch(&mut self, ctx: &mut ApplyContext, command: &Command) -> Reply {
        match command {
            Command::Bootstrap(bootstrap) => self.bootstrap(ctx, bootstrap),
            Command::BootstrapClosed(bootstrap) => self.bootstrap_closed(ctx, bootstrap),
            Command::LeaderReady(ready) => self.leader_ready(ctx, ready),
            _ if self.header.identity.is_none() => Reply::Refused(Refusal::NotBootstrapped),
            Command::OpenSession(_) | Command::ReopenSession(_) if self.is_closed => {
                Reply::Refused(Refusal::NotBootstrapped)
            }
            Command::FinishRestore => self.finish_restore(),
            // Its only effect is the index that `apply_entry` has chosen.
            Command::StartEpoch(_) => Reply::Done,
            Command::SetVersion(set) => self.set_version(ctx, set),
            Command::OpenSession(open) => self.open_session(ctx, open),
            Command::ReopenSession(open) => self.reopen_session(ctx, open),
            Command::CloseSession(close) => self.close_session(ctx, close),
            Command::RetireKey(retire) => self.retire_key(ctx, retire),
            Command::ExpireSessions(expire) => self.expire_sessions(ctx, expire),
            Command::ExpireUnnotified(expire) => self.expire_unnotified(ctx, expire),
            Command::Acquire(acquire) => self.acquire(ctx, acquire),
            Command::Release(release) => self.release(ctx, release),
            Command::Cancel(cancel) => self.cancel(ctx, cancel.acquisition),
            Command::EndLockDelay(end) => self.end_lock_delay(ctx, end),
            Command::EndWait(end) => self.end_wait(ctx, end),
            Command::ChangeAccess(change) => self.change_access(ctx, change).unwrap_or_else(Reply::Refused),
            Command::SetCapacity(set) => self.set_capacity(ctx, set),
            Command::SetMetadata(set) => self.set_metadata(ctx, set),
            Command::SetCheckpoint(set) => self.set_checkpoint(set, ctx.at.wall),
            Command::ReportProgress(report) => self.report_progress(ctx, report),
            Command::EndOverdue(end) => self.end_overdue(ctx, end),
            Command::BreakLock(request) => self.break_lock(ctx, request),
            Command::EndSession(end) => self.end_session_by_admin(ctx, end.session, end.lock_delay),
            Command::RecordKeepalives(record) => self.record_keepalives(ctx, record),
            Command::Tick(tick) => self.tick(ctx, tick),
            Command::SetDelayRule(set) => self.set_delay_rule(set, self.this_change()),
            Command::SetLimits(set) => self.set_limits(set, self.this_change()),
            Command::Restore(restore) => self.restore(ctx, restore),
            Command::RecordReports(record) => self.record_reports(record),
            Command::ConfirmFloor(confirm) => self.confirm_floor(ctx, confirm),
        }
    }

    /// Returns whether a command of the lease clock was proposed in the current lease epoch. Commands of a former
    /// leader must have no effect, because its successor measures all times itself.
    fn is_current_epoch(&self, epoch: LogIndex) -> bool {
        self.header.lease.is_some_and(|lease| lease.epoch == epoch)
    }

    /// Returns the error for a request of a session that isn't live: it has ended, or it is unknown.
    pub fn session_error(&self, session: SessionId) -> Refusal {
        match self.ended.get(session) {
            Some(ended) => Refusal::SessionEnded { ended: ended.ended, superseded: None },
            None => Refusal::SessionUnknown,
        }
    }
}
