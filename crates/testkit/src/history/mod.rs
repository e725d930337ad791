//! Records what happens in a test run, and checks that it was correct.
//!
//! Nodes report the events of each applied log entry. Clients report their grants, and their writes to a protected
//! resource. [`History::check`] compares both with the invariants in docs/spec.md, section 15, for exclusive locks.
//! Comments such as "invariant 9" refer to the numbers in that section.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use palisade_core::event::{Event, LockEvent};
use palisade_core::ids::{AcquisitionId, LockName, LogIndex, Slot};
use palisade_core::table::LockTable;
use palisade_core::token::Token;

/// A grant that a client received, and the time for which the client used it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub client: usize,
    pub lock: LockName,
    pub token: Token,
    pub acquisition: AcquisitionId,
    /// When the client received the grant, as the time since the start of the run.
    pub from: Duration,
    /// When the client released the lock or its local lease ended. `None` while it holds the lock.
    pub until: Option<Duration>,
}

/// A write to a protected resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub lock: LockName,
    pub token: Token,
    pub accepted: bool,
}

/// Everything that was reported in a run.
#[derive(Debug, Default)]
pub struct History {
    /// The events of each entry, from the first node that applied it.
    log: BTreeMap<LogIndex, Vec<Event>>,
    /// Copies of the whole lock table, by the index of their last applied entry. Each is from the first node that
    /// reported it.
    states: BTreeMap<LogIndex, LockTable>,
    held: Vec<Held>,
    writes: Vec<Write>,
    violations: Vec<String>,
}

impl History {
    /// Records an applied entry. Its events must be the same on all nodes.
    pub fn applied(&mut self, node: &str, index: LogIndex, events: &[Event]) {
        match self.log.get(&index) {
            None => {
                self.log.insert(index, events.to_vec());
            }
            Some(seen) if seen.as_slice() == events => {}
            Some(seen) => {
                self.violations
                    .push(format!("{node} applied entry {index} as {events:?}, another as {seen:?}"));
            }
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

    /// Records a grant that a client received. Returns its number for [`stopped`](Self::stopped).
    pub fn granted(&mut self, held: Held) -> usize {
        self.held.push(held);
        self.held.len() - 1
    }

    /// Records that the client no longer uses the grant.
    pub fn stopped(&mut self, grant: usize, until: Duration) {
        let held = &mut self.held[grant];
        held.until = Some(held.until.map_or(until, |earlier| earlier.min(until)));
    }

    pub fn wrote(&mut self, write: Write) {
        self.writes.push(write);
    }

    /// Records an error that a client found.
    pub fn violation(&mut self, error: String) {
        self.violations.push(error);
    }

    /// Returns the number of grants that clients received.
    pub fn grants(&self) -> usize {
        self.held.len()
    }

    /// Returns the number of rejected writes.
    pub fn rejected(&self) -> usize {
        self.writes.iter().filter(|write| !write.accepted).count()
    }

    /// Returns the number of applied log entries.
    pub fn entries(&self) -> usize {
        self.log.len()
    }

    /// Returns all errors of the run.
    pub fn check(&self) -> Vec<String> {
        let mut errors = self.violations.clone();
        self.check_tenures(&mut errors);
        self.check_acknowledged(&mut errors);
        self.check_local_leases(&mut errors);
        self.check_writes(&mut errors);
        errors
    }

    /// Checks that the holds of a slot don't overlap, that tokens increase, and that an acquisition gets a slot only
    /// once (invariants 1 and 3).
    fn check_tenures(&self, errors: &mut Vec<String>) {
        let mut holders: BTreeMap<(LockName, Slot), (AcquisitionId, Token)> = BTreeMap::new();
        let mut last: BTreeMap<(LockName, Slot), Token> = BTreeMap::new();
        let mut granted: BTreeSet<(AcquisitionId, LockName, Slot)> = BTreeSet::new();
        for (index, events) in &self.log {
            for event in events {
                match event {
                    Event::Lock(LockEvent::Granted { grant, .. }) => {
                        for part in &grant.parts {
                            let slot = (part.lock.clone(), part.slot);
                            if let Some(holder) =
                                holders.insert(slot.clone(), (grant.acquisition, part.token))
                            {
                                let id = grant.acquisition;
                                errors.push(format!(
                                    "entry {index} grants {} to {id}, but {holder:?} still holds it",
                                    part.lock
                                ));
                            }
                            if last.insert(slot, part.token).is_some_and(|before| before >= part.token) {
                                errors.push(format!(
                                    "entry {index}: the new token {} of {} is not higher than the previous one",
                                    part.token, part.lock
                                ));
                            }
                            if !granted.insert((grant.acquisition, part.lock.clone(), part.slot)) {
                                errors.push(format!(
                                    "entry {index}: {} gets {} for the second time",
                                    grant.acquisition, part.lock
                                ));
                            }
                        }
                    }
                    // The match guard has a side effect: it removes the holder from `holders`, also if this arm is not
                    // taken.
                    Event::Lock(LockEvent::HoldEnded { acquisition, lock, slot, token, .. })
                        if holders.remove(&(lock.clone(), *slot)) != Some((*acquisition, *token)) =>
                    {
                        errors
                            .push(format!("entry {index}: {acquisition} loses {lock}, but did not hold it"));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Checks that the log contains all grants that clients received (invariant 2).
    fn check_acknowledged(&self, errors: &mut Vec<String>) {
        let mut tokens: BTreeMap<(LockName, Token), AcquisitionId> = BTreeMap::new();
        for event in self.log.values().flatten() {
            if let Event::Lock(LockEvent::Granted { grant, .. }) = event {
                for part in &grant.parts {
                    tokens.insert((part.lock.clone(), part.token), grant.acquisition);
                }
            }
        }
        for held in &self.held {
            match tokens.get(&(held.lock.clone(), held.token)) {
                Some(id) if *id == held.acquisition => {}
                other => errors.push(format!("a client received {held:?}, but the log contains {other:?}")),
            }
        }
    }

    /// Checks that two clients never hold a lock at the same time according to their local leases (invariants 5 and 6).
    fn check_local_leases(&self, errors: &mut Vec<String>) {
        let mut by_lock: BTreeMap<&LockName, Vec<&Held>> = BTreeMap::new();
        for held in &self.held {
            by_lock.entry(&held.lock).or_default().push(held);
        }
        for holds in by_lock.values_mut() {
            holds.sort_by_key(|held| held.from);
            for pair in holds.windows(2) {
                let until = pair[0].until.unwrap_or(Duration::MAX);
                if pair[1].from < until {
                    errors.push(format!("{:?} and {:?} overlap", pair[0], pair[1]));
                }
            }
        }
    }

    /// Checks that the tokens of accepted writes never decrease (invariant 9).
    fn check_writes(&self, errors: &mut Vec<String>) {
        let mut high_water_marks: BTreeMap<&LockName, Token> = BTreeMap::new();
        for write in self.writes.iter().filter(|write| write.accepted) {
            let mark = high_water_marks.entry(&write.lock).or_insert(write.token);
            if write.token < *mark {
                errors.push(format!("{write:?} was accepted after token {mark}"));
            }
            *mark = (*mark).max(write.token);
        }
    }

    /// Returns a hash of all events, grants and writes. Tests compare it to check that the same seed gives the same
    /// run.
    pub fn hash(&self) -> u64 {
        use std::hash::{Hash, Hasher};
        let mut hasher = Fnv(0xcbf2_9ce4_8422_2325);
        format!("{:?}{:?}{:?}", self.log, self.held, self.writes).hash(&mut hasher);
        hasher.finish()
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
