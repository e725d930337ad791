//! Applies the command `ReportProgress`, with which a holder says that its work is moving.

use super::token_claim::{TokenClaim, next_revision};
use super::{ApplyContext, LockTable};
use crate::command::ReportProgress;
use crate::event::{Event, SessionEvent};
use crate::reply::{Refusal, Reply};
use crate::session::AcquisitionState;

impl LockTable {
    /// Accepts a progress report, which postpones the holder's progress timeout (docs/internals/spec.md, section 4).
    ///
    /// The first report also starts the maximum hold time. Reports are numbered, and a report has no effect unless its
    /// number is higher than that of the last one. So a repeated or delayed report can't postpone the timeout.
    /// The exception is the number 0: it stands for the next number, so such a report always counts.
    pub(super) fn report_progress(&mut self, ctx: &mut ApplyContext, report: &ReportProgress) -> Reply {
        let id = report.acquisition;
        let claim = TokenClaim { acquisition: id, token: report.token, slot: None };
        if let Err(refusal) = self.check_token(&claim) {
            return Reply::Refused(refusal);
        }
        let Some(acquisition) = self.acquisition_mut(id) else {
            return Reply::Refused(Refusal::NotHeld { superseded: None });
        };
        if let AcquisitionState::Holding { reports, .. } = &mut acquisition.state
            && let Some(number) = next_revision(reports.number, report.number)
        {
            reports.number = number;
            reports.first.get_or_insert(ctx.at.index);
            reports.last = Some(ctx.at.index);
            ctx.events.push(Event::Session(SessionEvent::ProgressReported { acquisition: id }));
        }
        Reply::Reported
    }
}
