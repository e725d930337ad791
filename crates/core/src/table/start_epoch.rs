//! Numbers the entries, so that no number is used twice even if the disks are rolled back (docs/internals/spec.md, section 2).
//!
//! Tokens, session IDs, positions and the generations of access tokens are all the token base plus the table's index of an entry.
//! That index is Raft's index plus a number of skipped ones. Each leader starts an *epoch*, which skips ahead to the current
//! time in microseconds. The log grows by less than one entry per microsecond, so every number issued before, even by entries that
//! a rollback has erased, lags behind the clock.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::LockTable;
use crate::command::{ClusterVersion, Command, Envelope};
use crate::ids::{LogIndex, RaftIndex};
use crate::limits::TOKEN_BASE_MAX;
use crate::reply::Applied;

/// Maximum number of epochs whose skipped positions are remembered.
const EPOCHS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Skipped {
    /// The difference between the table's index of an entry and Raft's.
    count: u64,
    /// The positions that the latest epochs have skipped, the oldest first.
    positions: Arc<VecDeque<Range<u64>>>,
}

impl LockTable {
    /// Applies an entry of the Raft log. Afterward, `header().applied` is the table's index of that entry.
    pub fn apply_entry(&mut self, index: RaftIndex, envelope: &Envelope) -> Applied {
        if let Command::StartEpoch(epoch) = &envelope.command
            && self.has_epochs()
            && self.header.identity.is_some()
        {
            self.skip_to(epoch.time.0, index);
        }
        self.apply(LogIndex(index.0 + self.skipped.count), envelope)
    }

    fn skip_to(&mut self, position: u64, index: RaftIndex) {
        // The cap leaves room for later entries, however wrong the clocks are.
        let (base, position) = (self.header.token_base, position.min(TOKEN_BASE_MAX));
        let count = position.saturating_sub(base.get() + index.0);
        if count > self.skipped.count {
            self.skipped.count = count;
            let positions = Arc::make_mut(&mut self.skipped.positions);
            positions.push_back(base.at(self.header.applied) + 1..position);
            positions.drain(..positions.len().saturating_sub(EPOCHS_MAX));
        }
    }

    /// Returns whether a recent epoch has skipped this position. If the cluster ever issued it, a rollback has erased that entry.
    pub fn was_skipped(&self, position: u64) -> bool {
        self.skipped.positions.iter().any(|range| range.contains(&position))
    }

    /// Returns Raft's index of the last applied command.
    pub fn raft_index(&self) -> RaftIndex {
        RaftIndex(self.header.applied.0 - self.skipped.count)
    }

    pub fn has_epochs(&self) -> bool {
        self.header.version >= ClusterVersion::HAS_EPOCHS
    }
}
