//! Randomized tests of an adapter. In each *run*, three holders compete for one lock and write to the real resource. Meanwhile,
//! they are paused or disconnected at random, and their clocks jump. Read `check` first, then `Run::simulate`.
//!
//! The resource (`Subject`) stores a list of text lines, and each write appends one line.
//!
//! The cluster and the time are simulated, so a seed determines the whole run. In each step, one holder does one thing: it opens
//! a session, claims, sends a write, or closes its session. It can be paused between any two steps. Writes can also arrive late,
//! which has the same effect as a pause between the check of the local lease and the write.
//!
//! A run finds two kinds of errors. It looks only at the accepted writes, and doesn't rely on the high-water marks:
//!
//! - a *stale write*: it was accepted although the resource had accepted a higher token before;
//! - a *lost update*: another holder wrote between the claim and the accepted write, which is therefore based on old data.

mod coordinator;
mod random;

use palisade_core::ids::LockName;
use palisade_core::token::Token;

use self::coordinator::{Coordinator, TTL};
use self::random::Random;
use super::{SigningCluster, Subject};
use crate::error::FenceError;
use crate::fence::Scope;

/// Number of consecutive runs that use the same resource. Each run ends by reading all lines, so the resource must stay small.
const RUNS_PER_SUBJECT: u64 = 20;
const HOLDERS: usize = 3;
/// Number of steps in a run.
const STEPS: u64 = 120;
/// Maximum time between two steps in ms.
const STEP_MAX: u64 = 1_200;
const WRITES_PER_GRANT: u64 = 4;
const LOCK: &str = "runs/one";

/// The results of the runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunStats {
    /// Number of completed runs.
    pub runs: u64,
    /// Accepted writes.
    pub accepted: u64,
    /// Writes that were accepted after a higher token. Must be 0 with a fence.
    pub stale_accepted: u64,
    /// Accepted writes that were based on old data. Must be 0 with a fence.
    pub lost_updates: u64,
    /// Claims and writes that were rejected as stale.
    pub rejected: u64,
    /// Pauses that lasted longer than a lease.
    pub pauses: u64,
    /// Disconnections of a holder from the cluster. Its writes can still arrive, but some take longer.
    pub partitions: u64,
    /// Changes of a holder's clock.
    pub clock_steps: u64,
}

/// Says whether the holders of a run use the fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Path {
    /// Each claim and write is checked.
    Fenced,
    /// Nothing is checked.
    Unfenced,
}

/// Executes `count` runs with the fence and up to 100 without it. Returns the results of both.
///
/// Panics if a stale write or a lost update happens with the fence, or if one of the two never happens without it.
pub fn check<S: Subject>(make: impl Fn(Scope) -> S, count: u64) -> (RunStats, RunStats) {
    let fenced = play(&make, Path::Fenced, 1..=count);
    assert_eq!((fenced.runs, fenced.stale_accepted, fenced.lost_updates), (count, 0, 0), "{fenced:?}");
    assert!(
        fenced.rejected > 0 && fenced.accepted > 0,
        "no write was accepted, or none was rejected: {fenced:?}"
    );
    assert!(fenced.pauses > 0 && fenced.partitions > 0 && fenced.clock_steps > 0, "{fenced:?}");
    let unfenced = play(&make, Path::Unfenced, 1..=count.min(100));
    assert!(
        unfenced.stale_accepted > 0 && unfenced.lost_updates > 0,
        "the runs find no errors without a fence, so they test nothing: {unfenced:?}"
    );
    (fenced, unfenced)
}

/// Executes one run per seed. `make` creates an empty resource.
pub fn play<S: Subject>(
    make: impl Fn(Scope) -> S,
    path: Path,
    seeds: impl IntoIterator<Item = u64>,
) -> RunStats {
    let mut stats = RunStats::default();
    let mut seeds = seeds.into_iter().peekable();
    while seeds.peek().is_some() {
        let mut run = Run::new(&make, path);
        for seed in seeds.by_ref().take(usize::try_from(RUNS_PER_SUBJECT).unwrap_or(1)) {
            run.simulate(seed, &mut stats);
        }
    }
    stats
}

