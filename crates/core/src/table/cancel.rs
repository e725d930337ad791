//! Applies the `Cancel` command, with which a client withdraws an acquire request.

use super::{ApplyContext, LockTable};
use crate::ids::{AcquisitionId, RequestNumber};
use crate::reply::{BadArgument, EndReason, Refusal, Reply, StateBeforeCancel};
use crate::session::{AcquisitionState, OutcomeKind, RequestOutcome};

impl LockTable {
    /// Ends an acquisition in any state, so that nothing is granted to a client that no longer wants it
    /// (docs/internals/spec.md, section 4).
    pub(super) fn cancel(&mut self, ctx: &mut ApplyContext, id: AcquisitionId) -> Reply {
        let Some(session) = self.sessions.get(&id.session) else {
            return Reply::Refused(self.session_error(id.session));
        };
        if let Some(acquisition) = session.acquisitions.get(id.number) {
            let state_before = match acquisition.state {
                AcquisitionState::Waiting => StateBeforeCancel::Waiting,
                AcquisitionState::Holding { .. } => StateBeforeCancel::Holding,
            };
            self.end_acquisition(ctx, id, EndReason::Cancelled);
            return Reply::Cancelled(state_before);
        }
        if let Some(outcome) = session.outcomes.get(&id.number) {
            return Reply::Cancelled(StateBeforeCancel::Ended(match &outcome.how {
                OutcomeKind::Ended { ended, .. } => *ended,
                OutcomeKind::Refused(_) => EndReason::Refused,
            }));
        }
        if id.number == RequestNumber(0) {
            return Reply::Refused(Refusal::BadArgument(BadArgument::NumberZero));
        }
        if id.number < session.first_incomplete {
            return Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Forgotten));
        }
        if let Err(refusal) =
            self.check_outcome_limit(session).and_then(|()| self.check_cancel_usage(&session.principal))
        {
            return Reply::Refused(refusal);
        }
        // The acquire request hasn't arrived yet. Remember its number, so that it is refused if it arrives later.
        if let Some(session) = self.sessions.get_mut(&id.session) {
            session.highest = session.highest.max(id.number);
            let how = OutcomeKind::Ended { ended: EndReason::Cancelled, held: Vec::new() };
            session.remember(&mut self.usages, id.number, RequestOutcome { content: None, how });
        }
        Reply::Cancelled(StateBeforeCancel::NotArrived)
    }
}
