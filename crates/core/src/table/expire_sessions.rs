//! Applies the `ExpireSessions` and `ExpireUnnotified` commands, which the leader proposes when leases have ended.

use super::{ApplyContext, LockTable};
use crate::command::{ExpireSessions, ExpireUnnotified, Expiry};
use crate::ids::AcquisitionId;
use crate::reply::{EndReason, Reply};

impl LockTable {
    /// Ends expired sessions with all their holds and waits.
    ///
    /// Does nothing if another leader has taken over since the command was proposed. Skips each session that has sent a
    /// command since the leader checked it, because that command has renewed its lease.
    ///
    /// All sessions end before any lock is granted. Otherwise a lock could go from one expired session to a second one
    /// that this entry also ends, and then to a third session. Both grants would have the same token, because the token
    /// follows from the index of the entry (docs/internals/spec.md, section 2).
    pub(super) fn expire_sessions(&mut self, ctx: &mut ApplyContext, expire: &ExpireSessions) -> Reply {
        if !self.is_current_epoch(expire.epoch) {
            return Reply::Done;
        }
        for expiry in &expire.sessions {
            self.expire(ctx, expiry);
        }
        Reply::Done
    }

    /// Ends one session in the same way, but without a lock-delay for grants that its client never learned of.
    pub(super) fn expire_unnotified(&mut self, ctx: &mut ApplyContext, expire: &ExpireUnnotified) -> Reply {
        let session = expire.expiry.session;
        if self.is_current_epoch(expire.epoch) {
            let numbers = expire.unnotified.iter();
            ctx.unnotified = numbers.map(|number| AcquisitionId { session, number: *number }).collect();
            self.expire(ctx, &expire.expiry);
        }
        Reply::Done
    }

    /// Ends a session, unless it has sent a command after `last_command`.
    fn expire(&mut self, ctx: &mut ApplyContext, expiry: &Expiry) {
        if self
            .sessions
            .get(&expiry.session)
            .is_some_and(|session| session.last_command == expiry.last_command)
        {
            ctx.silence = expiry.silence;
            self.end_session(ctx, expiry.session, EndReason::Expired);
        }
    }
}
