//! Handles keepalives, which renew the leases of sessions.
//!
//! The leader responds to a keepalive only after a majority has confirmed its leadership, in a check that began after the
//! keepalive arrived. Otherwise a leader that was already replaced could extend a lease that its successor lets expire.
//! Keepalives of *long* leases (a TTL above 60 s) also go through the log, so that the next leader knows of them. `Renewing`
//! collects the results of the check and of these log entries.
//!
//! A keepalive arrives in one of two forms. A frame (one message of a client stream) can have a keepalive for many sessions.
//! The requests `keep_alive` and `poll`, which unary calls use, renew only the session of their caller.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::{Command, RecordKeepalives};
use palisade_core::ids::{AcquisitionId, RequestNumber, SessionId};
use palisade_core::lease;
use palisade_core::limits::KEEPALIVE_BATCH_MAX;
use palisade_core::reply::{Refusal, Reply};
use palisade_host::Moment;
use palisade_proto::convert;
use palisade_proto::v1;
use palisade_raft::{Outcome, Proposal, Sink};
use parking_lot::Mutex;

use super::leadership_checks::Urgency;
use super::reads::millis;
use super::{Call, ClientStream, Coordinator};
use crate::error;
use crate::lease::{PendingActivity, Proof};
use crate::node_state::Serving;

/// Maximum number of sessions in one keepalive.
const SESSIONS_MAX: usize = 65_536;

/// The sessions that one leadership check or log entry renews. The `PendingActivity` keeps its session from expiring until the
/// result is known. It is `None` if the session can't be renewed, because it has ended, is about to expire, or isn't bound to
/// the stream.
type Renewals = Vec<(SessionId, Option<PendingActivity>)>;

/// A keepalive whose response waits for a leadership check and for its log entries.
struct Renewing {
    coordinator: Arc<Coordinator>,
    stream: Arc<ClientStream>,
    /// The unary request that gets the response. `None` for the keepalive of a frame.
    request: Option<UnaryRenewal>,
    renew: v1::RenewSessions,
    serving: Serving,
    results: Mutex<Results>,
}

#[derive(Clone, Copy)]
struct UnaryRenewal {
    /// Identifies the request on its stream. The response repeats it.
    tag: u64,
    session: SessionId,
    /// The request number of an acquisition that must still hold its locks, or else the call fails. 0 turns this check off.
    number: u64,
    /// For `poll`: the response has the session's news after this index.
    news_after: Option<u64>,
}

struct Results {
    /// Number of leadership checks and log entries that have no result yet.
    missing: usize,
    not_renewed: Vec<SessionId>,
    /// The first failure. If there is one, no session counts as renewed.
    error: Option<v1::Error>,
}

impl Call<'_> {
    /// Renews the caller's session.
    pub(crate) fn keep_alive(&self, request: &v1::KeepAliveRequest) -> Option<Proposal> {
        let unary =
            UnaryRenewal { tag: self.tag, session: self.session, number: request.number, news_after: None };
        let renew = v1::RenewSessions { sessions: vec![self.session.0], ..v1::RenewSessions::default() };
        self.coordinator.renew_for(self.stream, renew, self.received, Some(unary)).pop()
    }

    /// Renews the caller's session, and responds with its news. So a renewal never extends the lease of a broken hold.
    pub(super) fn renew_with_news(&self, request: &v1::PollRequest) -> Option<Proposal> {
        let (coordinator, session) = (self.coordinator, self.session);
        let unary = UnaryRenewal { tag: self.tag, session, number: 0, news_after: Some(request.after) };
        let is_working = coordinator
            .state
            .replica
            .read(|table| table.session(session).is_some_and(|live| live.acquisitions.holds_any()));
        let health = v1::ProcessHealthReport {
            pause_longest_ms: request.pause_ms,
            pause_total_ms: request.pause_ms,
            working: is_working.then_some(session.0).into_iter().collect(),
            remaining_ms: request.remaining_ms.into_iter().collect(),
            ..v1::ProcessHealthReport::default()
        };
        let renew = v1::RenewSessions { number: 0, sessions: vec![session.0], health: Some(health) };
        coordinator.renew_for(self.stream, renew, self.received, Some(unary)).pop()
    }
}

impl Coordinator {
    /// Renews the sessions of one frame, counting from its receipt, once a new leadership check has succeeded in the
    /// same term. Returns the proposals that renew long leases.
    pub(super) fn renew(
        self: &Arc<Self>,
        stream: &Arc<ClientStream>,
        renew: v1::RenewSessions,
        received: Moment,
    ) -> Vec<Proposal> {
        self.state.metrics.request("keep_alive");
        self.renew_for(stream, renew, received, None)
    }

