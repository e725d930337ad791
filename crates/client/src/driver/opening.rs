//! Opens sessions, as a part of the client's background task (`Driver`). A session has no ID before the cluster responds, so an
//! `Opening` with a local number stands for it until then.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::SessionId;
use palisade_host::Moment;
use palisade_proto::v1;
use palisade_proto::v1::request::Op as Message;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::time::Instant;

use super::record::{Opening, SessionRecord};
use super::request_queue::Op;
use super::{Driver, SessionHandle, SessionShared, SessionState};
use crate::error::OpenError;

impl Driver {
    pub(super) fn open(&mut self, opening: Opening) {
        let number = self.next_opening;
        self.next_opening += 1;
        self.openings.insert(number, opening);
        self.queue.push(Op::Open { number });
    }

    /// Builds the request that opens a session. Returns `None` if the opening was removed, or if the request was never sent and
    /// its caller no longer waits.
    ///
    /// A request that was sent before may have opened a session, and the client needs the ID from the response to close it. So
    /// such a request is repeated even without a caller, but only until `time_out_openings` removes the opening at the next tick.
    pub(super) fn open_message(&mut self, number: u64, sent: Moment) -> Option<Message> {
        let opening = self.openings.get_mut(&number)?;
        if opening.reply.is_closed() && opening.first_sent.is_none() {
            self.openings.remove(&number);
            return None;
        }
        opening.first_sent.get_or_insert(sent);
        Some(Message::OpenSession(v1::OpenSessionRequest {
            key: opening.key.clone(),
            ttl_ms: u64::try_from(self.settings.ttl.as_millis()).unwrap_or(u64::MAX),
            client: self.settings.name.as_str().to_owned(),
        }))
    }

    pub(super) fn handle_opened(&mut self, number: u64, result: Result<ResponseBody, v1::Error>) {
        let opening = self.openings.remove(&number);
        let opened = match result {
            Ok(ResponseBody::OpenSession(opened)) => opened,
            Ok(_) => return,
            Err(error) => {
                if let Some(opening) = opening {
                    let _ = opening
                        .reply
                        .send(Err(OpenError::Refused { name: error.name, message: error.message }));
                }
                return;
            }
        };
        let Some(Opening { key, first_sent, client, reply, .. }) = opening else {
            // The caller has given up in the meantime, so nobody would use this session.
            self.queue.push(Op::CloseUnwanted { session: opened.session });
            return;
        };
        let session = SessionId(opened.session);
        let now = self.host.clock.now();
        let lease = self.settings.lease(Duration::from_millis(opened.ttl_ms));
        let deadline = lease.initial_deadline(first_sent.unwrap_or(now));
        let shared = Arc::new(SessionShared::new(session, self.host.clock.clone(), deadline));
        if deadline <= now {
            shared.report(SessionState::Suspended);
        }
        self.sessions.insert(session.0, SessionRecord::new(shared.clone(), lease, key, now));
        self.renew_wanted = true;
        // If the caller no longer waits, the handle is dropped here, which closes the session.
        let _ = reply.send(Ok(Arc::new(SessionHandle { shared, client })));
    }

    /// Removes the openings whose deadline has passed or whose caller no longer waits. A waiting caller gets `Unavailable`.
    pub(super) fn time_out_openings(&mut self, now: Instant) {
        let last = &self.last_error;
        let has_timed_out = |opening: &Opening| opening.deadline <= now || opening.reply.is_closed();
        // If a later response says that such a session was opened, `handle_opened` closes it. Otherwise its lease expires.
        for (_, opening) in self.openings.extract_if(.., |_, opening| has_timed_out(opening)) {
            let _ = opening.reply.send(Err(OpenError::Unavailable { last: last.clone() }));
        }
    }
}
