//! Handles the node's messages on the gRPC stream (frames), as a part of the client's background task (`Driver`). They contain
//! responses to requests, and events of sessions, such as a grant after a wait. Read `handle_frame` first.

use palisade_core::ids::Slot;
use palisade_core::reply::EndReason;
use palisade_proto::convert::common;
use palisade_proto::v1;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::time::Instant;

use super::request_queue::{MAYBE_CHANGED, Op};
use super::{Driver, TimedResponse};
use crate::connection::wire::{self, ErrorClass};
use crate::error::{CallError, LostReason};

impl Driver {
    pub(super) fn handle_frame(&mut self, frame: v1::ServerFrame) {
        if let Some(leader) = &frame.leader {
            self.handle_leader(leader);
        }
        // Watches and unary calls have their own connections. One of them may have found that the cluster was bootstrapped
        // again, and that the node of this stream is left over from the old incarnation.
        if let Err(status) = self.settings.nodes.check_incarnation(self.token_base) {
            return self.leave_stream(&status);
        }
        if let Some(renewed) = frame.renewed {
            self.handle_renewed(renewed);
        }
        let now = Instant::now();
        self.last_received = now;
        self.expects_commands |= frame.items.len() > 1;
        for item in frame.items {
            match item.item {
                Some(v1::item::Item::Response(response)) => self.handle_response(response, now),
                Some(v1::item::Item::Event(event)) => self.handle_event(event),
                None => {}
            }
        }
        let is_unanswered = self.queue.has_unanswered() || !self.renewals.is_empty();
        self.unanswered_since = is_unanswered.then_some(now);
    }

    fn handle_response(&mut self, response: v1::Response, now: Instant) {
        // If the tag is unknown, the request was queued again after a leader change. Its new copy gets its own response.
        let Some(in_flight) = self.queue.take_in_flight(response.tag) else { return };
        self.time_check(&in_flight, now);
        let op = in_flight.op;
        if response.renewed
            && let Some(record) = session_of(&op).and_then(|session| self.sessions.get_mut(&session))
        {
            record.extend_lease(in_flight.sent, self.host.clock.now(), now);
            record.postpone_renewal(in_flight.sent);
        }
        let result = match response.result {
            Some(ResponseBody::Error(error)) => match wire::classify(&error) {
                ErrorClass::Repeat { after } => {
                    self.note_passing_error(&error);
                    match op {
                        Op::Call(mut call) if call.overwrites() && wire::is_outcome_unknown(&error) => {
                            call.give_up(MAYBE_CHANGED);
                        }
                        op => self.queue.repeat_later(op, after, now),
                    }
                    return;
                }
                ErrorClass::NotBound => return self.handle_not_bound(op, error),
                ErrorClass::SessionEnded(reason) if session_of(&op).is_some() => {
                    return self.handle_session_ended(op, reason, error);
                }
                ErrorClass::SessionEnded(_) | ErrorClass::Final => Err(error),
            },
            Some(result) => Ok(result),
            None => Err(v1::Error { name: "UNEXPECTED".to_owned(), ..v1::Error::default() }),
        };
        self.queue.reset_pause();
        self.route.record_success();
        self.handle_result(op, result, now);
    }

    /// Handles the error `UNAUTHENTICATED`. As the response to `Op::Bind`, it means that the session key is wrong. For any
    /// other request of a session, it means that the node no longer knows that the session is bound to this stream.
    fn handle_not_bound(&mut self, op: Op, error: v1::Error) {
        match op {
            Op::Bind { session } => self.lose(session, LostReason::KeyRefused),
            // The client tried to close a session that nobody waits for, but had opened it on an earlier stream. No retry is
            // needed: the client never renews this session, so it expires.
            Op::CloseUnwanted { .. } => {}
            Op::Open { .. } => self.handle_result(op, Err(error), Instant::now()),
            Op::Call(call) if call.session.is_none() => {
                self.handle_result(Op::Call(call), Err(error), Instant::now());
            }
            other => {
                if let Some(session) = session_of(&other) {
                    self.bind_again(session, other);
                }
            }
        }
    }