    /// Starts the renewal for both forms of keepalive, and returns the proposals for long leases. The response follows later,
    /// unless the keepalive is refused at once.
    fn renew_for(
        self: &Arc<Self>,
        stream: &Arc<ClientStream>,
        renew: v1::RenewSessions,
        received: Moment,
        request: Option<UnaryRenewal>,
    ) -> Vec<Proposal> {
        let number = renew.number;
        let refuse = |error| {
            self.respond_renewed(
                stream,
                request,
                v1::SessionsRenewed { number, ended: Vec::new(), error: Some(error) },
            );
            Vec::new()
        };
        let Some(serving) = self.state.serving() else { return refuse(error::not_leader()) };
        if !self.state.has_quorum() {
            return refuse(error::no_quorum());
        }
        if !self.state.accepts(&stream.caller) {
            return refuse(stream.revoked_error());
        }
        if renew.sessions.len() > SESSIONS_MAX {
            let text = format!(
                "a keepalive can have at most {SESSIONS_MAX} sessions, but this one has {}",
                renew.sessions.len()
            );
            return refuse(error::bad_argument(text));
        }
        if !stream.begin_renew() {
            return refuse(error::overloaded());
        }
        // Without a report of the client's pauses, the metric uses the time by which the keepalive is late as an estimate.
        let unreported = request.filter(|_| renew.health.is_none());
        if let Some(late) = unreported.and_then(|unary| self.lateness(stream, unary.session, received)) {
            self.state.metrics.holder_pause_ratio.observe(late);
        }
        let (short, long) = self.begin_renewals(stream, &renew, received);
        let entries = split_into_entries(long);
        let results = Results { missing: 1 + entries.len(), not_renewed: Vec::new(), error: None };
        let renewing = Arc::new(Renewing {
            coordinator: self.clone(),
            stream: stream.clone(),
            request,
            renew,
            serving,
            results: Mutex::new(results),
        });
        let proposals = entries.into_iter().map(|renewals| renewing.clone().proposal(renewals)).collect();
        // Client libraries send their polls in the background.
        let is_poll = request.is_some_and(|unary| unary.news_after.is_some());
        let urgency = if is_poll { Urgency::Patient } else { Urgency::Urgent };
        self.leadership_checks.enqueue(
            urgency,
            Box::new(move |confirmed| {
                let error = match confirmed {
                    Err(why) => Some(error::not_confirmed(why)),
                    Ok(_) => renewing.leadership_error(),
                };
                let not_renewed = renewing.coordinator.end_renewals(short, error.is_none());
                renewing.add_result(not_renewed, error);
            }),
        );
        proposals
    }

    /// Sends the response to a keepalive, in the form in which the keepalive arrived.
    fn respond_renewed(
        &self,
        stream: &ClientStream,
        request: Option<UnaryRenewal>,
        renewed: v1::SessionsRenewed,
    ) {
        let Some(UnaryRenewal { tag, session, number, news_after }) = request else {
            return stream.renewed(renewed);
        };
        let result = match renewed.error {
            Some(error) => Err(error),
            None => self.state.replica.read(|table| {
                let live = table.session(session).filter(|_| renewed.ended.is_empty());
                // A session that is neither renewed nor ended is about to expire. `overloaded` makes the client repeat
                // its request, and then it gets the reason.
                let expiring = || table.session(session).is_some();
                let Some(live) = live else {
                    let ended = || convert::refusal::refusal(&table.session_error(session));
                    return Err(if expiring() { error::overloaded() } else { ended() });
                };
                if number != 0 {
                    // A successful response tells the client that it holds these locks. So this must fail if the leader has
                    // already proposed to end them without a lock-delay.
                    self.note_client_learns_holds(table, session)?;
                    let acquisition = AcquisitionId { session, number: RequestNumber(number) };
                    table.check_held(acquisition).map_err(|mut refusal| {
                        table.redact(&stream.caller, None, &mut refusal);
                        convert::refusal::refusal(&refusal)
                    })?;
                }
                let ttl = Duration::from_millis(live.ttl.0);
                let (safe_ms, renew_ms) = (millis(lease::safe_for(ttl)), millis(lease::renew_after(ttl)));
                Ok(match news_after {
                    None => v1::response::Result::KeepAlive(v1::KeepAliveResponse { safe_ms, renew_ms }),
                    Some(after) => {
                        let news = self.news_of(stream, table, session, after)?;
                        v1::response::Result::Poll(v1::PollResponse { safe_ms, renew_ms, ..news })
                    }
                })
            }),
        };
        let renewed = result.is_ok();
        let result = result.unwrap_or_else(v1::response::Result::Error);
        stream.answer(v1::Response { tag, session: session.0, index: 0, renewed, result: Some(result) });
    }

