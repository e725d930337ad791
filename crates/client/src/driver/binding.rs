//! Binds sessions to a new stream, or to the same stream after a leader change.
//!
//! The node accepts requests for a session only after the client has presented the session's secret key on that stream. This is
//! a *binding*. The client binds first, and then repeats all requests without a response. Acquire requests keep their numbers,
//! so the cluster recognizes those that it has already processed. The response to a binding lists the session's acquisitions:
//!
//! - If the list has a grant for a waiting caller, the caller gets it.
//! - If this process neither waits for a listed acquisition nor holds it, the client cancels it.
//! - If this process waits for an acquisition or holds it, but the list doesn't contain it, it has ended. The client repeats the
//!   request, and the response says why the acquisition ended.

use std::collections::BTreeSet;

use palisade_proto::v1;
use tokio::time::Instant;

use super::leader_probe::is_known;
use super::record::Stage;
use super::request_queue::Op;
use super::standby::Standby;
use super::{Driver, Reconnect};
use crate::error::LostReason;

impl Driver {
    /// Prepares a new stream, and binds all sessions to it. `window` is the number of requests without a response that the node
    /// accepts.
    pub(super) fn begin_stream(&mut self, window: u32) {
        self.denials.record_success();
        (self.token_base, self.leader_term) = (0, 0);
        self.queue.set_window(window);
        self.bind_all();
    }

    /// Prepares everything for another stream or leader: requests without a response are sent again, and no session is bound.
    pub(super) fn unbind(&mut self) {
        self.leader_generation = None;
        (self.unanswered_since, self.no_quorum_at) = (None, None);
        self.slow_node.reset();
        self.queue.requeue_unanswered();
        for record in self.sessions.values_mut() {
            record.bound = false;
        }
        let now = self.host.clock.now();
        // Repeat the keepalives that have no response, with the health values that they reported.
        for renewal in std::mem::take(&mut self.renewals).into_values() {
            self.health.put_back(&renewal.report);
            for session in renewal.sessions {
                if let Some(record) = self.sessions.get_mut(&session) {
                    record.next_renew = now;
                }
            }
        }
    }

    fn bind_all(&mut self) {
        for (session, record) in &mut self.sessions {
            record.bound = false;
            self.queue.push_first(Op::Bind { session: *session });
        }
    }

