//! Turns the commands that sessions and lock guards send to the client's background task (`Driver`) into requests. Sends these
//! in frames, which are the messages of the gRPC stream.
//!
//! `handle_command` queues a request. `next_frame` later builds its message from the current state, so it can skip a request
//! that is no longer needed.

use palisade_core::ids::SessionId;
use palisade_core::reply::EndReason;
use palisade_host::Moment;
use palisade_proto::v1;
use palisade_proto::v1::request::Op as Message;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::record::{Acquisition, Caller, Closing, Opening, RenewWaiter, Stage};
use super::request_queue::{CallOp, Op};
use super::session_state::lost_reason;
use super::{BATCH_MAX, Command, Driver, Dropped};
use crate::driver::spec::AcquireSpec;
use crate::error::{AcquireError, CallError, LostReason};

/// The next step for a request that was taken from the queue. `session` is 0 if the request needs no session.
enum Prepared {
    Send {
        session: u64,
        message: Message,
    },
    /// Keep the request until its session is bound.
    NotBound {
        session: u64,
    },
    /// Try again after a pause.
    Later,
    /// Drop the request, because it is no longer needed.
    Skip,
}

impl Driver {
    pub(super) fn handle_command(&mut self, command: Command, deadline: Instant) {
        match command {
            Command::Open { client, key, reply } => {
                self.open(Opening { key, first_sent: None, client, reply, deadline });
            }
            Command::Acquire { session, spec, reply } => {
                self.acquire(Caller { session, reply }, spec, deadline);
            }
            Command::Release { acquisition, session, part_index, reply } => {
                if self.sessions.contains_key(&session.id().0) {
                    self.release(acquisition, part_index, Some(reply), deadline);
                } else {
                    let _ = reply.send(Err(CallError::SessionLost(lost_reason(&session))));
                }
            }
            Command::Close { session, reply } => {
                if self.sessions.contains_key(&session.id().0) {
                    self.close(session.id(), Some(reply), deadline);
                } else {
                    let _ = reply.send(Ok(()));
                }
            }
            Command::Renew { session, reply } => match self.sessions.get_mut(&session.id().0) {
                Some(record) => {
                    let number = self.next_renewal;
                    record.renew_waiters.push(RenewWaiter { number, deadline, reply });
                    self.renew_wanted = true;
                }
                None => {
                    let _ = reply.send(Err(CallError::SessionLost(lost_reason(&session))));
                }
            },
            Command::Call { session, message, room, reply } => {
                let call =
                    CallOp { session, message, first_sent: None, reply: Some(reply), deadline, _room: room };
                self.queue.push(Op::Call(Box::new(call)));
            }
            Command::Shutdown { reply } => {
                self.shutdowns.push(reply);
                self.end_by(deadline);
                let ids: Vec<SessionId> = self.sessions.values().map(|record| record.shared.id()).collect();
                for id in ids {
                    self.close(id, None, deadline);
                }
            }
        }
    }

    fn acquire(&mut self, caller: Caller, spec: AcquireSpec, deadline: Instant) {
        if caller.reply.is_closed() {
            return;
        }
        let id = caller.session.shared.id();
        let reason = match self.sessions.get_mut(&id.0) {
            Some(record) if record.closing.is_none() => {
                let number = record.add_acquisition(spec, caller, deadline);
                self.queue.push(Op::Acquire { session: id.0, number });
                return;
            }
            // The session is being closed.
            Some(_) => LostReason::Ended(EndReason::Closed),
            None => lost_reason(&caller.session.shared),
        };
        let _ = caller.reply.send(Err(AcquireError::SessionLost(reason)));
    }

