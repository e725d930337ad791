//! Decides which lock loses an older hold next: the one with the most holds in the family with the most holds.
//!
//! A *family* is all names with the same text before their first slash. Without families, thousands of names that are used once,
//! such as `users/ID` or those of `palisade bench`, would push out the only hold of a quiet lock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::LockName;

/// Of two locks in a family, the one with the higher rank loses a hold first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Rank {
    pub(super) holds: usize,
    /// The sequence number of the lock's hold if it has only one, and otherwise 0.
    pub(super) only_hold: Reverse<u64>,
    pub(super) lock: LockName,
}

pub(super) fn family_of(lock: &LockName) -> &str {
    lock.as_str().split('/').next().unwrap_or_default()
}

type FamilyName = Arc<str>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Family {
    /// The number of holds of all its locks.
    size: usize,
    locks: BTreeSet<Rank>,
}

impl Family {
    fn size_and_highest(&self) -> Option<(usize, Rank)> {
        Some((self.size, self.locks.last()?.clone()))
    }
}

/// With unique lock names, every release changes this twice. Each family has its own set, so that a search compares numbers
/// instead of names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRanking", into = "StoredRanking")]
pub(super) struct Ranking {
    /// Invariant: no family is empty.
    families: BTreeMap<FamilyName, Family>,
    /// The size and the highest rank of each family.
    by_size: BTreeSet<(usize, Rank)>,
}

impl Ranking {
    /// Returns the lock that loses a hold next.
    pub(super) fn next(&self) -> Option<&Rank> {
        self.by_size.last().map(|(_, rank)| rank)
    }

    /// Changes the rank of one lock. `None` means that it has no holds.
    pub(super) fn replace(&mut self, old: Option<Rank>, new: Option<Rank>) {
        let Some(rank) = old.as_ref().or(new.as_ref()) else { return };
        let name = family_of(&rank.lock);
        let family = match self.families.get_mut(name) {
            Some(family) => family,
            None => self.families.entry(name.into()).or_default(),
        };
        if let Some(entry) = family.size_and_highest() {
            self.by_size.remove(&entry);
        }
        if let Some(old) = &old {
            family.size = family.size.saturating_sub(old.holds);
            family.locks.remove(old);
        }
        if let Some(new) = &new {
            family.size += new.holds;
            family.locks.insert(new.clone());
        }
        if let Some(entry) = family.size_and_highest() {
            self.by_size.insert(entry);
        } else {
            self.families.remove(name);
        }
    }
}

/// The layout of a [`Ranking`] in snapshots and in the hash of the lock table.
#[derive(Serialize, Deserialize)]
struct StoredRanking {
    /// The locks of each family, the highest rank first. The rank is always present.
    locks: Vec<(FamilyName, Option<Rank>)>,
    sizes: BTreeMap<FamilyName, usize>,
    families: BTreeSet<(usize, Rank)>,
}

impl From<Ranking> for StoredRanking {
    fn from(Ranking { families, by_size }: Ranking) -> Self {
        let sizes = families.iter().map(|(name, family)| (name.clone(), family.size)).collect();
        let mut locks = Vec::new();
        for (name, family) in families {
            locks.extend(family.locks.into_iter().rev().map(|rank| (name.clone(), Some(rank))));
        }
        Self { locks, sizes, families: by_size }
    }
}

impl From<StoredRanking> for Ranking {
    fn from(stored: StoredRanking) -> Self {
        let mut families: BTreeMap<FamilyName, Family> = BTreeMap::new();
        for (name, size) in stored.sizes {
            families.entry(name).or_default().size = size;
        }
        for (name, rank) in stored.locks {
            families.entry(name).or_default().locks.extend(rank);
        }
        Self { families, by_size: stored.families }
    }
}