    /// Keeps the sessions from expiring until the outcome is known. Returns short and long leases separately, because
    /// only long ones go through the log.
    fn begin_renewals(
        &self,
        stream: &ClientStream,
        renew: &v1::RenewSessions,
        received: Moment,
    ) -> (Renewals, Renewals) {
        let mut clock = self.leader.clock.lock();
        let (mut short, mut long) = (Renewals::new(), Renewals::new());
        for session in renew.sessions.iter().map(|id| SessionId(*id)) {
            let begun = stream.is_bound_to(session).then(|| clock.begin_keepalive(session, received));
            match begun.flatten() {
                Some((activity, Proof::Leadership)) => short.push((session, Some(activity))),
                Some((activity, Proof::LogEntry)) => long.push((session, Some(activity))),
                None => short.push((session, None)),
            }
        }
        (short, long)
    }

    /// Ends the pending activities, and returns the sessions that were not renewed. Without a proof, the caller ignores that list.
    fn end_renewals(&self, renewals: Renewals, has_proof: bool) -> Vec<SessionId> {
        let mut clock = self.leader.clock.lock();
        let mut not_renewed = Vec::new();
        for (session, activity) in renewals {
            match activity {
                Some(activity) if has_proof => {
                    if !clock.confirm_keepalive(activity) {
                        not_renewed.push(session);
                    }
                }
                Some(activity) => clock.end_activity(activity),
                None => not_renewed.push(session),
            }
        }
        not_renewed
    }

    /// Returns how each of these sessions has ended. The reason is `Unspecified` if the session hasn't ended, is unknown, or
    /// belongs to another principal.
    fn why_not_renewed(&self, stream: &ClientStream, sessions: &[SessionId]) -> Vec<v1::EndedSession> {
        if sessions.is_empty() {
            return Vec::new();
        }
        self.state.replica.read(|table| {
            let ended = sessions.iter().map(|session| {
                let how = table
                    .ended_session(*session)
                    .filter(|ended| ended.principal == stream.caller.principal)
                    .map_or(v1::EndReason::Unspecified, |e| convert::common::ended(e.ended));
                v1::EndedSession { session: session.0, ended: how.into() }
            });
            ended.collect()
        })
    }
}

/// Splits the sessions into groups that each fit into one log entry.
fn split_into_entries(mut renewals: Renewals) -> Vec<Renewals> {
    let mut entries = Vec::new();
    while !renewals.is_empty() {
        let rest = renewals.split_off(renewals.len().min(KEEPALIVE_BATCH_MAX));
        entries.push(std::mem::replace(&mut renewals, rest));
    }
    entries
}

impl Renewing {
    /// Returns an error if this node has stopped serving in the term in which the keepalive arrived. The lease timers that the
    /// keepalive was meant to extend are gone then.
    fn leadership_error(&self) -> Option<v1::Error> {
        (self.coordinator.state.serving() != Some(self.serving)).then(error::not_leader)
    }

    fn proposal(self: Arc<Self>, renewals: Renewals) -> Proposal {
        let sessions = renewals.iter().map(|(session, _)| *session).collect();
        let caller = Some(self.stream.caller.clone());
        let sink = Sink::new(move |outcome| {
            let error = match outcome {
                Outcome::Committed(committed) => match committed.reply {
                    Reply::KeepalivesRecorded { .. } => self.leadership_error(),
                    Reply::Refused(Refusal::Unauthenticated) => Some(self.stream.revoked_error()),
                    Reply::Refused(why) => Some(convert::refusal::refusal(&why)),
                    _ => Some(error::internal("the lock table sent a reply of another operation")),
                },
                Outcome::NotAppended { .. } => Some(error::not_leader()),
                // Repeating a keepalive is always safe, so the client needs no special error.
                Outcome::Unknown => Some(error::no_quorum()),
            };
            let not_renewed = self.coordinator.end_renewals(renewals, error.is_none());
            self.add_result(not_renewed, error);
        });
        Proposal { command: Command::RecordKeepalives(RecordKeepalives { sessions }), caller, sink }
    }

    /// Records the result of one leadership check or log entry. The last one sends the response.
    fn add_result(&self, not_renewed: Vec<SessionId>, error: Option<v1::Error>) {
        let (not_renewed, error) = {
            let mut results = self.results.lock();
            results.missing -= 1;
            results.not_renewed.extend(not_renewed);
            results.error = results.error.take().or(error);
            if results.missing > 0 {
                return;
            }
            (std::mem::take(&mut results.not_renewed), results.error.take())
        };
        let ended = match error {
            Some(_) => Vec::new(),
            None => {
                self.coordinator.record_health(&self.stream, &self.renew, &not_renewed);
                self.coordinator.why_not_renewed(&self.stream, &not_renewed)
            }
        };
        self.stream.end_renew();
        let renewed = v1::SessionsRenewed { number: self.renew.number, ended, error };
        self.coordinator.respond_renewed(&self.stream, self.request, renewed);
    }
}
