use std::sync::Arc;

use super::LockTable;
use crate::command::RecordReports;
use crate::reply::Reply;
use crate::reports::Reports;

impl LockTable {
    /// Stores sums of reported writes for the next leader. Does nothing in a later lease epoch, because that leader has already
    /// continued from the stored sums.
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
