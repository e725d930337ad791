//! Keeps the last holds of each lock after they have left the latest holds of all locks.
//!
//! At the limit, `ranking` chooses a lock with many holds, which loses its oldest one. So busy locks push out only their own holds.
//!
//! A busy cluster adds a hold for each release, and cache misses decide what that costs. So a busy lock only replaces a hold of its
//! own, which changes no order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ranking::{Rank, Ranking, family_of};
use super::{EndedHold, Gap};
use crate::ids::LockName;
use crate::limits::{OLDER_HOLDS_MAX, OLDER_HOLDS_PER_LOCK_MAX};
use crate::session::shard_of;

/// A hash of the name, and the name. With the hash in front, a search doesn't read the names of other locks.
type Key = (u32, LockName);

fn key_of(lock: &LockName) -> Key {
    (shard_of(lock, 1 << 31) as u32, lock.clone())
}

/// `latest_max` is the limit for the latest holds of the same list. A lower one also lowers the limit for the older ones.
fn limit(latest_max: u32) -> usize {
    latest_max.min(OLDER_HOLDS_MAX) as usize
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OlderHolds {
    locks: BTreeMap<Key, Arc<HoldsOfLock>>,
    ranking: Ranking,
    len: usize,
    /// The gap of every lock that isn't in `locks`.
    gap_of_unlisted: Gap,
    gap_of_all: Gap,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HoldsOfLock {
    /// The oldest comes first. Invariant: this isn't empty.
    holds: VecDeque<EndedHold>,
    gap: Gap,
}

impl HoldsOfLock {
    fn rank(&self) -> Option<Rank> {
        let oldest = self.holds.front()?;
        let number = if self.holds.len() == 1 { oldest.number } else { 0 };
        Some(Rank { holds: self.holds.len(), only_hold: Reverse(number), lock: oldest.lock.clone() })
    }

    fn forget_oldest(&mut self) -> Option<EndedHold> {
        let oldest = self.holds.pop_front()?;
        self.gap = self.gap.join(Gap::up_to(&oldest));
        Some(oldest)
    }
}

impl OlderHolds {
    pub(super) fn after(gap: Gap) -> Self {
        Self { gap_of_unlisted: gap, gap_of_all: gap, ..Self::default() }
    }

    /// Adds a hold. Returns the one that it replaces, if its lock has its share already.
    pub(super) fn add(&mut self, hold: EndedHold, latest_max: u32) -> Option<EndedHold> {
        let share = self.share(&hold.lock, latest_max);
        let new = || Arc::new(HoldsOfLock { holds: VecDeque::new(), gap: self.gap_of_unlisted });
        let lock = Arc::make_mut(self.locks.entry(key_of(&hold.lock)).or_insert_with(new));
        let replaces = lock.holds.len() >= share;
        let changes_rank = !replaces || lock.holds.len() == 1;
        let old_rank = if changes_rank { lock.rank() } else { None };
        let forgotten = if replaces { lock.forget_oldest() } else { None };
        // Many locks have only one hold, so spare room would multiply the memory.
        lock.holds.reserve_exact(1);
        lock.holds.push_back(hold);
        if changes_rank {
            self.ranking.replace(old_rank, lock.rank());
        }
        self.len += usize::from(!replaces);
        self.gap_of_all = self.gap_of_all.join(lock.gap);
        forgotten
    }

    /// Returns the number of holds from which on a lock gets no further one. At the limit, that is if it would have the most holds
    /// of the largest family then.
    fn share(&self, lock: &LockName, latest_max: u32) -> usize {
        if self.len < limit(latest_max) {
            return OLDER_HOLDS_PER_LOCK_MAX;
        }
        let next = self.ranking.next().filter(|next| family_of(&next.lock) == family_of(lock));
        next.map_or(OLDER_HOLDS_PER_LOCK_MAX, |next| next.holds.saturating_sub(1).max(1))
    }

    pub(super) fn exceeds(&self, latest_max: u32) -> bool {
        self.len > limit(latest_max)
    }

    pub(super) fn forget_one(&mut self) -> Option<EndedHold> {
        let rank = self.ranking.next()?.clone();
        let key = key_of(&rank.lock);
        let lock = Arc::make_mut(self.locks.get_mut(&key)?);
        let forgotten = lock.forget_oldest()?;
        self.len -= 1;
        self.gap_of_all = self.gap_of_all.join(lock.gap);
        self.ranking.replace(Some(rank), lock.rank());
        lock.holds.shrink_to_fit();
        if lock.holds.is_empty() {
            self.gap_of_unlisted = self.gap_of_unlisted.join(lock.gap);
            self.locks.remove(&key);
        }
        Some(forgotten)
    }

    /// Returns the holds of all locks, the oldest first.
    pub(super) fn in_order(&self) -> Vec<&EndedHold> {
        let mut all: Vec<_> = self.locks.values().flat_map(|lock| &lock.holds).collect();
        all.sort_unstable_by_key(|hold| hold.number);
        all
    }

    /// Returns the holds of one lock, the oldest first.
    pub(super) fn of_lock(&self, lock: &LockName) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.locks.get(&key_of(lock)).into_iter().flat_map(|lock| &lock.holds)
    }

    /// Returns the gap of one lock, or that of all locks.
    pub(super) fn gap(&self, lock: Option<&LockName>) -> Gap {
        let Some(lock) = lock else { return self.gap_of_all };
        self.locks.get(&key_of(lock)).map_or(self.gap_of_unlisted, |lock| lock.gap)
    }

    /// Checks the invariants of this type, and returns a description of the first violation.
    pub(super) fn check(&self, latest_max: u32) -> Result<(), String> {
        let count: usize = self.locks.values().map(|lock| lock.holds.len()).sum();
        let mut ranking = Ranking::default();
        self.locks.values().for_each(|lock| ranking.replace(None, lock.rank()));
        if count != self.len || self.exceeds(latest_max) || ranking != self.ranking {
            return Err(format!("{count} older holds don't fit their counters or their limit"));
        }
        for (key, lock) in &self.locks {
            let are_its_own = lock.holds.iter().all(|hold| key_of(&hold.lock) == *key);
            if !are_its_own || !(1..=OLDER_HOLDS_PER_LOCK_MAX).contains(&lock.holds.len()) {
                return Err(format!("the older holds of {} are wrong", key.1));
            }
        }
        Ok(())
    }
}
