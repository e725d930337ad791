//! Measures how many commands per second the lock table applies, with one thread and without disk and network.
//!
//! Run it with `cargo bench --bench apply`. Each line shows the median of several runs, and the slowest and the fastest
//! one. The benchmark fails if the table doesn't grant or release a lock as expected, but never because it is slow.

use std::collections::VecDeque;
use std::hint::black_box;
use std::time::{Duration, Instant};

use palisade_core::command::{
    Acquire, AcquirePart, Bootstrap, ClusterVersion, Command, Envelope, HoldOptions, LeaderReady, LockDelay,
    Member, OpenSession, Release, Wait,
};
use palisade_core::event::{Event, LockEvent};
use palisade_core::ids::{
    AcquisitionId, ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, Millis,
    NodeId, NodeName, Principal, RequestNumber, SessionId, Term, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::mode::Mode;
use palisade_core::reply::{Applied, Reply};
use palisade_core::table::LockTable;
use palisade_core::token::{Token, TokenBase};
use palisade_raft::codec::log::{decode_command, encode_command};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of measured runs.
const RUNS: usize = 7;
/// Number of commands in each run.
const COMMANDS: u64 = 100_000;
/// Number of sessions whose requests are measured. They acquire locks in turn.
const SESSIONS: usize = 64;
/// Before the measurement, additional sessions fill the table with held locks. Each of them acquires this many.
const HELD_PER_SESSION: u64 = 10_000;

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    println!("{:<52} {:>13} {:>27}", "apply, one thread", "commands/s", "slowest – fastest run");
    for existing in [1, 10_000, 1_000_000] {
        let mut bench = Bench::new(existing)?;
        report(&format!("acquire and release, {existing} locks held"), || bench.own_locks())?;
        report(&format!("decode, acquire and release, {existing} locks held"), || bench.decode_and_apply())?;
        report(&format!("release to a waiter, {existing} locks held"), || bench.release_to_waiter())?;
    }
    Ok(())
}

/// Calls `run` several times and prints its rates. Each call must apply `COMMANDS` commands and return the time for that.
fn report(name: &str, mut run: impl FnMut() -> Result<Duration, Failure>) -> Result<(), Failure> {
    // The first run isn't counted, because the caches are still cold.
    run()?;
    let mut rates = (0..RUNS)
        .map(|_| Ok(COMMANDS as f64 / run()?.as_secs_f64()))
        .collect::<Result<Vec<f64>, Failure>>()?;
    rates.sort_by(f64::total_cmp);
    let (slowest, median, fastest) = (rates[0], rates[RUNS / 2], rates[RUNS - 1]);
    println!("{name:<52} {median:>13.0} {slowest:>12.0} – {fastest:>12.0}");
    Ok(())
}

/// A lock table and the state of its clients.
struct Bench {
    table: LockTable,
    /// Log index of the last applied command.
    index: u64,
    sessions: Vec<SessionId>,
    /// The last request number of each session in `sessions`.
    request_numbers: Vec<u64>,
    /// The number of sessions that were opened so far. Each session's key is made from it.
    opened: u64,
}

impl Bench {
    /// Creates a table in which `existing` locks are already held, to see whether they make other requests slower.
    fn new(existing: u64) -> Result<Self, Failure> {
        let mut bench = Self {
            table: LockTable::new(),
            index: 0,
            sessions: Vec::new(),
            request_numbers: vec![0; SESSIONS],
            opened: 0,
        };
        bench.apply(Command::Bootstrap(Bootstrap {
            cluster: ClusterId([1; 16]),
            name: ClusterName::new("bench")?,
            incarnation: Incarnation([2; 16]),
            limits: Limits::default(),
            token_base: TokenBase::default(),
            version: ClusterVersion::CURRENT,
            members: vec![Member { node: NodeId(1), name: NodeName::new("n1")? }],
        }));
        bench.apply(Command::LeaderReady(LeaderReady { term: Term(1), node: NodeId(1), nonce: 1 }));
        let mut holder = None;
        for at in 0..existing {
            if at % HELD_PER_SESSION == 0 {
                holder = Some(bench.open()?);
            }
            let holder = holder.ok_or("no holder")?;
            let lock = LockName::new(&format!("held/{at}"))?;
            granted(&bench.apply(acquire(holder, at % HELD_PER_SESSION + 1, lock)))?;
        }
        bench.sessions = (0..SESSIONS).map(|_| bench.open()).collect::<Result<_, _>>()?;
        Ok(bench)
    }

    fn apply(&mut self, command: Command) -> Applied {
        self.index += 1;
        let envelope = Envelope { wall: WallTime(self.index), node: NodeId(1), command, caller: None };
        self.table.apply(LogIndex(self.index), black_box(&envelope))
    }

    fn open(&mut self) -> Result<SessionId, Failure> {
        self.opened += 1;
        // Each session needs its own key. For a known key, the table would return the same session again.
        let mut secret = [0; 32];
        secret[..8].copy_from_slice(&self.opened.to_be_bytes());
        let open = OpenSession {
            key: KeyHash(secret),
            principal: Principal::anonymous(),
            client: ClientName::new("bench")?,
            ttl: Millis(10_000),
        };
        match self.apply(Command::OpenSession(open)).reply {
            Reply::SessionOpened { session, .. } => Ok(session),
            other => Err(format!("could not open a session: {other:?}").into()),
        }
    }

