//! Applies the command `RecordKeepalives`, which writes the renewal of long leases to the log.

use super::{ApplyContext, LockTable};
use crate::command::RecordKeepalives;
use crate::event::{Event, SessionEvent};
use crate::ids::SessionId;
use crate::limits::KEEPALIVE_BATCH_MAX;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};

impl LockTable {
    /// Records keepalives of sessions with a TTL above 1 min. Other keepalives don't go through the log.
    ///
    /// The leader answers these keepalives only after this entry is applied. The record has two purposes (docs/internals/spec.md,
    /// section 3):
    ///
    /// - It changes the session's `last_command`. A command that expires a session contains the `last_command` that the
    ///   leader knew when it proposed the expiry. If the two differ, the session was active in the meantime, and the
    ///   expiry has no effect.
    /// - It sets the session's `ticks` to the number of minutes that the leaders have counted so far (`tick.rs`). From
    ///   this, the next leader knows how many minutes of the lease have passed.
    pub(super) fn record_keepalives(&mut self, ctx: &mut ApplyContext, record: &RecordKeepalives) -> Reply {
        if record.sessions.len() > KEEPALIVE_BATCH_MAX {
            return Reply::Refused(Refusal::BadArgument(BadArgument::Sessions));
        }
        let mut ended = Vec::new();
        for id in &record.sessions {
            let Some(session) = self.sessions.get_mut(id) else {
                ended.push((*id, self.how_session_ended(*id)));
                continue;
            };
            session.last_command = ctx.at.index;
            session.ticks = self.ticks.count;
            ctx.events.push(Event::Session(SessionEvent::KeepaliveRecorded { session: *id }));
        }
        Reply::KeepalivesRecorded { ended }
    }

    fn how_session_ended(&self, session: SessionId) -> Option<EndReason> {
        self.ended.get(session).map(|session| session.ended)
    }
}
