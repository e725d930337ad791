//! Handles the requests of a *frame*, which is one message of a client stream.
//!
//! The leader checks each request, and runs the method of `Call` that `api/operations.rs` names. The method returns a proposal
//! for the log, or `None` if it responds without one. The `Sink` of a proposal is the callback that sends the response later.

use std::sync::Arc;

use palisade_core::command::{Acquire, CloseSession, Command, HoldOptions, OpenSession, RetireKey, Wait};
use palisade_core::ids::{Principal, RequestNumber, SessionId};
use palisade_core::reply::{Refusal, Reply};
use palisade_host::Moment;
use palisade_proto::convert::{self, BadArgument};
use palisade_proto::v1::{self, ClientFrame, request::Op, response};
use palisade_raft::{Committed, Outcome, Proposal, Sink};

use super::bind::hash_key;
use super::find_session::Lookup;
use super::operation::{Operation, WhileStalled};
use super::{ClientStream, Coordinator};
use crate::api::operations;
use crate::error;
use crate::lease::PendingActivity;

/// A request that this leader handles. The operations are its methods.
pub(crate) struct Call<'a> {
    pub(super) coordinator: &'a Arc<Coordinator>,
    pub(super) stream: &'a Arc<ClientStream>,
    pub(super) tag: u64,
    /// The session that the caller has proved to own. If the operation needs no session, this is the unchecked ID from the
    /// request, which is only copied to the response.
    pub(crate) session: SessionId,
    pub(super) received: Moment,
}

/// Makes the response to a command from the reply of the lock table.
type Respond = fn(&Reply) -> Option<response::Result>;

/// A request whose command is on its way through the log.
struct PendingRequest {
    tag: u64,
    session: SessionId,
    want_sequencer: bool,
}

impl Coordinator {
    /// Handles a frame that arrived at the time `received`. All its commands go to the log in order, in one batch.
    pub(crate) async fn handle(
        self: &Arc<Self>,
        stream: &Arc<ClientStream>,
        frame: ClientFrame,
        received: Moment,
    ) {
        self.leader.last_seen.lock().insert(stream.caller.principal.clone(), received);
        if stream.has_many_new_sessions() {
            self.state.replica.read(|table| stream.forget_ended_sessions(table));
        }
        let mut proposals = frame.renew.map_or_else(Vec::new, |renew| self.renew(stream, renew, received));
        proposals.reserve(frame.requests.len());
        for request in frame.requests {
            proposals.extend(self.dispatch(stream, request, received));
        }
        if !proposals.is_empty() {
            // If the replica has stopped, the sink of each proposal sends an error to the client.
            let _ = self.state.replica.submit(proposals).await;
        }
    }

    fn dispatch(
        self: &Arc<Self>,
        stream: &Arc<ClientStream>,
        request: v1::Request,
        received: Moment,
    ) -> Option<Proposal> {
        let v1::Request { tag, session, op } = request;
        let session = SessionId(session);
        if !stream.begin_request(tag, session, received) {
            // The client sent this request before, and still waits for the response.
            return None;
        }
        let call = Call { coordinator: self, stream, tag, session, received };
        let checked = op.ok_or_else(|| error::bad_argument("the request has no operation")).and_then(|op| {
            let lookup = call.check_request(&op)?;
            Ok((op, lookup))
        });
        match checked {
            Ok((op, Lookup::Found(session))) => operations::run(Call { session, ..call }, &op),
            Ok((_, Lookup::AnsweredLater)) => None,
            Err(error) => call.fail(error),
        }
    }
}

