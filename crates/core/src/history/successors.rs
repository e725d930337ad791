//! Remembers the next holder after each lost hold, for as long as the history has the lost one.
//!
//! The tenures of a slot follow each other. So the first hold that ends there with a higher token belongs to the next tenure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use super::EndedHold;
use crate::ids::{AcquisitionId, ClientName, LockName, LogIndex, Slot, WallTime};
use crate::session::shard_of;
use crate::token::Token;

/// The holder that got a slot after another one had lost it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextHolder {
    pub acquisition: AcquisitionId,
    pub client: ClientName,
    pub token: Token,
    /// The entry that granted the lock.
    pub grant: LogIndex,
    /// The wall clock time of that entry.
    pub granted_at: WallTime,
}

/// What the history knows about the time after a lost hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The next hold has ended, too.
    Ended(NextHolder),
    /// No later tenure has ended. So the next holder still holds the slot, or there is none yet.
    NotEnded,
    /// Later holds were forgotten below cluster version 6, and the next one may have been among them.
    Forgotten,
}

/// The lock, the slot, the token and the sequence number of a lost hold.
type Key = (LockName, Slot, u64, u64);

fn key_of(hold: &EndedHold) -> Key {
    (hold.lock.clone(), hold.slot, hold.token.get(), hold.number)
}

/// Returns the keys of the earlier tenures of a hold's slot.
fn keys_before(hold: &EndedHold) -> Range<Key> {
    (hold.lock.clone(), hold.slot, 0, 0)..(hold.lock.clone(), hold.slot, hold.token.get(), 0)
}

/// Within a slot, the lost holds without a next holder come last.
type Entries = BTreeMap<Key, Next>;
/// The box halves the size of the map's nodes, and so of their copies.
type Next = Option<Box<NextHolder>>;

/// The entries take 7 MB or more at the default limits. If a change during a snapshot copied all of them, the copies would
/// fragment the heap until it had twice that size.
const SHARDS: usize = 1_024;

/// The entries, by the shard of their lock. A clone shares each shard until it changes. Invariant: no shard is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Entries")]
pub(super) struct Successors(BTreeMap<usize, Arc<Entries>>);

impl Successors {
    fn shard(&self, lock: &LockName) -> Option<&Entries> {
        self.0.get(&shard_of(lock, SHARDS)).map(Arc::as_ref)
    }

    fn shard_mut(&mut self, lock: &LockName) -> &mut Entries {
        Arc::make_mut(self.0.entry(shard_of(lock, SHARDS)).or_default())
    }

    fn get(&self, lost: &EndedHold) -> Option<&Next> {
        self.shard(&lost.lock)?.get(&key_of(lost))
    }

    fn sorted(&self) -> Vec<(&Key, &Next)> {
        let mut entries: Vec<_> = self.0.values().flat_map(|shard| shard.iter()).collect();
        entries.sort_unstable_by_key(|(key, _)| *key);
        entries
    }

    /// Returns whether `note_end` would change anything. Most holds don't.
    fn is_changed_by(&self, hold: &EndedHold) -> bool {
        let previous = || self.shard(&hold.lock)?.range(keys_before(hold)).next_back();
        let is_next = || previous().is_some_and(|(_, next)| next.is_none());
        hold.ended.starts_lock_delay() || (!self.0.is_empty() && is_next())
    }

    /// Call it for each hold, in the order in which they end.
    pub(super) fn note_end(&mut self, hold: &EndedHold) {
        if !self.is_changed_by(hold) {
            return;
        }
        let shard = self.shard_mut(&hold.lock);
        let earlier = shard.range_mut(keys_before(hold)).rev().map(|(_, next)| next);
        for next in earlier.take_while(|next| next.is_none()) {
            let EndedHold { acquisition, token, grant, granted_at, .. } = *hold;
            let client = hold.client.clone();
            *next = Some(Box::new(NextHolder { acquisition, client, token, grant, granted_at }));
        }
        if hold.ended.starts_lock_delay() {
            shard.insert(key_of(hold), None);
        }
    }

    pub(super) fn forget(&mut self, lost: &EndedHold) {
        let shard = self.shard_mut(&lost.lock);
        shard.remove(&key_of(lost));
        if shard.is_empty() {
            self.0.remove(&shard_of(&lost.lock, SHARDS));
        }
    }

    pub(super) fn of(&self, lost: &EndedHold) -> Successor {
        match self.get(lost) {
            Some(Some(next)) => Successor::Ended(NextHolder::clone(next)),
            Some(None) => Successor::NotEnded,
            None => Successor::Forgotten,
        }
    }

    /// Fails unless each entry belongs to one of the lost holds. That limits their number.
    pub(super) fn check<'a>(&self, lost: impl Iterator<Item = &'a EndedHold>) -> Result<(), String> {
        let used = lost.filter(|hold| self.get(hold).is_some()).count();
        let count: usize = self.0.values().map(|shard| shard.len()).sum();
        match count.saturating_sub(used) {
            0 => Ok(()),
            unused => Err(format!("{unused} next holders belong to no lost hold")),
        }
    }
}

/// Snapshots and the hash of the lock table have all entries in one sorted map.
impl Serialize for Successors {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.sorted())
    }
}

impl From<Entries> for Successors {
    fn from(entries: Entries) -> Self {
        let mut successors = Self::default();
        for (key, next) in entries {
            successors.shard_mut(&key.0).insert(key, next);
        }
        successors
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::tests::ended_hold;
    use crate::reply::EndReason;

    fn lost(end: u64) -> EndedHold {
        let lock = LockName::new(&format!("l/{end}")).unwrap();
        EndedHold { lock, ..ended_hold(end, EndReason::Expired) }
    }

    fn after_losses(count: u64) -> Successors {
        let mut successors = Successors::default();
        (1..=count).for_each(|end| successors.note_end(&lost(end)));
        successors
    }

    #[test]
    fn change_after_a_clone_copies_few_entries() {
        let mut successors = after_losses(10_000);
        let snapshot = successors.clone();
        successors.note_end(&lost(10_001));
        successors.forget(&lost(1));
        let copies = successors.0.values().filter(|shard| Arc::strong_count(shard) == 1);
        assert!(copies.map(|shard| shard.len()).sum::<usize>() < 100);
        assert_eq!(
            (snapshot.of(&lost(1)), successors.of(&lost(1))),
            (Successor::NotEnded, Successor::Forgotten)
        );
    }

    #[test]
    fn stored_form_is_one_sorted_map() {
        let mut successors = after_losses(101);
        successors.forget(&lost(101));
        let entries: Entries = (1..=100).map(|end| (key_of(&lost(end)), None)).collect();
        assert_eq!(successors.sorted(), Vec::from_iter(&entries));
        assert_eq!(Successors::from(entries), successors);
    }
}
