//! Keeps remembered slots in the order in which they were changed (see `slot_memories.rs`).

use std::collections::VecDeque;

use crate::ids::{LockName, Slot};

/// [`Order`] removes its empty entries when they outnumber the filled ones by more than this.
pub(super) const EMPTY_MAX: usize = 1_024;

/// The slots in the order of their sequence numbers, the least recently changed one first.
///
/// A changed slot moves to the end. Removing its old entry from the middle would be slow, so that entry is only emptied
/// (`None`). `push` removes all empty entries at once when there are too many.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    pub(super) entries: VecDeque<(u64, Option<(LockName, Slot)>)>,
    /// The number of entries that aren't empty.
    pub(super) len: usize,
}

impl Order {
    /// Adds a slot. Its number must be higher than all others.
    pub(super) fn push(&mut self, number: u64, key: (LockName, Slot)) {
        self.entries.push_back((number, Some(key)));
        self.len += 1;
        if self.entries.len() > 2 * self.len + EMPTY_MAX {
            self.entries.retain(|(_, key)| key.is_some());
        }
    }

    /// Removes the slot with this number, and leaves an empty entry.
    pub(super) fn take(&mut self, number: u64) -> Option<(LockName, Slot)> {
        // The newest numbers are consecutive, back to the last removal of empty entries. So try the position that follows from
        // the number first, and search only if another entry is there.
        let age = usize::try_from(self.entries.back()?.0.checked_sub(number)?).ok()?;
        let likely = (self.entries.len() - 1).saturating_sub(age);
        let at = match self.entries.get(likely) {
            Some((found, _)) if *found == number => likely,
            _ => self.entries.binary_search_by_key(&number, |(number, _)| *number).ok()?,
        };
        let key = self.entries[at].1.take();
        self.len -= usize::from(key.is_some());
        key
    }

    /// Returns the lowest number, and removes the empty entries before it.
    pub(super) fn oldest(&mut self) -> Option<u64> {
        while self.entries.front()?.1.is_none() {
            self.entries.pop_front();
        }
        self.entries.front().map(|(number, _)| *number)
    }

    pub(super) fn pop_oldest(&mut self) -> Option<(LockName, Slot)> {
        let oldest = std::iter::from_fn(|| self.entries.pop_front()).find_map(|(_, key)| key)?;
        self.len -= 1;
        Some(oldest)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, (&LockName, Slot))> {
        self.entries.iter().filter_map(|(number, key)| {
            let (lock, slot) = key.as_ref()?;
            Some((*number, (lock, *slot)))
        })
    }
}