    /// Binds a session again, because the node has refused a request as not bound. The request is repeated once the session is
    /// bound.
    pub(super) fn bind_again(&mut self, session: u64, refused: Op) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        record.held_back.push(refused);
        // The node can refuse several requests at once, but one binding is enough.
        if record.bound {
            record.bound = false;
            self.queue.push_first(Op::Bind { session });
        }
    }

    /// Binds a session again after a pause. This is needed if the response to a keepalive says that the session wasn't renewed,
    /// but gives no end reason. Then either the node no longer knows the binding, or the session is about to expire.
    pub(super) fn bind_later(&mut self, session: u64, now: Instant) {
        let Some(record) = self.sessions.get_mut(&session) else { return };
        if std::mem::replace(&mut record.bound, false) {
            self.queue.repeat_later(Op::Bind { session }, None, now);
        }
    }

    /// Handles the message in which the node names the current leader, and connects to that leader if `follow_leader` is set.
    ///
    /// The node increases `leader.generation` with each leader change. A new leader knows no bindings, so the client then binds
    /// all sessions again, even if it stays on this stream.
    pub(super) fn handle_leader(&mut self, leader: &v1::Leader) {
        let now = Instant::now();
        let is_known = is_known(leader);
        if is_known {
            self.token_base = leader.token_base;
        }
        if let Err(status) = self.settings.nodes.record_token_base(leader.token_base) {
            return self.leave_stream(&status);
        }
        self.settings.nodes.record_members(self.route.address(), leader);
        self.settings.connector.prefetch(&self.host.net);
        if self.leader_generation == Some(leader.generation) {
            // Only the members have changed.
            return;
        }
        self.route.record_leader(is_known, now);
        let can_follow = is_known && !leader.is_self && self.settings.follow_leader;
        let address = self.standby.delay_move(can_follow.then_some(&leader.client_address));
        if address.is_some_and(|address| self.route.follow(address, now)) {
            tracing::debug!(node = leader.client_address, "connecting to the leader");
            self.reconnect = Some(Reconnect::ToSelected);
            return;
        }
        // A client that leaves keeps the earlier term, so that the same news from its standby still counts as newer.
        if is_known {
            self.leader_term = leader.term;
        }
        if leader.is_self && self.settings.follow_leader {
            self.standby = Standby::wanted(self.jitter);
        }
        if self.leader_generation.replace(leader.generation).is_some() {
            self.unbind();
            self.leader_generation = Some(leader.generation);
            self.bind_all();
        }
    }

    pub(super) fn leave_stream(&mut self, reason: &tonic::Status) {
        self.reconnect = Some(Reconnect::AfterFailure(reason.message().to_owned()));
    }

    /// Handles the response to a binding. `listed` has the acquisitions that the cluster knows for this session.
    pub(super) fn handle_bound(&mut self, session: u64, listed: Vec<v1::BoundAcquisition>) {
        let now = self.host.clock.now();
        let Some(record) = self.sessions.get_mut(&session) else { return };
        record.bound = true;
        // No keepalive could be sent while the session wasn't bound, so send one immediately.
        record.next_renew = now;
        self.renew_wanted = true;
        let held_back = std::mem::take(&mut record.held_back);
        let listed_numbers: BTreeSet<u64> = listed.iter().map(|acquisition| acquisition.number).collect();
        for acquisition in listed {
            self.handle_listed(session, acquisition);
        }
        let Some(record) = self.sessions.get(&session) else { return };
        for op in held_back {
            match &op {
                // Send an acquire request only if it has never had a response and isn't listed. A listed one was handled above.
                // A queued or granted one that isn't listed is repeated by `ask_about_missing`. A cancelled one isn't needed.
                Op::Acquire { number, .. }
                    if listed_numbers.contains(number)
                        || !is_requested(record.acquisitions.get(number).map(|a| &a.stage)) => {}
                _ => self.queue.push(op),
            }
        }
        self.ask_about_missing(session, &listed_numbers);
    }

    /// Repeats the requests of acquisitions that this process waits for or holds, but that aren't listed. The responses say why
    /// they ended.
    fn ask_about_missing(&mut self, session: u64, listed_numbers: &BTreeSet<u64>) {
        let Some(record) = self.sessions.get(&session) else { return };
        for (number, acquisition) in &record.acquisitions {
            let is_expected = match &acquisition.stage {
                // This request has no response yet, so it is repeated anyway.
                Stage::Requested { .. } => false,
                Stage::Waiting { .. } => true,
                Stage::Holding(parts) => parts.is_held(),
            };
            if is_expected && !listed_numbers.contains(number) {
                self.queue.push(Op::Acquire { session, number: *number });
            }
        }
    }

    fn handle_listed(&mut self, session: u64, listed: v1::BoundAcquisition) {
        let number = listed.number;
        let Some(record) = self.sessions.get_mut(&session) else { return };
        if record.cancelling.contains(&number) {
            return;
        }
        if !record.acquisitions.contains_key(&number) {
            tracing::info!(session, number, "cancelling an acquisition that no task of this process wants");
            record.cancelling.insert(number);
            self.queue.push(Op::Cancel { session, number });
            return;
        }
        match listed.grant {
            Some(grant) => self.handle_granted(session, number, grant),
            None => self.handle_queued(session, number),
        }
    }

    /// Ends the sessions that were opened before the cluster was bootstrapped again.
    ///
    /// Normally the client learns this from the response to a binding, which says that the session is unknown. But if the new
    /// cluster denies this client's credential, no stream opens. The denial still contains the new token base, which shows
    /// which sessions are older.
    pub(super) fn lose_outdated_sessions(&mut self) {
        // A session ID is the token base plus a log index, so the IDs of an earlier incarnation are below the new token base.
        while let Some((&oldest, _)) = self.sessions.first_key_value()
            && self.settings.nodes.check_incarnation(oldest).is_err()
        {
            self.lose(oldest, LostReason::Unknown);
        }
    }

    /// Ends a session, and everything that waits or holds in it.
    pub(super) fn lose(&mut self, session: u64, reason: LostReason) {
        let Some(record) = self.sessions.remove(&session) else { return };
        self.report_costly_pause(session, &record);
        record.lose(reason);
        tracing::info!(session, %reason, "session has ended");
    }
}

fn is_requested(stage: Option<&Stage>) -> bool {
    match stage {
        Some(Stage::Requested { .. }) => true,
        Some(Stage::Waiting { .. } | Stage::Holding(_)) | None => false,
    }
}
