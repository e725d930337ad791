//! Sessions in the reference implementation (`docs/internals/spec.md`, section 3).
//!
//! A client opens a session with a random key, so that a repeated request finds the same session. The key is
//! *retired* when the session gets a lock, or by `RetireKey`. After that, it can't open another session.

use palisade_core::command::{
    CloseSession, ExpireSessions, ExpireUnnotified, OpenSession, RecordKeepalives, RetireKey, Tick,
};
use palisade_core::ids::{AcquisitionId, ClientName, KeyHash, Millis, RequestNumber, SessionId};
use palisade_core::reply::{BadArgument, EndReason, LimitName, Refusal, Reply};

use super::endings::{DelayChoice, is_loss};
use super::reference::{ModelEvent, Reference, Session, State};

impl Reference {
    pub(super) fn open(&mut self, open: &OpenSession) -> Result<Reply, Refusal> {
        let (now, ticks) = (self.now, self.ticks.count);
        if let Some(at) = self.last_of_key(open.key) {
            let known = &mut self.sessions[at];
            match known.end {
                None if known.principal != open.principal => return Err(Refusal::KeyInUse),
                None => {
                    (known.last_command, known.ticks) = (now, ticks);
                    return Ok(Reply::SessionOpened { session: known.id, ttl: known.ttl });
                }
                Some(ended) if known.key_is_retired => {
                    return Err(Refusal::SessionEnded { ended, superseded: None });
                }
                // The session never held a lock, so its key can be used again.
                Some(_) => {}
            }
        }
        if open.ttl.0 < 2_000 || open.ttl.0 > 86_400_000 {
            return Err(Refusal::BadArgument(BadArgument::Ttl));
        }
        let (live, max) =
            (self.sessions.iter().filter(|s| s.end.is_none()).count(), self.limits.sessions_max);
        if live as u64 >= max {
            return Err(Refusal::LimitReached { limit: LimitName::Sessions, max });
        }
        let id = self.begin_session(open, false, None);
        self.events.push(ModelEvent::Opened(id));
        Ok(Reply::SessionOpened { session: id, ttl: open.ttl })
    }

    /// Returns the index in `sessions` of a key's last session, if the table remembers it.
    fn last_of_key(&self, key: KeyHash) -> Option<usize> {
        let at = self.sessions.iter().rposition(|session| session.key == key)?;
        let session = &self.sessions[at];
        (session.end.is_none() || self.ended.contains(&session.id)).then_some(at)
    }

    fn begin_session(
        &mut self,
        open: &OpenSession,
        key_is_retired: bool,
        end: Option<EndReason>,
    ) -> SessionId {
        let id = SessionId(self.base.at(self.now));
        self.sessions.push(Session {
            id,
            key: open.key,
            key_is_retired,
            principal: open.principal.clone(),
            client: open.client.clone(),
            ttl: open.ttl,
            last_command: self.now,
            ticks: self.ticks.count,
            first_incomplete: RequestNumber(0),
            highest: RequestNumber(0),
            end,
        });
        id
    }

    pub(super) fn retire(&mut self, retire: &RetireKey) -> Result<Reply, Refusal> {
        let RetireKey { key, principal } = retire.clone();
        let Some(at) = self.last_of_key(key) else {
            // No remembered session has this key. Add one that has already ended, so that the key can't open a session later.
            let never = OpenSession { key, principal, client: ClientName::unnamed(), ttl: Millis(0) };
            let id = self.begin_session(&never, true, Some(EndReason::Closed));
            self.ended.push(id);
            self.trim_ended_sessions();
            return Ok(Reply::SessionClosed);
        };
        if self.sessions[at].principal != principal {
            return Err(Refusal::KeyInUse);
        }
        self.sessions[at].key_is_retired = true;
        let ended = match self.sessions[at].end {
            Some(ended) => ended,
            None => {
                // The API call `Unlock` writes this command. If its caller has already lost the lock, the reply must say so.
                // So the session ends with the reason of that loss.
                let ended = self.loss(at).unwrap_or(EndReason::Closed);
                self.release_all(self.sessions[at].id);
                self.end_session(self.sessions[at].id, ended, DelayChoice::Normal);
                ended
            }
        };
        match ended {
            EndReason::Closed => Ok(Reply::SessionClosed),
            ended => Err(Refusal::SessionEnded { ended, superseded: None }),
        }
    }

