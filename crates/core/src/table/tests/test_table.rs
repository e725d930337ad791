//! The lock table that the tests use: a bootstrapped cluster with a leader.
//!
//! The token base is 0 unless a test chooses another one. So tokens and session IDs are equal to log indexes. Most
//! tests call their sessions `a`, `b` and `c`, and their locks `l`, `m` and `n`.
//!
//! A client numbers the acquire requests of its session. The helpers call this `number`, so `hold(a, 1, "l")` acquires
//! the lock `l` with request 1 of the session `a`. Later calls name the acquisition by the same session and number.
//!
//! No time passes in these tests. A test applies the commands that the leader would propose after a timeout, for
//! example with `expire` or `end_lock_delay`.
//!
//! Every entry is applied to two replicas, which must have the same results and state. The invariants are
//! checked after each entry.

use crate::access::Caller;
use crate::command::{
    Acquire, AcquirePart, Bootstrap, Cancel, CloseSession, ClusterVersion, Command, EndLockDelay, EndWait,
    Envelope, ExpireSessions, Expiry, HoldOptions, LeaderReady, LockDelay, Member, OpenSession, Release,
    ReportProgress, StartEpoch, Tick, Wait,
};
use crate::event::{Event, SessionEvent};
use crate::ids::{
    AcquisitionId, ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis,
    NodeId, NodeName, Principal, RaftIndex, RequestNumber, ResourceName, SessionId, Slot, TaskName, Term,
    WallTime,
};
use crate::limits::Limits;
use crate::mode::Mode;
use crate::payload::Payload;
use crate::reply::{Applied, Refusal, Reply};
use crate::session::{AcquisitionState, ProgressReports};
use crate::table::{CheckResult, ClaimedHold, LockTable};
use crate::token::{Token, TokenBase};

/// The lock-delay of requests in the tests, unless they choose another one.
pub(crate) const DELAY: Millis = Millis(15_000);

pub(crate) struct TestTable {
    pub(crate) table: LockTable,
    replica: LockTable,
    /// The index of the last entry.
    pub(crate) index: u64,
    /// Added to the time of the next entries, in microseconds.
    pub(crate) wall_offset: u64,
    /// The events of the last entry.
    pub(crate) events: Vec<Event>,
    /// The session that the last entry renewed.
    pub(crate) renewed: Option<SessionId>,
    /// The number of session keys so far. Each new session gets another key.
    keys: u8,
    /// True if a deadlock search was aborted. Then there can be undetected deadlocks.
    search_aborted: bool,
}

pub(crate) fn lock(name: &str) -> LockName {
    LockName::new(name).expect("a valid lock name")
}

pub(crate) fn key(byte: u8) -> KeyHash {
    KeyHash([byte; 32])
}

pub(crate) fn id(session: SessionId, number: u64) -> AcquisitionId {
    AcquisitionId { session, number: RequestNumber(number) }
}

/// Creates a request for an exclusive lock that waits without a timeout.
pub(crate) fn request(session: SessionId, number: u64, name: &str) -> Acquire {
    let part = AcquirePart {
        lock: lock(name),
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay: LockDelay::Explicit(DELAY),
        fenced_by: Vec::new(),
    };
    let number = Some(RequestNumber(number));
    Acquire {
        session,
        number,
        first_incomplete: RequestNumber(0),
        parts: vec![part],
        wait: Wait::Unlimited,
        task: None,
        options: HoldOptions::default(),
    }
}

pub(crate) fn payload(text: &str) -> Payload {
    Payload::new(text.as_bytes()).expect("the data is short enough")
}

pub(crate) fn resource(name: &str) -> ResourceName {
    ResourceName::new(name).expect("a valid resource name")
}

impl Acquire {
    pub(crate) fn no_wait(mut self) -> Self {
        self.wait = Wait::Try;
        self
    }

    /// Waits for at most this number of milliseconds.
    pub(crate) fn timeout(mut self, millis: u64) -> Self {
        self.wait = Wait::Timeout(Millis(millis));
        self
    }

    pub(crate) fn delay(mut self, delay: LockDelay) -> Self {
        self.parts[0].delay = delay;
        self
    }

    pub(crate) fn first_incomplete(mut self, first_incomplete: u64) -> Self {
        self.first_incomplete = RequestNumber(first_incomplete);
        self
    }

    pub(crate) fn without_number(mut self) -> Self {
        self.number = None;
        self
    }

    pub(crate) fn shared(self) -> Self {
        self.part(|part| part.mode = Mode::Shared)
    }

    /// Requests this number of slots of a semaphore.
    pub(crate) fn semaphore(self, capacity: u32, slots: u32) -> Self {
        self.part(|part| (part.capacity, part.slots) = (capacity, slots))
    }

    pub(crate) fn task(mut self, task: &str) -> Self {
        self.task = Some(TaskName::new(task).expect("a valid task name"));
        self
    }