    fn handle_session_ended(&mut self, op: Op, reason: LostReason, error: v1::Error) {
        // If a release comes after the session has ended, the error can name the new holder of the lock. Pass this error to the
        // caller of the release first. Otherwise it would only learn that the session was lost.
        if let Op::Release { session, number, part_index } = op
            && error.holder.is_some()
        {
            self.handle_released(session, number, part_index, Err(error));
        }
        if let Some(session) = session_of(&op) {
            self.lose(session, reason);
        }
        if let Op::Call(mut call) = op
            && let Some(reply) = call.reply.take()
        {
            let _ = reply.send(Err(CallError::SessionLost(reason)));
        }
    }

    fn handle_result(&mut self, op: Op, result: Result<ResponseBody, v1::Error>, now: Instant) {
        match op {
            Op::Open { number } => self.handle_opened(number, result),
            Op::Bind { session } => match result {
                Ok(ResponseBody::Bind(bound)) => self.handle_bound(session, bound.acquisitions),
                Ok(_) => {}
                Err(error) => {
                    self.last_error = format!("{}: {}", error.name, error.message);
                    self.queue.repeat_later(Op::Bind { session }, None, now);
                }
            },
            Op::Close { session } => match result {
                Ok(_) => self.lose(session, LostReason::Ended(EndReason::Closed)),
                Err(_) => self.queue.repeat_later(Op::Close { session }, None, now),
            },
            Op::CloseUnwanted { .. } => {}
            Op::Acquire { session, number } => match result {
                Ok(ResponseBody::Acquire(grant)) => self.handle_granted(session, number, grant),
                Ok(ResponseBody::Queued(_)) => self.handle_queued(session, number),
                Ok(_) => {}
                Err(error) => self.handle_refused(session, number, error),
            },
            Op::Release { session, number, part_index } => {
                self.handle_released(session, number, part_index, result);
            }
            Op::Cancel { session, number } => self.handle_cancelled(session, number, result, now),
            Op::Call(mut call) => {
                if let Some(reply) = call.reply.take() {
                    let first_sent = call.first_sent.unwrap_or_default();
                    let _ = reply.send(Ok(TimedResponse { first_sent, result }));
                }
            }
        }
    }

    fn handle_cancelled(
        &mut self,
        session: u64,
        number: u64,
        result: Result<ResponseBody, v1::Error>,
        now: Instant,
    ) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        match result {
            // The cluster has refused the cancel without recording it. A delayed copy of the acquire request could still get
            // the lock, so repeat the cancel.
            Err(error) if wire::is_forgotten(&error) => {
                // The next acquire request then raises `first_incomplete` past this number. That makes room for results, and
                // refuses a delayed copy as well.
                record.complete(number);
                self.queue.repeat_later(Op::Cancel { session, number }, None, now);
            }
            Ok(_) | Err(_) => {
                record.cancelling.remove(&number);
                record.complete(number);
            }
        }
    }

    fn handle_event(&mut self, event: v1::Event) {
        let session = event.session;
        match event.event {
            Some(v1::event::Event::Granted(grant)) => self.handle_granted(session, grant.number, grant),
            Some(v1::event::Event::WaitEnded(ended)) => {
                self.handle_refused(session, ended.number, ended.error.unwrap_or_default());
            }
            Some(v1::event::Event::HoldEnded(hold)) => {
                if let Some(parts) = self.granted_parts(session, hold.number) {
                    let ended = common::ended_from(hold.ended);
                    parts.end_part(&hold.lock, Slot(hold.slot), hold.token, ended);
                }
                self.forget_if_ended(session, hold.number);
            }
            Some(v1::event::Event::SessionEnded(ended)) => {
                let ended = common::ended_from(ended.ended).unwrap_or(EndReason::Forgotten);
                self.lose(session, LostReason::Ended(ended));
            }
            Some(v1::event::Event::Contended(contended)) => {
                if let Some(parts) = self.granted_parts(session, contended.number) {
                    parts.set_contended(&contended.lock);
                }
            }
            None => {}
        }
    }
}

/// Returns the session that a request belongs to. A response can renew its lease, and an error can mean that it has ended.
fn session_of(op: &Op) -> Option<u64> {
    match op {
        Op::Bind { session }
        | Op::Close { session }
        | Op::Acquire { session, .. }
        | Op::Release { session, .. }
        | Op::Cancel { session, .. } => Some(*session),
        Op::Call(call) => call.session.as_ref().map(|session| session.id().0),
        Op::Open { .. } | Op::CloseUnwanted { .. } => None,
    }
}