    fn release_all(&mut self, id: SessionId) {
        let mut holding: Vec<usize> = (0..self.requests.len()).collect();
        holding.retain(|at| {
            self.requests[*at].id.session == id && matches!(self.requests[*at].state, State::Holds)
        });
        holding.sort_by_key(|at| self.requests[*at].id.number);
        for at in holding {
            self.end(at, EndReason::Released, DelayChoice::Normal);
        }
    }

    /// Returns the end reason of a session's last ended request, if this request lost its locks. Returns `None` if any request of
    /// the session still waits or holds locks. `at` is the session's index in `sessions`.
    fn loss(&self, at: usize) -> Option<EndReason> {
        let session = &self.sessions[at];
        let of_session = || self.requests.iter().filter(|request| request.id.session == session.id);
        if of_session().any(|request| request.is_open()) {
            return None;
        }
        let known = of_session().filter(|request| request.id.number >= session.first_incomplete);
        let ended = known.filter_map(|request| match request.state {
            State::Ended { how, .. } => Some((request.id.number, how)),
            _ => None,
        });
        ended.max_by_key(|(number, _)| *number).map(|(_, how)| how).filter(|how| is_loss(*how))
    }

    pub(super) fn close(&mut self, close: &CloseSession) -> Result<Reply, Refusal> {
        let id = close.session;
        if let Some(session) = self.session(id) {
            let is_busy = self.requests.iter().any(|request| request.id.session == id && request.is_open());
            if close.if_unused && (is_busy || session.key_is_retired) {
                self.record_command(id, None)?;
                return Ok(Reply::Done);
            }
            self.end_session(id, EndReason::Closed, DelayChoice::Normal);
            return Ok(Reply::SessionClosed);
        }
        match self.refusal_without_session(id, None) {
            Refusal::SessionEnded { ended: EndReason::Closed, .. } => Ok(Reply::SessionClosed),
            refusal => Err(refusal),
        }
    }

    pub(super) fn expire(&mut self, expire: &ExpireSessions) -> Reply {
        if self.is_current_epoch(expire.epoch) {
            for expiry in &expire.sessions {
                if self
                    .session(expiry.session)
                    .is_some_and(|session| session.last_command == expiry.last_command)
                {
                    self.end_session(
                        expiry.session,
                        EndReason::Expired,
                        DelayChoice::NormalAfterExpiry(expiry.silence),
                    );
                }
            }
        }
        Reply::Done
    }

    /// Expires one session. Its client never learned of the `unnotified` grants, so they cause no lock-delay.
    pub(super) fn expire_unnotified(&mut self, expire: &ExpireUnnotified) -> Reply {
        let ExpireUnnotified { epoch, expiry, unnotified } = expire;
        let ids = unnotified.iter().map(|number| AcquisitionId { session: expiry.session, number: *number });
        self.unnotified = ids.collect();
        let reply = self.expire(&ExpireSessions { epoch: *epoch, sessions: vec![*expiry] });
        self.unnotified.clear();
        reply
    }

    pub(super) fn record_keepalives(&mut self, keep: &RecordKeepalives) -> Result<Reply, Refusal> {
        if keep.sessions.len() > 4_096 {
            return Err(Refusal::BadArgument(BadArgument::Sessions));
        }
        let (now, ticks) = (self.now, self.ticks.count);
        let mut ended = Vec::new();
        for id in &keep.sessions {
            if let Some(session) = self.session_mut(*id) {
                (session.last_command, session.ticks) = (now, ticks);
                self.events.push(ModelEvent::KeepaliveRecorded(*id));
            } else {
                let how = match self.refusal_without_session(*id, None) {
                    Refusal::SessionEnded { ended, .. } => Some(ended),
                    _ => None,
                };
                ended.push((*id, how));
            }
        }
        Ok(Reply::KeepalivesRecorded { ended })
    }

    pub(super) fn tick(&mut self, tick: &Tick) -> Reply {
        if self.is_current_epoch(tick.epoch) && tick.previous == self.ticks.last {
            self.ticks.count += 1;
            self.ticks.last = Some(self.now);
            self.events.push(ModelEvent::Ticked);
        }
        Reply::Done
    }
}