/// The state of the simulation. Up to `RUNS_PER_SUBJECT` runs use it one after another.
struct Run<S> {
    cluster: SigningCluster,
    coordinator: Coordinator,
    subject: S,
    path: Path,
    /// The simulated time in ms.
    now: u64,
    /// The highest token of all accepted claims and writes. Without the fence, each claim counts as accepted.
    highest_token: u64,
    /// The accepted lines, in order.
    expected: Vec<String>,
    holders: Vec<Holder>,
    in_flight: Vec<Message>,
}

#[derive(Default)]
struct Holder {
    session: Option<u64>,
    /// `None` before the claim.
    claimed: Option<Claim>,
    /// Number of writes under the current grant.
    written: u64,
    /// The time of the last keepalive.
    last_keepalive: u64,
    /// The end of the local lease, by the holder's own clock.
    local_lease_end: i64,
    /// The difference between the holder's clock and the simulated time in ms.
    clock_offset: i64,
    paused_until: u64,
    disconnected_until: u64,
}

#[derive(Clone, Copy)]
struct Claim {
    token: Token,
    /// The number of lines that the holder has read, plus its own writes since then.
    lines: usize,
}

/// A write that hasn't reached the resource yet.
struct Message {
    holder: usize,
    arrives: u64,
    token: Token,
    /// The number of lines that the holder knew when it sent the write.
    lines: usize,
    text: String,
}

impl<S: Subject> Run<S> {
    fn new(make: &impl Fn(Scope) -> S, path: Path) -> Self {
        let cluster = SigningCluster::new(1);
        let lock = LockName::new(LOCK).expect("the name is valid");
        Self {
            coordinator: Coordinator::default(),
            subject: make(Scope::new(cluster.id(), lock)),
            cluster,
            path,
            now: 0,
            highest_token: 0,
            expected: Vec::new(),
            holders: Vec::new(),
            in_flight: Vec::new(),
        }
    }

    /// Executes one run, and checks at the end that the resource contains exactly the accepted writes.
    fn simulate(&mut self, seed: u64, stats: &mut RunStats) {
        let mut random = Random::new(seed);
        // The holders of the previous run are gone, but their writes may still arrive.
        self.holders =
            (0..HOLDERS).map(|_| Holder { last_keepalive: self.now, ..Holder::default() }).collect();
        for _ in 0..STEPS {
            self.now += 1 + random.below(STEP_MAX);
            self.coordinator.expire(self.now);
            self.deliver(stats);
            let index = usize::try_from(random.below(HOLDERS as u64)).unwrap_or(0);
            self.inject_faults(index, &mut random, stats);
            if self.holders[index].paused_until <= self.now {
                self.step(index, &mut random, stats);
            }
        }
        stats.runs += 1;
        assert_eq!(
            self.subject.lines(),
            self.expected,
            "seed {seed}: the resource must contain exactly the accepted lines"
        );
    }

    /// Sometimes pauses the holder, disconnects it, or changes its clock.
    fn inject_faults(&mut self, index: usize, random: &mut Random, stats: &mut RunStats) {
        let (now, holder) = (self.now, &mut self.holders[index]);
        if random.once_in(10) {
            holder.paused_until = now + random.below(3 * TTL);
            stats.pauses += u64::from(holder.paused_until > now + TTL);
        }
        if random.once_in(12) {
            holder.disconnected_until = now + random.below(3 * TTL);
            stats.partitions += 1;
        }
        if random.once_in(12) {
            holder.clock_offset += random.below(20 * TTL).cast_signed() - (10 * TTL).cast_signed();
            stats.clock_steps += 1;
        }
    }