    fn close(
        &mut self,
        id: SessionId,
        reply: Option<oneshot::Sender<Result<(), CallError>>>,
        deadline: Instant,
    ) {
        let Some(record) = self.sessions.get_mut(&id.0) else { return };
        // Don't close a session of `Client::lock` after its local lease has ended. That would free its lock immediately,
        // although a write of the interrupted work may still be on its way. Instead, the driver forgets the session at its next
        // timer tick. The session then expires on the cluster, and the lock-delay follows.
        if record.shared.lose_if_lease_ended() {
            return;
        }
        match &mut record.closing {
            Some(closing) => {
                if reply.is_some() {
                    *closing = Closing { reply, deadline };
                }
            }
            None => {
                record.closing = Some(Closing { reply, deadline });
                self.queue.push(Op::Close { session: id.0 });
                // Invalidate the guards now. The cluster can grant the locks to other clients before its response to the close
                // arrives here.
                for acquisition in record.acquisitions.values() {
                    if let Stage::Holding(parts) = &acquisition.stage {
                        parts.invalidate_guards(LostReason::Ended(EndReason::Closed));
                    }
                }
            }
        }
    }

    /// Tells the cluster what this process has dropped: cancels waits, releases guards, and closes sessions.
    pub(super) fn clean_up_dropped(&mut self) {
        let deadline = Instant::now() + self.settings.request_timeout;
        let mut sessions_with_waits = Vec::new();
        for dropped in self.dropped.take() {
            match dropped {
                Dropped::Guard(acquisition, part_index) => {
                    self.release(acquisition, Some(part_index), None, deadline);
                }
                Dropped::Session(session) => self.close(session, None, deadline),
                Dropped::Wait(session) => sessions_with_waits.push(session),
            }
        }
        sessions_with_waits.sort_unstable();
        sessions_with_waits.dedup();
        for session in sessions_with_waits {
            self.cancel_where(session.0, |stage| match stage {
                Stage::Requested { caller, .. } | Stage::Waiting { caller } => caller.reply.is_closed(),
                Stage::Holding(_) => false,
            });
        }
    }

    /// Cancels and returns the acquisitions for which `is_unwanted` returns true. The cluster doesn't know acquisitions whose
    /// request was never sent, so these need no cancel request.
    pub(super) fn cancel_where(
        &mut self,
        session: u64,
        mut is_unwanted: impl FnMut(&Stage) -> bool,
    ) -> Vec<Acquisition> {
        let Some(record) = self.sessions.get_mut(&session) else { return Vec::new() };
        let numbers: Vec<u64> = record
            .acquisitions
            .iter()
            .filter(|(_, acquisition)| is_unwanted(&acquisition.stage))
            .map(|(number, _)| *number)
            .collect();
        let mut cancelled = Vec::with_capacity(numbers.len());
        for number in numbers {
            let Some(acquisition) = record.acquisitions.remove(&number) else { continue };
            if acquisition.copies > 0 {
                record.cancelling.insert(number);
                self.queue.push(Op::Cancel { session, number });
            } else {
                record.complete(number);
            }
            cancelled.push(*acquisition);
        }
        cancelled
    }

    /// Returns the next frame: all requests that the node accepts now, and the keepalives that are due. Returns `None` if there
    /// is nothing to send.
    pub(super) fn next_frame(&mut self) -> Option<v1::ClientFrame> {
        let sent = self.host.clock.now();
        let (mut requests, mut bytes) = (Vec::new(), 0);
        while requests.len() < BATCH_MAX && bytes < self.queue.frame_bytes {
            let Some(op) = self.queue.next() else { break };
            match self.prepare(&op, sent) {
                Prepared::Send { session, message } => {
                    bytes += message.encoded_len();
                    let tag = self.queue.add_in_flight(op, sent);
                    requests.push(v1::Request { tag, session, op: Some(message) });
                }
                Prepared::NotBound { session } => {
                    if let Some(record) = self.sessions.get_mut(&session) {
                        record.held_back.push(op);
                    }
                }
                Prepared::Later => self.queue.repeat_later(op, None, Instant::now()),
                Prepared::Skip => self.skip(op),
            }
        }
        let renew = if self.renew_wanted { self.next_renewal(sent) } else { None };
        // The generation is the node's count of leader changes, as this client last saw it. If it is outdated, the node drops the
        // frame and reports the new leader. With a generation of 0, the node accepts the frame in any case.
        let generation = self.leader_generation.unwrap_or_default();
        (!requests.is_empty() || renew.is_some()).then_some(v1::ClientFrame { requests, renew, generation })
    }

