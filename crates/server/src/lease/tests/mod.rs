//! Tests of the lease clock with a real lock table, but without Raft. The fixture [`Leader`] has both. It applies commands
//! immediately, and its time moves only when a test moves it.

use std::time::Duration;

use palisade_core::command::{
    Acquire, AcquirePart, Bootstrap, Cancel, ClusterVersion, Command, Envelope, HoldOptions, LeaderReady,
    LockDelay, OpenSession, Wait,
};
use palisade_core::ids::{
    AcquisitionId, ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis,
    NodeId, Principal, RequestNumber, SessionId, Term, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::mode::Mode;
use palisade_core::reply::{Applied, EntryMeta, Reply};
use palisade_core::table::LockTable;
use palisade_core::token::TokenBase;
use palisade_host::Moment;

use super::LeaseClock;

mod deadlines;
mod large_expiries;
mod leading;
mod long_leases;
mod proposal_results;
mod sessions;
mod unnotified;

const TTL: Duration = Duration::from_secs(10);
/// The TTL plus the maximum clock drift.
const LEASE: Duration = Duration::from_millis(10_100);
const MILLISECOND: Duration = Duration::from_millis(1);

struct Leader {
    table: LockTable,
    clock: LeaseClock,
    now: Moment,
    /// The wall clock time of new entries.
    wall: WallTime,
    /// The number of sessions that were opened. It is also the byte that fills the key of the last one.
    keys: u8,
}

impl Leader {
    /// Returns the leader of a new cluster. Its token base is 0, so tokens and session IDs equal log indexes.
    fn ready() -> Self {
        let table = LockTable::new();
        let clock = LeaseClock::default();
        let now = Moment::from_nanos(1_000_000_000);
        let mut leader = Self { table, clock, now, wall: WallTime(1), keys: 0 };
        leader.apply(Command::Bootstrap(Bootstrap {
            cluster: ClusterId([1; 16]),
            name: ClusterName::new("test").expect("a valid name"),
            incarnation: Incarnation([2; 16]),
            limits: Limits::default(),
            token_base: TokenBase::default(),
            version: ClusterVersion::CURRENT,
            members: Vec::new(),
        }));
        leader.lead(1);
        leader
    }

    /// Makes this node the leader again, in a new term.
    fn lead(&mut self, term: u64) {
        self.apply(Command::LeaderReady(LeaderReady { term: Term(term), node: NodeId(1), nonce: term }));
        let epoch = self.table.header().applied;
        self.clock.lead(self.now, epoch, &self.table);
    }

    fn apply(&mut self, command: Command) -> Applied {
        let index = LogIndex(self.table.header().applied.0 + 1);
        let envelope = Envelope { wall: self.wall, node: NodeId(1), command, caller: None };
        let applied = self.table.apply(index, &envelope);
        let at = EntryMeta { index, wall: envelope.wall, node: envelope.node };
        self.clock.applied(self.now, at, &applied, &self.table);
        applied
    }

    fn open_with(&mut self, ttl: Duration) -> SessionId {
        self.keys += 1;
        let ttl = Millis(u64::try_from(ttl.as_millis()).expect("the value is small enough"));
        match self.apply(open(self.keys, ttl)).reply {
            Reply::SessionOpened { session, .. } => session,
            other => panic!("{other:?}"),
        }
    }

    fn open(&mut self) -> SessionId {
        self.open_with(TTL)
    }

    /// Receives a command of a session, and commits it immediately.
    fn command(&mut self, session: SessionId, number: u64) {
        let activity = self.clock.begin_activity(session, self.now).expect("the session is not expiring");
        self.apply(cancel(session, number));
        self.clock.end_request(activity, Some(self.table.header().applied));
    }

    /// Requests `lock()` exclusively. `number` is the request number, and `delay` is the lock-delay in milliseconds.
    fn acquire(&mut self, session: SessionId, number: u64, wait: Wait, delay: u64) -> Reply {
        let part = AcquirePart {
            lock: lock(),
            mode: Mode::Exclusive,
            capacity: 1,
            slots: 1,
            delay: LockDelay::Explicit(Millis(delay)),
            fenced_by: Vec::new(),
        };
        let number = Some(RequestNumber(number));
        let first_incomplete = RequestNumber(0);
        let acquire = Acquire {
            session,
            number,
            first_incomplete,
            parts: vec![part],
            wait,
            task: None,
            options: HoldOptions::default(),
        };
        self.apply(Command::Acquire(acquire)).reply
    }

    /// Receives a keepalive, and confirms it immediately. Returns false if the session's expiry has been proposed.
    fn renew(&mut self, session: SessionId, received: Moment) -> bool {
        let begun = self.clock.begin_keepalive(session, received);
        begun.is_some_and(|(activity, _)| self.clock.confirm_keepalive(activity))
    }

    fn can_renew(&self, session: SessionId) -> bool {
        self.clock.timers.sessions.get(&session).is_some_and(|lease| lease.expiring.is_none())
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    /// Returns the commands that are due now, except for ticks, which are applied immediately.
    fn due(&mut self) -> Vec<Command> {
        let (ticks, due): (Vec<_>, Vec<_>) = self
            .clock
            .due(self.now, &self.table)
            .into_iter()
            .partition(|command| matches!(command, Command::Tick(_)));
        for tick in &ticks {
            self.apply(tick.clone());
            self.clock.committed(self.now, tick);
        }
        due
    }

    /// Applies the commands that are due now. Returns their number.
    fn apply_due(&mut self) -> usize {
        let commands = self.due();
        for command in &commands {
            self.apply(command.clone());
            self.clock.committed(self.now, command);
        }
        commands.len()
    }
}

fn lock() -> LockName {
    LockName::new("orders/7").expect("a valid name")
}

fn open(key: u8, ttl: Millis) -> Command {
    Command::OpenSession(OpenSession {
        key: KeyHash([key; 32]),
        principal: Principal::anonymous(),
        client: ClientName::unnamed(),
        ttl,
    })
}

/// Returns the command that cancels the request `number`: it ends the wait, or releases the lock if it was granted. Many tests
/// use it only as an arbitrary command, because each command renews its session.
fn cancel(session: SessionId, number: u64) -> Command {
    Command::Cancel(Cancel { acquisition: AcquisitionId { session, number: RequestNumber(number) } })
}

/// Returns the sessions that these commands expire.
fn expired(commands: &[Command]) -> Vec<SessionId> {
    let expiries = commands.iter().filter_map(|command| match command {
        Command::ExpireSessions(expire) => Some(expire),
        _ => None,
    });
    expiries.flat_map(|expire| &expire.sessions).map(|expiry| expiry.session).collect()
}