impl Call<'_> {
    pub(crate) fn principal(&self) -> Principal {
        self.stream.caller.principal.clone()
    }

    /// Sends the response of an operation that needs no command. Returns `None`, because nothing is proposed.
    pub(super) fn answer(&self, result: response::Result) -> Option<Proposal> {
        let (tag, session) = (self.tag, self.session.0);
        self.stream.answer(v1::Response { tag, session, index: 0, renewed: false, result: Some(result) });
        None
    }

    pub(super) fn fail(&self, error: impl Into<v1::Error>) -> Option<Proposal> {
        self.answer(response::Result::Error(error.into()))
    }

    /// Makes all checks that are the same for every operation. Returns the session for `Call::session`.
    fn check_request(&self, op: &Op) -> Result<Lookup, v1::Error> {
        let Self { coordinator, session, .. } = self;
        if coordinator.state.serving().is_none() {
            return Err(error::not_leader());
        }
        let operation = Operation::of(op);
        let is_stalled =
            operation.stalled == WhileStalled::Refused && coordinator.state.vitals.is_stalled.get();
        if is_stalled || !coordinator.state.has_quorum() {
            return Err(error::no_quorum());
        }
        coordinator.state.metrics.request(operation.name);
        if !operation.load.is_accepted(coordinator.state.replica.load_level()) {
            let error = error::overloaded();
            coordinator.state.metrics.proposal_failed(&error.name);
            return Err(error);
        }
        self.check_access(op, operation.name, &operation.access)?;
        self.find_session(&operation.access, *session)
    }

    pub(crate) fn open_session(&self, open: &v1::OpenSessionRequest) -> Option<Proposal> {
        let opening = hash_key(&open.key).and_then(|key| Ok((key, convert::session::open_session(open)?)));
        let (key, (ttl, client)) = match opening {
            Ok(opening) => opening,
            Err(error) => return self.fail(error),
        };
        let command = OpenSession { key, principal: self.principal(), client, ttl };
        self.command(Ok(Command::OpenSession(command)), convert::session::reply)
    }

    pub(crate) fn close_session(
        &self,
        request: &v1::CloseSessionRequest,
        respond: Respond,
    ) -> Option<Proposal> {
        let close = CloseSession { session: self.session, if_unused: request.if_unused };
        self.session_command(Ok(Command::CloseSession(close)), respond)
    }

    /// Ends the session of a key, if there is one. Nobody can use the key again.
    pub(crate) fn retire_key(&self, key: &str, respond: Respond) -> Option<Proposal> {
        match hash_key(key) {
            Ok(key) => {
                let command = RetireKey { key, principal: self.principal() };
                self.command(Ok(Command::RetireKey(command)), respond)
            }
            Err(error) => self.fail(error),
        }
    }

    pub(crate) fn acquire(&self, request: &v1::AcquireRequest) -> Option<Proposal> {
        if request.locks.is_empty() && request.first_incomplete > 0 {
            return self.forget_results(RequestNumber(request.first_incomplete));
        }
        if let Err(error) = self.count_slots(request) {
            return self.fail(error);
        }
        let lock_delay =
            self.coordinator.state.replica.read(|table| table.header().limits.lock_delay_default);
        let command = convert::lock::acquire(self.session, request, lock_delay).map(Command::Acquire);
        self.propose_for_session(command, convert::session::reply, request.want_sequencer)
    }

    /// Makes the session forget the results before `first_incomplete`. Only an `Acquire` command can do that. One without locks
    /// needs no right and no room, and the lock table refuses it with `BAD_ARGUMENT` after it has forgotten the results.
    fn forget_results(&self, first_incomplete: RequestNumber) -> Option<Proposal> {
        let empty = Acquire {
            session: self.session,
            number: None,
            first_incomplete,
            parts: Vec::new(),
            wait: Wait::Try,
            task: None,
            options: HoldOptions::default(),
        };
        self.session_command(Ok(Command::Acquire(empty)), convert::session::reply)
    }

    /// Proposes a command that needs no session.
    pub(crate) fn command(
        &self,
        command: Result<Command, BadArgument>,
        respond: impl FnOnce(&Reply) -> Option<response::Result> + Send + 'static,
    ) -> Option<Proposal> {
        match command {
            Ok(command) => Some(self.propose(command, respond, false, None)),
            Err(bad) => self.fail(bad),
        }
    }

    /// Proposes a command of the caller's session.
    pub(crate) fn session_command(
        &self,
        command: Result<Command, BadArgument>,
        respond: Respond,
    ) -> Option<Proposal> {
        self.propose_for_session(command, respond, false)
    }

    /// Proposes a command, and delays the session's expiry until the command has a result, for at most 10 s. Responds with an
    /// error instead if the expiry has already been proposed (`docs/internals/spec.md`, section 3).
    fn propose_for_session(
        &self,
        command: Result<Command, BadArgument>,
        respond: Respond,
        want_sequencer: bool,
    ) -> Option<Proposal> {
        let command = match command {
            Ok(command) => command,
            Err(bad) => return self.fail(bad),
        };
        let activity =
            self.coordinator.leader.clock.lock().begin_request(self.session, &command, self.received);
        match activity {
            Some(activity) => Some(self.propose(command, respond, want_sequencer, Some(activity))),
            None => self.fail(self.expiry_error(&command)),
        }
    }

    /// Returns the error for a command whose session is expiring or has ended. If the expiry is proposed but not yet applied,
    /// the error is `OVERLOADED`, so that the client retries and then learns that the session has expired.
    fn expiry_error(&self, command: &Command) -> v1::Error {
        let refusal: Option<Refusal> = self.coordinator.state.replica.read(|table| match command {
            _ if table.session(self.session).is_some() => None,
            Command::Release(release) => {
                let mut refusal = table.late_release(release);
                table.redact(&self.stream.caller, command.own_lock(), &mut refusal);
                Some(refusal)
            }
            _ => Some(table.session_error(self.session)),
        });
        refusal.map_or_else(error::overloaded, |refusal| convert::refusal::refusal(&refusal))
    }

    fn propose(
        &self,
        command: Command,
        respond: impl FnOnce(&Reply) -> Option<response::Result> + Send + 'static,
        want_sequencer: bool,
        activity: Option<PendingActivity>,
    ) -> Proposal {
        let pending = PendingRequest { tag: self.tag, session: self.session, want_sequencer };
        let (coordinator, stream) = (self.coordinator.clone(), self.stream.clone());
        let acquire_received = matches!(command, Command::Acquire(_)).then_some(self.received);
        let sink = Sink::new(move |outcome| {
            if let Some(received) = acquire_received {
                coordinator.record_grant_latency(received, &outcome);
            }
            if let Some(activity) = activity {
                let entry = match &outcome {
                    Outcome::Committed(committed) => Some(committed.index),
                    Outcome::NotAppended { .. } | Outcome::Unknown => None,
                };
                coordinator.leader.clock.lock().end_request(activity, entry);
            }
            match outcome {
                Outcome::Committed(Committed { reply: Reply::Refused(Refusal::Unauthenticated), .. }) => {
                    stream.answer(error::response(pending.tag, pending.session.0, stream.revoked_error()))
                }
                Outcome::Committed(committed) => {
                    coordinator.respond_committed(&stream, &pending, &committed, respond(&committed.reply))
                }
                Outcome::NotAppended { .. } => {
                    coordinator.respond_failed(&stream, &pending, error::not_leader())
                }
                Outcome::Unknown => coordinator.respond_failed(&stream, &pending, error::outcome_unknown()),
            }
        });
        Proposal { command, caller: Some(self.stream.caller.clone()), sink }
    }
}

