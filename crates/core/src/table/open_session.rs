//! Applies the command `OpenSession`, which creates the session of a client.

use std::collections::BTreeMap;

use super::principal_limits::SESSION;
use super::{ApplyContext, EndedSession, LockTable};
use crate::acquisitions::Acquisitions;
use crate::command::OpenSession;
use crate::event::{Event, SessionEvent};
use crate::ids::{RequestNumber, SessionId};
use crate::limits::{TTL_MAX, TTL_MIN};
use crate::reply::{BadArgument, LimitName, Refusal, Reply};
use crate::session::Session;

impl LockTable {
    /// Opens a session. If a live session has the same session key, that session is returned, so the client can repeat
    /// its request.
    ///
    /// The key of an ended session can open a new one, unless the key is *retired*. A key is retired when its session
    /// gets a lock, or by the command `RetireKey`. This protects the API call `Lock`, which opens a session and
    /// acquires a lock in one step. A delayed copy of that call could otherwise acquire the lock again for a client
    /// that has already finished.
    pub(super) fn open_session(&mut self, ctx: &mut ApplyContext, open: &OpenSession) -> Reply {
        match self.ended_key(&open.key) {
            Some(EndedSession { ended, key_is_retired: true, .. })
                if self.session_of_key(&open.key).is_none() =>
            {
                Reply::Refused(Refusal::SessionEnded { ended: *ended, superseded: None })
            }
            Some(_) | None => self.open_unless_live(ctx, open),
        }
    }

    /// Like `open_session`, but the principal that has retired a key may use it again.
    pub(super) fn reopen_session(&mut self, ctx: &mut ApplyContext, open: &OpenSession) -> Reply {
        match self.ended_key(&open.key) {
            Some(ended) if ended.principal != open.principal => self.open_session(ctx, open),
            Some(_) | None => self.open_unless_live(ctx, open),
        }
    }

    fn open_unless_live(&mut self, ctx: &mut ApplyContext, open: &OpenSession) -> Reply {
        if let Some(id) = self.session_of_key(&open.key)
            && let Some(session) = self.sessions.get(&id)
        {
            return match session.principal == open.principal {
                true => Reply::SessionOpened { session: id, ttl: session.ttl },
                false => Reply::Refused(Refusal::KeyInUse),
            };
        }
        if !(TTL_MIN..=TTL_MAX).contains(&open.ttl) {
            return Reply::Refused(Refusal::BadArgument(BadArgument::Ttl));
        }
        let max = self.header.limits.sessions_max;
        if self.sessions.len() as u64 >= max {
            return Reply::Refused(Refusal::LimitReached { limit: LimitName::Sessions, max });
        }
        if let Err(refusal) = self.check_usage(&open.principal, SESSION) {
            return Reply::Refused(refusal);
        }
        let session = self.begin_session(ctx, open);
        Reply::SessionOpened { session, ttl: open.ttl }
    }

    /// Creates a session. Its ID is the index of this entry plus the token base.
    fn begin_session(&mut self, ctx: &mut ApplyContext, open: &OpenSession) -> SessionId {
        let id = SessionId(self.header.token_base.at(ctx.at.index));
        let session = Session {
            key: open.key,
            key_is_retired: false,
            principal: open.principal.clone(),
            client: open.client.clone(),
            ttl: open.ttl,
            opened: ctx.at.index,
            opened_at: ctx.at.wall,
            last_command: ctx.at.index,
            first_incomplete: RequestNumber(0),
            highest: RequestNumber(0),
            acquisitions: Acquisitions::default(),
            outcomes: BTreeMap::new(),
            ticks: self.ticks.count,
        };
        self.usages.add(&open.principal, SESSION);
        self.sessions.insert(id, session);
        self.session_keys.insert(open.key, id);
        ctx.events.push(Event::Session(SessionEvent::Opened {
            session: id,
            ttl: open.ttl,
            client: open.client.clone(),
        }));
        id
    }
}
