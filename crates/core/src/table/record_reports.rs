//! Applies the command `RecordReports`, which replicates the fence statistics.
//!
//! Resources report to the leader which writes they have accepted and rejected. The leader adds these reports up in its
//! memory, and copies the sums to the table from time to time (`reports.rs`). The next leader continues from that copy.

use std::sync::Arc;

use super::LockTable;
use crate::command::RecordReports;
use crate::reply::Reply;
use crate::reports::Reports;

impl LockTable {
    /// Stores the sums that have changed. A late command of a former leader has no effect, because its successor has
    /// already continued from the stored sums.
    pub(super) fn record_reports(&mut self, record: &RecordReports) -> Reply {
        if self.is_current_epoch(record.epoch) {
            Arc::make_mut(&mut self.reports).apply(&record.changes);
        }
        Reply::Done
    }

    /// Returns the reported writes that leaders have recorded.
    pub fn reports(&self) -> &Reports {
        &self.reports
    }
}
