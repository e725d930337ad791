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

type Family = Arc<str>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ranking {
    /// The locks of each family, the highest rank first. `None` is only used to search for the start of a family.
    locks: BTreeSet<(Family, Option<Reverse<Rank>>)>,
    /// The number of holds in each family.
    sizes: BTreeMap<Family, usize>,
    /// The size and the highest rank of each family.
    families: BTreeSet<(usize, Rank)>,
}

impl Ranking {
    /// Returns the lock that loses a hold next.
    pub(super) fn next(&self) -> Option<&Rank> {
        self.families.last().map(|(_, rank)| rank)
    }

    /// Changes the rank of one lock. `None` means that it has no holds.
    pub(super) fn replace(&mut self, old: Option<Rank>, new: Option<Rank>) {
        let Some(rank) = old.as_ref().or(new.as_ref()) else { return };
        let family = Family::from(family_of(&rank.lock));
        if let Some(entry) = self.entry_of(&family) {
            self.families.remove(&entry);
        }
        let mut size = self.sizes.remove(&family).unwrap_or_default();
        if let Some(old) = old {
            size = size.saturating_sub(old.holds);
            self.locks.remove(&(family.clone(), Some(Reverse(old))));
        }
        if let Some(new) = new {
            size += new.holds;
            self.locks.insert((family.clone(), Some(Reverse(new))));
        }
        if size > 0 {
            self.sizes.insert(family.clone(), size);
            self.families.extend(self.entry_of(&family));
        }
    }

    fn entry_of(&self, family: &Family) -> Option<(usize, Rank)> {
        let size = *self.sizes.get(family)?;
        let (_, highest) = self.locks.range((family.clone(), None)..).next()?;
        highest.clone().map(|Reverse(rank)| (size, rank))
    }
}
