//! Applies the `EndOverdue` command, which the leader proposes when a holder has exceeded its maximum hold time or its
//! progress timeout.

use super::{ApplyContext, LockTable};
use crate::command::{EndOverdue, MissedDeadline};
use crate::reply::{EndReason, Reply};
use crate::session::AcquisitionState;

impl LockTable {
    /// Ends a hold whose holder missed a deadline that it had set itself. A lock-delay follows, and the session
    /// continues (docs/internals/spec.md, section 4).
    ///
    /// Does nothing if another leader has taken over since the command was proposed, or if the hold has already ended.
    /// For a missed progress timeout, it also does nothing if a progress report has arrived since the leader checked.
    pub(super) fn end_overdue(&mut self, ctx: &mut ApplyContext, end: &EndOverdue) -> Reply {
        if !self.is_current_epoch(end.epoch) {
            return Reply::Done;
        }
        let id = end.acquisition;
        // `get_full` skips only holds in the compact form (`acquisitions.rs`), and these have no deadlines.
        let acquisition = self.sessions.get(&id.session).and_then(|s| s.acquisitions.get_full(id.number));
        let is_overdue = acquisition.is_some_and(|acquisition| match &acquisition.state {
            AcquisitionState::Waiting => false,
            AcquisitionState::Holding { grant, reports, .. } => {
                *grant == end.grant
                    && match end.missed {
                        MissedDeadline::HoldMax => acquisition.options.hold_max.is_some(),
                        // `report` is the last progress report that the leader knew. A report can be late in two ways:
                        // - The hold has a progress timeout, which applies to each report.
                        // - The hold has a maximum hold time, and its first report is missing (`first`). The client sends
                        //   that report right after the grant, and the hold time counts from its arrival. Without a
                        //   deadline for the first report, such a hold could last forever.
                        MissedDeadline::Progress { report } => {
                            let options = &acquisition.options;
                            let first = report.is_none() && options.hold_max.is_some();
                            (options.progress_timeout.is_some() || first) && reports.last == report
                        }
                    }
            }
        });
        if is_overdue {
            self.end_acquisition(ctx, id, EndReason::Overdue);
        }
        Reply::Done
    }
}