    pub(crate) fn options(mut self, options: HoldOptions) -> Self {
        self.options = options;
        self
    }

    /// Adds the lock of another request.
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.parts.extend(other.parts);
        self
    }

    /// Changes what the request says about its first lock.
    pub(crate) fn part(mut self, change: impl FnOnce(&mut AcquirePart)) -> Self {
        change(&mut self.parts[0]);
        self
    }
}

impl TestTable {
    /// Creates a bootstrapped cluster with a leader.
    pub(crate) fn new() -> Self {
        Self::with_limits(|_| {})
    }

    pub(crate) fn with_limits(change: impl FnOnce(&mut Limits)) -> Self {
        let mut limits = Limits::default();
        change(&mut limits);
        Self::bootstrapped_at(0, TokenBase::default(), limits)
    }

    /// Creates a cluster with a leader. `index` is the log index before the bootstrap.
    pub(crate) fn bootstrapped_at(index: u64, token_base: TokenBase, limits: Limits) -> Self {
        let mut test = Self::not_bootstrapped();
        test.index = index;
        test.apply(Command::Bootstrap(Bootstrap {
            cluster: ClusterId([1; 16]),
            name: ClusterName::new("test").expect("a valid cluster name"),
            incarnation: Incarnation([2; 16]),
            limits,
            token_base,
            version: ClusterVersion::CURRENT,
            members: vec![Member { node: NodeId(1), name: NodeName::new("one").expect("a valid node name") }],
        }));
        test.new_leader(1);
        test
    }

    /// Sets how many acquisitions a deadlock search can visit.
    pub(crate) fn set_search_limit(&mut self, max: u32) {
        self.change_limits(|limits| limits.deadlock_search_max = max);
    }

    pub(crate) fn not_bootstrapped() -> Self {
        let (table, replica) = (LockTable::new(), LockTable::new());
        Self {
            table,
            replica,
            index: 0,
            wall_offset: 0,
            events: Vec::new(),
            renewed: None,
            keys: 0,
            search_aborted: false,
        }
    }

    /// Skips this many positions, as a new leader does.
    pub(crate) fn skip(&mut self, count: u64) {
        let time = WallTime(self.table.header().token_base.get() + self.index + count);
        let (command, index) =
            (Command::StartEpoch(StartEpoch { time }), RaftIndex(self.table.raft_index().0 + 1));
        let envelope = Envelope { wall: WallTime(0), node: NodeId(1), command, caller: None };
        self.table.apply_entry(index, &envelope);
        self.replica.apply_entry(index, &envelope);
        self.index += count;
    }

    /// Applies a command as the next log entry.
    pub(crate) fn apply(&mut self, command: Command) -> Reply {
        self.apply_from(None, command)
    }

    /// Applies a command of this caller. With `None`, no rights are checked.
    pub(crate) fn apply_from(&mut self, caller: Option<Caller>, command: Command) -> Reply {
        self.index += 1;
        let index = LogIndex(self.index);
        let envelope = Envelope {
            wall: WallTime(1_000_000 + self.wall_offset + self.index),
            node: NodeId(1),
            command,
            caller,
        };
        let Applied { reply, events, renewed, .. } = self.table.apply(index, &envelope);
        let again = self.replica.apply(index, &envelope);
        assert_eq!(
            (&reply, &events, renewed),
            (&again.reply, &again.events, again.renewed),
            "the replicas return different results"
        );
        assert!(self.table == self.replica, "the replicas have different states after entry {index}");
        assert_eq!(self.table.check_invariants(), Ok(()), "after entry {index}");
        self.search_aborted |= events
            .iter()
            .any(|event| matches!(event, Event::Session(SessionEvent::DeadlockSearchAborted { .. })));
        if !self.search_aborted {
            assert_eq!(self.table.check_no_deadlocks(), Ok(()), "after entry {index}");
        }
        (self.events, self.renewed) = (events, renewed);
        reply
    }

    /// Applies the first command of the leader of this term, and returns the lease epoch afterwards.
    pub(crate) fn new_leader(&mut self, term: u64) -> LogIndex {
        self.apply(Command::LeaderReady(LeaderReady { term: Term(term), node: NodeId(1), nonce: 7 }));
        self.epoch()
    }

    pub(crate) fn epoch(&self) -> LogIndex {
        self.table.header().lease.expect("the cluster has a leader").epoch
    }

    /// Returns a command that opens a session with a new session key and a TTL of 10 s. It isn't applied yet.
    pub(crate) fn open_command(&mut self, client: &str) -> OpenSession {
        self.keys += 1;
        OpenSession {
            key: key(self.keys),
            principal: Principal::anonymous(),
            client: ClientName::new(client).expect("a valid client name"),
            ttl: Millis(10_000),
        }
    }

