//! Finds the session of a request, and checks that the caller owns it.

use palisade_core::ids::SessionId;
use palisade_core::table::LockTable;
use palisade_proto::{convert, v1};

use super::Call;
use super::bind::hash_key;
use crate::error;
use crate::security::access::{Access, SessionProof};

/// The result of looking for the session of a request.
pub(super) enum Lookup {
    /// The request continues with this session.
    Found(SessionId),
    /// This node doesn't know the session. `refuse_unknown` sends the response once it has confirmed the leadership.
    AnsweredLater,
}

impl Call<'_> {
    pub(super) fn find_session(&self, access: &Access<'_>, session: SessionId) -> Result<Lookup, v1::Error> {
        match access.session_proof() {
            SessionProof::NotNeeded => Ok(Lookup::Found(session)),
            SessionProof::BoundStream if self.stream.is_bound_to(session) => Ok(Lookup::Found(session)),
            SessionProof::BoundStream if self.stream.kind.is_unary() => {
                Err(error::unauthenticated("`key` is missing"))
            }
            SessionProof::BoundStream => Err(error::unauthenticated(
                "this stream isn't bound to the session; bind it with the session's key",
            )),
            SessionProof::Key(key) if self.stream.kind.is_unary() && session != SessionId(0) => {
                self.session_with_key(session, key)
            }
            SessionProof::Key(key) => self.session_of_key(key),
        }
    }

    /// Returns the session of a secret session key, and lets the stream use it. The session may have ended, in which case its
    /// commands fail with the reason.
    pub(super) fn session_of_key(&self, key: &str) -> Result<Lookup, v1::Error> {
        let key = hash_key(key)?;
        let found = self.coordinator.state.replica.read(|table| {
            if let Some(id) = table.session_of_key(&key) {
                let is_own = table
                    .session(id)
                    .is_some_and(|session| session.principal == self.stream.caller.principal);
                return Some((id, is_own));
            }
            let id = table.ended_session_of_key(&key)?;
            let is_own = table
                .ended_session(id)
                .is_some_and(|session| session.principal == self.stream.caller.principal);
            Some((id, is_own))
        });
        match found {
            Some((id, true)) => {
                self.stream.bind(id);
                Ok(Lookup::Found(id))
            }
            Some((_, false)) => {
                let caller = &self.stream.caller;
                self.coordinator.state.audit.unauthenticated(
                    Some(&caller.principal),
                    caller.address,
                    "foreign_session",
                );
                Err(error::unauthenticated("the session belongs to another principal"))
            }
            None => {
                self.refuse_unknown(move |table| table.session_of_key(&key).is_some());
                Ok(Lookup::AnsweredLater)
            }
        }
    }

    /// Like `session_of_key`, for a call that also names its session. A later session with the same key doesn't count.
    fn session_with_key(&self, id: SessionId, key: &str) -> Result<Lookup, v1::Error> {
        let (key, principal) = (hash_key(key)?, &self.stream.caller.principal);
        let is_own = self.coordinator.state.replica.read(|table| match table.session(id) {
            Some(live) => Some(live.key == key && live.principal == *principal),
            // Requests of an ended session only learn how it ended, so they need no proof.
            None => table.ended_session(id).map(|ended| ended.principal == *principal),
        });
        match is_own {
            Some(true) => {
                self.stream.bind(id);
                Ok(Lookup::Found(id))
            }
            Some(false) => {
                self.coordinator.state.metrics.unknown_session_keys.inc();
                Err(error::unauthenticated("the session has another secret, or belongs to another principal"))
            }
            None => {
                self.refuse_unknown(move |table| table.session(id).is_some());
                Ok(Lookup::AnsweredLater)
            }
        }
    }

    /// Refuses a request whose session this node doesn't know. The node first confirms that it still leads, because a
    /// leader that was replaced may lack the newest sessions.
    fn refuse_unknown(&self, is_known: impl Fn(&LockTable) -> bool + Send + 'static) {
        let (coordinator, stream) = (self.coordinator.clone(), self.stream.clone());
        let (tag, session) = (self.tag, self.session.0);
        self.coordinator.leadership_checks.on_confirmed(Box::new(move |confirmed| {
            let error = match confirmed {
                Err(why) => error::not_confirmed(why),
                Ok(_) if coordinator.state.replica.read(&is_known) => {
                    // This node has applied the session meanwhile. The error makes the client repeat its request.
                    error::not_leader()
                }
                Ok(_) => {
                    coordinator.state.metrics.unknown_session_keys.inc();
                    convert::refusal::session_unknown()
                }
            };
            stream.answer(error::response(tag, session, error));
        }));
    }
}
