//! Applies the `EndWait` command, which the leader proposes when the timeout of a waiting acquire request has passed.

use super::{ApplyContext, LockTable};
use crate::command::{EndWait, Wait};
use crate::reply::{EndReason, Reply};
use crate::session::AcquisitionState;

impl LockTable {
    /// Ends a wait whose timeout has passed.
    ///
    /// Does nothing if another leader has taken over since the command was proposed, or if the acquisition no longer
    /// waits.
    pub(super) fn end_wait(&mut self, ctx: &mut ApplyContext, end: &EndWait) -> Reply {
        if !self.is_current_epoch(end.epoch) {
            return Reply::Done;
        }
        let id = end.acquisition;
        // Simple holds are stored in a compact form, which `get_full` doesn't return. Waiters are always stored in full.
        let waiting = self.sessions.get(&id.session).and_then(|s| s.acquisitions.get_full(id.number));
        let waits_with_timeout = waiting.is_some_and(|acquisition| {
            acquisition.state == AcquisitionState::Waiting && matches!(acquisition.wait, Wait::Timeout(_))
        });
        if waits_with_timeout {
            self.end_acquisition(ctx, id, EndReason::TimedOut);
        }
        Reply::Done
    }
}