    /// Opens a session with a TTL of 10 s.
    pub(crate) fn open(&mut self, client: &str) -> SessionId {
        let opening = self.open_command(client);
        match self.apply(Command::OpenSession(opening)) {
            Reply::SessionOpened { session, .. } => session,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn acquire(&mut self, request: Acquire) -> Reply {
        self.apply(Command::Acquire(request))
    }

    /// Acquires a free lock and returns its token.
    pub(crate) fn hold(&mut self, session: SessionId, number: u64, name: &str) -> Token {
        token(&self.acquire(request(session, number, name)))
    }

    /// Acquires a free lock with these options and returns its token.
    pub(crate) fn hold_with(&mut self, request: Acquire, options: HoldOptions) -> Token {
        token(&self.acquire(request.options(options)))
    }

    /// Reports progress with the number `report`. 0 means the next number.
    pub(crate) fn report(&mut self, session: SessionId, number: u64, token: Token, report: u64) -> Reply {
        let acquisition = id(session, number);
        self.apply(Command::ReportProgress(ReportProgress { acquisition, token, number: report }))
    }

    pub(crate) fn reports(&self, id: AcquisitionId) -> ProgressReports {
        let acquisition = &self
            .table
            .session(id.session)
            .expect("the session is live")
            .acquisitions
            .get(id.number)
            .expect("the acquisition waits or holds");
        match &acquisition.state {
            AcquisitionState::Holding { reports, .. } => *reports,
            other => panic!("{other:?}"),
        }
    }

    /// Changes the limits without a command, as if the cluster had been bootstrapped with them.
    pub(crate) fn change_limits(&mut self, change: impl Fn(&mut Limits)) {
        change(&mut self.table.header.limits);
        change(&mut self.replica.header.limits);
    }

    /// Changes a new table so that it has the rules of an earlier cluster version.
    pub(crate) fn in_version(mut self, version: u8) -> Self {
        self.table.use_version(ClusterVersion(version));
        self.replica.use_version(ClusterVersion(version));
        self
    }

    /// Requests a held lock, so that the request is queued.
    pub(crate) fn wait(&mut self, session: SessionId, number: u64, name: &str) {
        let reply = self.acquire(request(session, number, name));
        assert!(matches!(reply, Reply::Queued { .. }), "{reply:?}");
    }

    /// Releases slot 0 of a lock.
    pub(crate) fn release(&mut self, session: SessionId, number: u64, name: &str, token: Token) -> Reply {
        let part = Some((lock(name), Some(Slot(0))));
        self.apply(Command::Release(Release { acquisition: id(session, number), part, token }))
    }

    pub(crate) fn cancel(&mut self, session: SessionId, number: u64) -> Reply {
        self.apply(Command::Cancel(Cancel { acquisition: id(session, number) }))
    }

    pub(crate) fn close(&mut self, session: SessionId) -> Reply {
        self.apply(Command::CloseSession(CloseSession { session, if_unused: false }))
    }

    /// Expires sessions as the current leader would do.
    pub(crate) fn expire(&mut self, sessions: &[SessionId]) {
        let epoch = self.epoch();
        let last =
            |id: &SessionId| self.table.session(*id).map_or(LogIndex(0), |session| session.last_command);
        let sessions = sessions.iter().map(|id| Expiry::new(*id, last(id))).collect();
        self.apply(Command::ExpireSessions(ExpireSessions { epoch, sessions }));
    }

    /// Ends the lock-delay of slot 0 that started with the entry `began`.
    pub(crate) fn end_lock_delay(&mut self, epoch: LogIndex, name: &str, began: u64) {
        let end = EndLockDelay { epoch, lock: lock(name), slot: Slot(0), began: LogIndex(began) };
        assert_eq!(self.apply(Command::EndLockDelay(end)), Reply::Done);
    }

    pub(crate) fn end_wait(&mut self, epoch: LogIndex, acquisition: AcquisitionId) {
        assert_eq!(self.apply(Command::EndWait(EndWait { epoch, acquisition })), Reply::Done);
    }

    /// Applies a `Tick`, with which the leader records in the log that one minute has passed.
    pub(crate) fn tick(&mut self) {
        let (epoch, previous) = (self.epoch(), self.table.ticks().last);
        self.apply(Command::Tick(Tick { epoch, previous }));
    }

    /// Checks whether an acquisition still holds slot 0 of a lock in exclusive mode.
    pub(crate) fn check(&self, session: SessionId, number: u64, name: &str, token: Token) -> CheckResult {
        self.table.check(&ClaimedHold {
            lock: lock(name),
            slot: Slot(0),
            mode: Mode::Exclusive,
            token,
            acquisition: id(session, number),
        })
    }
}

/// Returns the token of a grant.
pub(crate) fn token(reply: &Reply) -> Token {
    match reply {
        Reply::Granted(grant) => grant.parts[0].token,
        other => panic!("{other:?}"),
    }
}

/// Returns the refusal in a reply.
pub(crate) fn refusal(reply: Reply) -> Refusal {
    match reply {
        Reply::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}