    /// Each session in turn acquires and releases its own lock.
    fn own_locks(&mut self) -> Result<Duration, Failure> {
        let locks =
            (0..SESSIONS).map(|at| LockName::new(&format!("own/{at}"))).collect::<Result<Vec<_>, _>>()?;
        let began = Instant::now();
        for turn in 0..COMMANDS / 2 {
            let at = turn as usize % SESSIONS;
            let number = self.next_number(at);
            let token = granted(&self.apply(acquire(self.sessions[at], number, locks[at].clone())))?;
            released(&self.apply(release(self.sessions[at], number, token)))?;
        }
        Ok(began.elapsed())
    }

    /// Measures the same requests as `own_locks`, and also decodes each command from its log entry, as a node does.
    fn decode_and_apply(&mut self) -> Result<Duration, Failure> {
        let mut log = Vec::with_capacity(COMMANDS as usize);
        for turn in 0..COMMANDS / 2 {
            let at = turn as usize % SESSIONS;
            let number = self.next_number(at);
            let lock = LockName::new(&format!("own/{at}"))?;
            // The release is encoded before the lock is granted, so its token must be known. With a token base of 0, it
            // is the log index of the acquire command.
            let token = Token::new(self.index + 2 * turn + 1).ok_or("no token")?;
            for command in
                [acquire(self.sessions[at], number, lock), release(self.sessions[at], number, token)]
            {
                log.push(encode_command(&Envelope {
                    wall: WallTime(turn),
                    node: NodeId(1),
                    command,
                    caller: None,
                }));
            }
        }
        let began = Instant::now();
        for (turn, bytes) in log.iter().enumerate() {
            self.index += 1;
            let applied = self.table.apply(LogIndex(self.index), &decode_command(bytes)?);
            match turn % 2 {
                0 => _ = granted(&applied)?,
                _ => released(&applied)?,
            }
        }
        Ok(began.elapsed())
    }

    /// All sessions wait for the same lock. Each holder releases it and joins the queue again.
    fn release_to_waiter(&mut self) -> Result<Duration, Failure> {
        let lock = LockName::new("shared")?;
        let mut queue = VecDeque::new();
        let mut token = None;
        for at in 0..SESSIONS {
            let number = self.next_number(at);
            let applied = self.apply(acquire(self.sessions[at], number, lock.clone()));
            token = token.or(granted(&applied).ok());
            queue.push_back((at, number));
        }
        let mut token = token.ok_or("nobody holds the lock")?;
        let began = Instant::now();
        for _ in 0..COMMANDS / 2 {
            let (at, number) = queue.pop_front().ok_or("nobody waits for the lock")?;
            let applied = self.apply(release(self.sessions[at], number, token));
            released(&applied)?;
            token = next_token(&applied, token)?;
            let number = self.next_number(at);
            black_box(self.apply(acquire(self.sessions[at], number, lock.clone())));
            queue.push_back((at, number));
        }
        let took = began.elapsed();
        // Leave the lock free for the next run. Each release grants it to the next session in `queue`.
        for (at, number) in queue {
            let applied = self.apply(release(self.sessions[at], number, token));
            token = next_token(&applied, token).unwrap_or(token);
        }
        Ok(took)
    }

    /// Returns a new request number for the session at index `at`.
    fn next_number(&mut self, at: usize) -> u64 {
        self.request_numbers[at] += 1;
        self.request_numbers[at]
    }
}

fn acquire(session: SessionId, number: u64, lock: LockName) -> Command {
    let part = AcquirePart {
        lock,
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay: LockDelay::Default(Millis(15_000)),
        fenced_by: Vec::new(),
    };
    Command::Acquire(Acquire {
        session,
        number: Some(RequestNumber(number)),
        // Like a real client, say that no earlier request will be retried. So the table can forget their results.
        first_incomplete: RequestNumber(number),
        parts: vec![part],
        wait: Wait::Unlimited,
        task: None,
        options: HoldOptions::default(),
    })
}

fn release(session: SessionId, number: u64, token: Token) -> Command {
    let acquisition = AcquisitionId { session, number: RequestNumber(number) };
    Command::Release(Release { acquisition, part: None, token })
}

fn granted(applied: &Applied) -> Result<Token, Failure> {
    match &applied.reply {
        Reply::Granted(grant) => Ok(grant.parts.first().ok_or("the grant is empty")?.token),
        other => Err(format!("not granted: {other:?}").into()),
    }
}

fn released(applied: &Applied) -> Result<(), Failure> {
    match &applied.reply {
        Reply::Released(_) => Ok(()),
        other => Err(format!("not released: {other:?}").into()),
    }
}

/// Returns the token of the waiter that got the released lock. Fails unless it is higher than `before`.
fn next_token(applied: &Applied, before: Token) -> Result<Token, Failure> {
    let granted = applied.events.iter().find_map(|event| match event {
        Event::Lock(LockEvent::Granted { grant, waited: true }) => grant.parts.first().map(|part| part.token),
        _ => None,
    });
    match granted {
        Some(token) if token > before => Ok(token),
        other => Err(format!("the token after {before:?} is {other:?}").into()),
    }
}
