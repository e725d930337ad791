//! Applies the command `RetireKey`, which ends a session and bars its session key from opening another one.
//!
//! The API call `Lock` opens a session and acquires a lock in one step, and `Unlock` uses this command to undo both. If
//! the key stayed usable, a delayed copy of the `Lock` call could acquire the lock again after the client has finished.

use std::sync::Arc;

use super::{ApplyContext, EndedSession, LockTable};
use crate::command::RetireKey;
use crate::ids::{AcquisitionId, ClientName, SessionId};
use crate::reply::{EndReason, Refusal, Reply};
use crate::session::{OutcomeKind, Session};

impl LockTable {
    /// Releases the locks of a key's session, closes it, and remembers that the key can't open another one. This also
    /// works for a key without a session, because `Unlock` can arrive before a delayed `Lock`.
    ///
    /// A repeated command gets the same reply. If the session or its last lock was lost, the reply is an error that
    /// says how. So the caller learns that it may have worked without the lock.
    pub(super) fn retire_key(&mut self, ctx: &mut ApplyContext, retire: &RetireKey) -> Reply {
        let RetireKey { key, principal } = retire;
        let live = self.session_of_key(key);
        // The owner of the key and the end reason, if the key ever had a session.
        let known = match live.and_then(|id| self.sessions.get(&id)) {
            Some(session) => Some((&session.principal, session.loss_reason().unwrap_or(EndReason::Closed))),
            None => self.ended_key(key).map(|session| (&session.principal, session.ended)),
        };
        if known.is_some_and(|(owner, _)| owner != principal) {
            return Reply::Refused(Refusal::KeyInUse);
        }
        let is_known = known.is_some();
        let ended = known.map_or(EndReason::Closed, |(_, ended)| ended);
        match (live, is_known) {
            (Some(id), _) => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.key_is_retired = true;
                }
                self.release_all(ctx, id);
                // If the last lock was lost, the session ends for the same reason. So a repeated command gets the same
                // error.
                self.end_session(ctx, id, ended);
            }
            (None, true) => Arc::make_mut(&mut self.ended).retire(key),
            (None, false) => {
                // The key has no session, so remember it as an ended session, which needs an ID. A session ID is the
                // token base plus the index of the entry that opened the session. The current entry opens no session, so
                // its index gives an unused ID.
                let id = SessionId(self.header.token_base.at(ctx.at.index));
                let session = EndedSession {
                    ended,
                    end: ctx.at.index,
                    ended_at: ctx.at.wall,
                    held: Vec::new(),
                    client: ClientName::unnamed(),
                    key: *key,
                    key_is_retired: true,
                    principal: principal.clone(),
                };
                let max = self.header.limits.ended_sessions_max;
                Arc::make_mut(&mut self.ended).remember(id, session, max);
            }
        }
        match ended {
            EndReason::Closed => Reply::SessionClosed,
            ended => Reply::Refused(Refusal::SessionEnded { ended, superseded: None }),
        }
    }

    /// Releases all locks of a session. The history and the next holder then show that this holder has finished its work.
    fn release_all(&mut self, ctx: &mut ApplyContext, id: SessionId) {
        let Some(session) = self.sessions.get(&id) else { return };
        let holding = session.acquisitions.iter().filter(|(_, acquisition)| !acquisition.held().is_empty());
        let numbers: Vec<_> = holding.map(|(number, _)| number).collect();
        for number in numbers {
            self.end_acquisition(ctx, AcquisitionId { session: id, number }, EndReason::Released);
        }
    }
}

impl Session {
    /// Returns how the session lost its last lock. `None` if the lock was released, or if the session still holds
    /// or waits for a lock.
    fn loss_reason(&self) -> Option<EndReason> {
        let last = self.outcomes.values().rev().find_map(|outcome| match &outcome.how {
            OutcomeKind::Ended { ended, .. } => Some(*ended),
            OutcomeKind::Refused(_) => None,
        });
        last.filter(|ended| self.acquisitions.is_empty() && ended.starts_lock_delay())
    }
}
