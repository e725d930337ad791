//! Numbers the entries, so that no number is used twice even if the disks are rolled back (docs/internals/spec.md, section 2).
//!
//! Tokens, session IDs, positions and the generations of access tokens are all the token base plus the table's index of an entry.
//! That index is Raft's index plus `skipped`. Each leader starts an *epoch*, which raises `skipped` until the sum is the current
//! time in microseconds. The log grows by less than one entry per microsecond, so every number issued before, even by entries that
//! a rollback has erased, lags behind the clock.

use super::LockTable;
use crate::command::{ClusterVersion, Command, Envelope};
use crate::ids::{LogIndex, RaftIndex};
use crate::limits::TOKEN_BASE_MAX;
use crate::reply::Applied;

impl LockTable {
    /// Applies an entry of the Raft log. Afterward, `header().applied` is the table's index of that entry.
    pub fn apply_entry(&mut self, index: RaftIndex, envelope: &Envelope) -> Applied {
        if let Command::StartEpoch(epoch) = &envelope.command
            && self.has_epochs()
            && self.header.identity.is_some()
        {
            // The cap leaves room for later entries, however wrong the clocks are.
            let wanted = epoch.time.0.min(TOKEN_BASE_MAX).saturating_sub(self.header.token_base.get());
            self.skipped = self.skipped.max(wanted.saturating_sub(index.0));
        }
        self.apply(LogIndex(index.0 + self.skipped), envelope)
    }

    /// Returns Raft's index of the last applied command.
    pub fn raft_index(&self) -> RaftIndex {
        RaftIndex(self.header.applied.0 - self.skipped)
    }

    pub fn has_epochs(&self) -> bool {
        self.header.version >= ClusterVersion::HAS_EPOCHS
    }
}
