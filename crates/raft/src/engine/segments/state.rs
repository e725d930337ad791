//! Tracks everything about the log except the contents of its entries: the node's identity, the vote and the index range.
//!
//! The writer updates this state with each operation, and writes a copy of it at the start of each segment (a file of
//! the log). The recovery rebuilds the state from such a copy and the operations after it.

use std::ops::Range;

use super::item::Item;
use crate::engine::{Identity, LogPoint, SavedVote};

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) identity: Option<Identity>,
    pub(super) vote: Option<SavedVote>,
    /// The last entry that was purged.
    pub(super) purged: Option<LogPoint>,
    /// The last entry that was known to be committed.
    pub(super) committed: Option<LogPoint>,
    /// The indexes of all entries.
    pub(super) log: Range<u64>,
}

impl State {
    /// Returns the state as items, for the start of a segment. Without this copy, reusing the file of an older
    /// segment could erase the only record of the last vote, for example.
    pub(super) fn items(&self) -> Vec<Item> {
        let mut items = vec![Item::Span(self.log.start, self.log.end)];
        items.extend(self.identity.clone().map(|identity| Item::Identity(Box::new(identity))));
        items.extend(self.vote.map(Item::Vote));
        items.extend(self.purged.map(Item::Purged));
        items.extend(self.committed.map(|point| Item::Committed(Some(point))));
        items
    }

    /// Adds entries. Fails if they don't follow the last one.
    pub(super) fn append(&mut self, first: u64, count: u64) -> Result<(), String> {
        if !self.log.is_empty() && first != self.log.end {
            return Err(format!("entry {first} does not follow entry {}", self.log.end - 1));
        }
        let end = first.checked_add(count).ok_or("the index is too large")?;
        let start = if self.log.is_empty() { first } else { self.log.start };
        self.log = start..end;
        Ok(())
    }

    /// Removes all entries from `end` on.
    pub(super) fn truncate(&mut self, end: u64) {
        self.log.end = self.log.end.min(end).max(self.log.start);
    }

    /// Removes all entries up to and including `point`.
    pub(super) fn purge(&mut self, point: LogPoint) {
        self.purged = self.purged.max(Some(point));
        let next = point.index.saturating_add(1);
        self.log = self.log.start.max(next)..self.log.end.max(next);
    }
}