impl Coordinator {
    /// Records how long an acquire request took. For a waiter, the time ends when it joins the queue. A request that couldn't be
    /// committed counts too, because it is usually among the slowest.
    fn record_grant_latency(&self, received: Moment, outcome: &Outcome) {
        if !matches!(outcome, Outcome::Committed(Committed { reply: Reply::Refused(_), .. })) {
            self.state
                .metrics
                .grant_latency
                .observe(self.state.host.clock.now().since(received).as_secs_f64());
        }
    }

    fn respond_failed(&self, stream: &ClientStream, pending: &PendingRequest, error: v1::Error) {
        self.state.metrics.proposal_failed(&error.name);
        stream.answer(error::response(pending.tag, pending.session.0, error));
    }

    /// Sends the response to a committed command. The apply loop calls this right after it has handled the entry's events.
    /// So a stream that this function adds to `event_routes` gets every later event.
    fn respond_committed(
        &self,
        stream: &Arc<ClientStream>,
        pending: &PendingRequest,
        committed: &Committed,
        result: Option<response::Result>,
    ) {
        let Committed { index, reply, renewed } = committed;
        let mut session = pending.session;
        match reply {
            Reply::SessionOpened { session: opened, .. } => {
                session = *opened;
                stream.bind(*opened);
                if !stream.kind.is_unary() {
                    self.leader.event_routes.bind(*opened, stream);
                }
            }
            Reply::Queued { acquisition, .. } => {
                if stream.kind.is_unary() {
                    stream.add_wait(*acquisition);
                    self.leader.event_routes.wait(*acquisition, stream);
                }
                if pending.want_sequencer {
                    stream.set_wants_sequencer(*acquisition);
                }
            }
            _ => {}
        }
        let mut result = result.unwrap_or_else(|| {
            response::Result::Error(error::internal("the lock table sent a reply of another operation"))
        });
        if let (response::Result::Acquire(wire), Reply::Granted(grant), true) =
            (&mut result, reply, pending.want_sequencer)
        {
            self.state.replica.read(|table| self.add_sequencers(stream, wire, table, grant));
        }
        stream.answer(v1::Response {
            tag: pending.tag,
            session: session.0,
            index: self.public_index(*index),
            renewed: renewed.is_some(),
            result: Some(result),
        });
    }
}
