//! Records what happens in a test run, and checks that it was correct. The simulation and the tests of real processes both use it.
//!
//! Nodes report each log entry that they apply, and clients report each [`Call`]. All times are from one clock, which no node
//! and no client of a simulation can read. [`History::check`] then takes three steps:
//!
//! 1. `replay` applies the committed log to the [reference](crate::model), which must compute the same replies and events as the
//!    nodes. The result is a `Timeline`: which hold and lock-delay began and ended when.
//! 2. `replies` compares what each client was told with the timeline, between the start and the end of its call.
//! 3. `safety` checks leases, lock-delays and writes.
//!
//! Without a log, [`History::check_calls`] can still compare the calls with each other.
//!
//! Comments such as "invariant 9" refer to the numbers in section 15 of docs/internals/spec.md.

mod call;
mod files;
mod observed;
mod replay;
mod replies;
mod safety;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_core::command::Envelope;
use palisade_core::ids::LogIndex;
use palisade_core::reply::Applied;
use palisade_core::table::LockTable;

pub use self::call::{Call, Hold, Told, WatchedEvent};

/// A committed log entry.
#[derive(Debug)]
struct Entry {
    envelope: Envelope,
    applied: Applied,
    /// When the first node applied it. No client can have known its result earlier.
    at: Duration,
}

/// Everything that was reported in a run.
#[derive(Debug)]
pub struct History {
    /// The lowest speed that a clock may have had, where 1 is the speed of the clock of this history.
    slowest_clock: f64,
    log: BTreeMap<LogIndex, Entry>,
    /// Copies of the whole lock table, by the index of their last applied entry. Each is from the first node that
    /// reported it.
    states: BTreeMap<LogIndex, LockTable>,
    calls: Vec<Call>,
    violations: Vec<String>,
}

/// The result of [`History::check`].
#[derive(Debug, Default)]
pub struct Verdict {
    /// Empty if the run was correct.
    pub violations: Vec<String>,
    /// How often each kind of command, reply and end of a hold occurred. A check proves nothing about kinds that are missing.
    pub counts: BTreeMap<String, usize>,
}

impl History {
    /// Leases and lock-delays must also last long enough for a clock with the speed `slowest_clock`. Pass 1 if all clocks are
    /// the same.
    pub fn new(slowest_clock: f64) -> Self {
        let (log, states) = Default::default();
        Self { slowest_clock, log, states, calls: Vec::new(), violations: Vec::new() }
    }

    /// Records an applied entry. It must be the same on all nodes, also after their restarts (invariants 2 and 10).
    pub fn applied(
        &mut self,
        node: &str,
        at: Duration,
        index: LogIndex,
        envelope: &Envelope,
        applied: &Applied,
    ) {
        let new = || Entry { envelope: envelope.clone(), applied: applied.clone(), at };
        let seen = self.log.entry(index).or_insert_with(new);
        seen.at = seen.at.min(at);
        if (&seen.envelope, &seen.applied) != (envelope, applied) {
            self.violations.push(format!("{node} applied entry {index} as {:?}, another as {seen:?}", new()));
        }
    }

    /// Records the whole lock table of a node. It must be valid, and equal on all nodes that have applied the same
    /// entries (invariant 10).
    pub fn state(&mut self, node: &str, table: &LockTable) {
        let index = table.header().applied;
        match self.states.get(&index) {
            Some(seen) if seen == table => {}
            Some(_) => self.violations.push(format!("{node} and another node differ at entry {index}")),
            None => {
                if let Err(why) = table.check_invariants() {
                    self.violations.push(format!("{node} at entry {index}: {why}"));
                }
                self.states.insert(index, table.clone());
            }
        }
    }

    /// Records a call. The writes at a resource must come in the order in which it has decided on them.
    pub fn called(&mut self, call: Call) {
        self.calls.push(call);
    }

    /// Records an error that a client found.
    pub fn violation(&mut self, error: String) {
        self.violations.push(error);
    }

    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// Returns the number of applied log entries.
    pub fn entries(&self) -> usize {
        self.log.len()
    }

    pub fn check(&self) -> Verdict {
        let mut verdict = Verdict { violations: self.violations.clone(), ..Verdict::default() };
        match replay::replay(&self.log) {
            Ok(timeline) => {
                let wrong = self.calls.iter().filter_map(|call| {
                    let why = replies::check(call, &timeline).err()?;
                    Some(format!("{why}: {call:?}"))
                });
                verdict.violations.extend(wrong);
                verdict.violations.extend(safety::check(&self.calls, &timeline, self.slowest_clock));
                let ends = timeline.holds().filter_map(|(_, held)| held.end);
                verdict.count(ends.map(|(_, how)| format!("hold ended: {how:?}")));
            }
            Err(why) => verdict.violations.push(why),
        }
        verdict.count(self.log.values().map(|entry| format!("command: {}", entry.envelope.command)));
        verdict.count(self.calls.iter().map(|call| format!("told: {}", call.told.name())));
        verdict
    }

    /// Returns the contradictions among the calls alone. No admin may have ended a hold.
    pub fn check_calls(&self) -> Vec<String> {
        observed::check(&self.calls)
    }

    /// Returns a hash of all entries and calls. Tests compare it to check that the same seed gives the same run.
    pub fn hash(&self) -> u64 {
        use std::hash::{Hash, Hasher};
        let mut hasher = Fnv(0xcbf2_9ce4_8422_2325);
        format!("{:?}{:?}", self.log, self.calls).hash(&mut hasher);
        hasher.finish()
    }
}

impl Verdict {
    fn count(&mut self, kinds: impl Iterator<Item = String>) {
        kinds.for_each(|kind| *self.counts.entry(kind).or_default() += 1);
    }
}

/// The FNV-1a hash. The hash of the standard library can change with each version of Rust.
struct Fnv(u64);

impl std::hash::Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