    fn prepare(&mut self, op: &Op, sent: Moment) -> Prepared {
        match op {
            Op::Open { number } => match self.open_message(*number, sent) {
                Some(message) => Prepared::Send { session: 0, message },
                None => Prepared::Skip,
            },
            Op::Bind { session } => match self.sessions.get(session) {
                Some(record) => {
                    let bind = v1::BindRequest { key: record.key.clone() };
                    Prepared::Send { session: *session, message: Message::Bind(bind) }
                }
                None => Prepared::Skip,
            },
            Op::CloseUnwanted { session } => Prepared::Send { session: *session, message: close_message() },
            // This request is sent only once. So wait for the node's first message, after which the client may move to the leader.
            Op::Call(call) if call.overwrites() && self.leader_generation.is_none() => Prepared::Later,
            Op::Call(call) => match (&call.reply, &call.session) {
                (Some(reply), None) if !reply.is_closed() => {
                    Prepared::Send { session: 0, message: call.message.clone() }
                }
                (Some(reply), Some(session)) if !reply.is_closed() => {
                    self.prepare_bound(session.id().0, call.message.clone())
                }
                (Some(_) | None, _) => Prepared::Skip,
            },
            Op::Close { session } => self.prepare_bound(*session, close_message()),
            Op::Cancel { session, number } => {
                // The key isn't needed, because the stream is bound to the session.
                let cancel = v1::CancelRequest { key: String::new(), number: *number };
                self.prepare_bound(*session, Message::Cancel(cancel))
            }
            Op::Acquire { session, number } => self.prepare_acquire(*session, *number),
            Op::Release { session, number, part_index } => {
                match self.release_message(*session, *number, *part_index) {
                    Some(message) => self.prepare_bound(*session, message),
                    None => Prepared::Skip,
                }
            }
        }
    }

    /// Prepares a request that can only be sent once its session is bound.
    fn prepare_bound(&self, session: u64, message: Message) -> Prepared {
        match self.sessions.get(&session) {
            Some(record) if record.bound => Prepared::Send { session, message },
            Some(_) => Prepared::NotBound { session },
            None => Prepared::Skip,
        }
    }

    fn prepare_acquire(&mut self, session: u64, number: u64) -> Prepared {
        let Some(record) = self.sessions.get_mut(&session) else { return Prepared::Skip };
        let first_incomplete = record.first_incomplete(number);
        let is_bound = record.bound;
        let Some(acquisition) = record.acquisitions.get_mut(&number) else { return Prepared::Skip };
        match &acquisition.stage {
            Stage::Holding(parts) if !parts.is_held() => Prepared::Skip,
            // `Holding` occurs here if the response to a binding didn't list a lock that this process holds. The hold has then
            // ended, and the client repeats the request only to learn why.
            Stage::Requested { .. } | Stage::Waiting { .. } | Stage::Holding(_) if is_bound => {
                acquisition.copies = acquisition.copies.saturating_add(1);
                let message = Message::Acquire(acquisition.spec.message(number, first_incomplete));
                Prepared::Send { session, message }
            }
            Stage::Requested { .. } | Stage::Waiting { .. } | Stage::Holding(_) => {
                Prepared::NotBound { session }
            }
        }
    }

    /// Drops a request. If its session has ended in the meantime, the caller gets the error `SessionLost`.
    fn skip(&self, op: Op) {
        if let Op::Call(mut call) = op
            && let Some(session) = &call.session
            && let Some(reply) = call.reply.take()
        {
            let _ = reply.send(Err(CallError::SessionLost(lost_reason(session))));
        }
    }
}

fn close_message() -> Message {
    Message::CloseSession(v1::CloseSessionRequest::default())
}