    /// Lets the holder do the next thing: open a session, claim, write, or close the session.
    fn step(&mut self, index: usize, random: &mut Random, stats: &mut RunStats) {
        let now = self.now;
        let holder = &mut self.holders[index];
        let reachable = holder.disconnected_until <= now;
        let clock = now.cast_signed() + holder.clock_offset;
        let Some(session) = holder.session else {
            if reachable {
                holder.session = Some(self.coordinator.open_session(now));
                holder.local_lease_end = clock + TTL.cast_signed();
            }
            return;
        };
        if reachable && now >= holder.last_keepalive + TTL / 4 {
            // If the session has ended, this holder ignores it and works until its local lease ends. That is deliberate, because
            // it causes more stale writes.
            holder.last_keepalive = now;
            if self.coordinator.keep_alive(session, now) {
                holder.local_lease_end = clock + TTL.cast_signed();
            }
        }
        // The holder uses its own clock, which may be wrong.
        if clock >= holder.local_lease_end {
            return self.start_over(index);
        }
        let Some(token) = self.coordinator.granted(session) else { return };
        let Some(claimed) = holder.claimed else { return self.claim(index, token, stats) };
        if holder.written == WRITES_PER_GRANT {
            if reachable {
                self.coordinator.close_session(session);
            }
            return self.start_over(index);
        }
        holder.written += 1;
        holder.claimed = Some(Claim { lines: claimed.lines + 1, ..claimed });
        // Half of the writes arrive immediately. The others are late, and even later if the holder is disconnected.
        let delay = if reachable { random.below(TTL / 8) } else { random.below(3 * TTL) };
        let text = format!("{}.{}", token, holder.written);
        let arrives = now + if random.once_in(2) { 0 } else { delay };
        self.in_flight.push(Message { holder: index, arrives, token, lines: claimed.lines, text });
        self.deliver(stats);
    }

    /// Forgets session and claim. The holder opens a new session in its next step.
    fn start_over(&mut self, index: usize) {
        let holder = &mut self.holders[index];
        (holder.session, holder.claimed, holder.written) = (None, None, 0);
    }

    fn claim(&mut self, index: usize, token: Token, stats: &mut RunStats) {
        let outcome = match self.path {
            Path::Fenced => self.subject.claim(&self.cluster.exclusive(LOCK, token.get())),
            Path::Unfenced => Ok(()),
        };
        match outcome {
            Ok(()) => {
                self.highest_token = self.highest_token.max(token.get());
                self.holders[index].claimed = Some(Claim { token, lines: self.expected.len() });
            }
            Err(error) => self.handle_rejection(index, &error, stats),
        }
    }

    fn handle_rejection(&mut self, index: usize, error: &FenceError, stats: &mut RunStats) {
        assert!(error.is_stale(), "the resource failed: {error}");
        stats.rejected += 1;
        self.start_over(index);
    }

    /// Delivers all writes whose time has come, in order.
    fn deliver(&mut self, stats: &mut RunStats) {
        self.in_flight.sort_by_key(|message| message.arrives);
        let due = self.in_flight.partition_point(|message| message.arrives <= self.now);
        for message in self.in_flight.drain(..due).collect::<Vec<_>>() {
            self.arrive(message, stats);
        }
    }

    fn arrive(&mut self, message: Message, stats: &mut RunStats) {
        let Message { holder, token, lines, text, .. } = message;
        let outcome = match self.path {
            Path::Fenced => self.subject.append(&self.cluster.exclusive(LOCK, token.get()), &text),
            Path::Unfenced => {
                self.subject.append_without_fence(&text);
                Ok(())
            }
        };
        match outcome {
            Ok(()) => {
                stats.accepted += 1;
                stats.stale_accepted += u64::from(token.get() < self.highest_token);
                // The holder expected the resource to have `lines` lines. Any further line from another holder means a lost
                // update. Further lines with its own token are harmless: its own writes can arrive out of order.
                let others =
                    self.expected.iter().skip(lines).any(|line| !line.starts_with(&format!("{token}.")));
                stats.lost_updates += u64::from(others);
                self.highest_token = self.highest_token.max(token.get());
                self.expected.push(text);
            }
            Err(error) => {
                // The holder may have started over since it sent this write. Then the rejection doesn't affect it.
                let is_current = self.holders[holder].claimed.is_some_and(|claimed| claimed.token == token);
                if is_current {
                    self.handle_rejection(holder, &error, stats);
                } else {
                    assert!(error.is_stale(), "the resource failed: {error}");
                    stats.rejected += 1;
                }
            }
        }
    }
}
