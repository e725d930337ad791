//! Applies the `CloseSession` command, with which a client ends its own session.

use super::{ApplyContext, LockTable};
use crate::command::CloseSession;
use crate::reply::{EndReason, Refusal, Reply};

impl LockTable {
    /// Ends a session and releases its locks without a lock-delay. A repeated request succeeds as well.
    ///
    /// With `if_unused`, the session stays open if it waits for a lock or has ever held one.
    pub(super) fn close_session(&mut self, ctx: &mut ApplyContext, close: &CloseSession) -> Reply {
        let session = close.session;
        if let Some(live) = self.sessions.get(&session) {
            // The first grant of a session sets `key_is_retired`. So the flag shows whether the session has ever held a
            // lock.
            if close.if_unused && (live.key_is_retired || !live.acquisitions.is_empty()) {
                return Reply::Done;
            }
            self.end_session(ctx, session, EndReason::Closed);
            return Reply::SessionClosed;
        }
        match self.session_error(session) {
            Refusal::SessionEnded { ended: EndReason::Closed, .. } => Reply::SessionClosed,
            refusal => Reply::Refused(refusal),
        }
    }
}
