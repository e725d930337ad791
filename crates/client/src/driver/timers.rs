//! Does the periodic work of the client's background task (`Driver`), every [`TICK`]. It sends keepalives, and returns errors
//! to callers whose deadline has passed. When the local lease of a session has ended, it marks the session as `Suspended`, or as
//! `Lost` if `Client::lock` opened it and got the lock. The code also calls a keepalive a *renewal*.
//!
//! `Moment` is a time on the clock for leases, which also runs while the machine is suspended. Timeouts use tokio's `Instant`.

use std::collections::BTreeSet;
use std::time::Duration;

use palisade_host::Moment;
use palisade_proto::convert::common;
use palisade_proto::v1;
use tokio::time::Instant;

use super::record::{SessionRecord, Stage};
use super::request_queue::Op;
use super::session_state::lost_reason;
use super::{Driver, Reconnect, Renewal, SessionState, TICK};
use crate::error::{AcquireError, CallError, LostReason};

/// A session is renewed early, by up to its TTL divided by this number, if it can share the keepalive of another session.
const BATCH_FRACTION: u32 = 12;
/// Shortest and longest time to wait for the response to a keepalive. After it, the client moves to another node.
const RENEWAL_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// A client that waits for a lock pings its node if the node sends nothing for this long, multiplied by a random factor of 1 to
/// 1.5. Otherwise the client would only notice with its next keepalive that the node hangs. If the lock were granted to it in
/// the meantime, nobody would use the lock until then.
const PING_AFTER: Duration = Duration::from_secs(1);
/// If a ping has no response for this time, the client moves to another node. If there is a newer leader, it moves earlier: see
/// `leader_probe`.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of sessions in one keepalive. Each needs up to 20 bytes, and a node accepts frames of 1 MiB.
const RENEWAL_SESSIONS_MAX: usize = 16_384;

impl Driver {
    /// Does all periodic work once. `is_up` says whether the client has an open stream.
    pub(super) fn tick(&mut self, is_up: bool) {
        let (now, instant) = (self.host.clock.now(), Instant::now());
        let pause = self.pauses.tick(now);
        self.health.record_pause(pause);
        if pause > self.settings.ttl / crate::driver::pause::LONG_FRACTION {
            tracing::warn!(
                pause_ms = pause.as_millis(),
                ttl_ms = self.settings.ttl.as_millis(),
                "this process was paused; if that takes longer than the TTL, it loses its locks"
            );
        }
        self.lose_ended_leases();
        self.forget_abandoned_sessions(now);
        let (mut is_renewal_due, mut is_waiting) = (false, false);
        for record in self.sessions.values_mut() {
            record.update_state(now, instant);
            is_renewal_due |= is_up && record.bound && record.next_renew <= now;
            is_waiting |= record.is_waiting();
        }
        // If a response is already missing, no ping is needed: `leader_probe` looks for a newer leader.
        if is_up && is_waiting && self.unanswered_since.is_none() {
            let silence = PING_AFTER.mul_f64(1.0 + self.jitter / 2.0);
            self.ping_wanted = instant >= self.last_received + silence;
        }
        self.pause_report.take_if(|report| instant >= report.deadline);
        self.renew_wanted |= is_renewal_due || self.ping_wanted || (is_up && self.is_pause_report_due());
        self.queue.resume_paused(instant);
        self.time_out_openings(instant);
        self.time_out_callers(instant);
        self.remove_unwanted_requests(instant);
        if is_up {
            self.check_stream_health(instant);
        }
    }

    fn lose_ended_leases(&mut self) {
        let ended: Vec<_> =
            self.sessions.extract_if(.., |_, record| record.shared.lose_if_lease_ended()).collect();
        for (session, record) in ended {
            self.report_costly_pause(session, &record);
            // The program's logger can block, so tell the holder first.
            let reason = lost_reason(&record.shared);
            record.lose(reason);
            match reason {
                LostReason::LeaseEnded => {
                    tracing::warn!(session, "a lock is lost: its lease was not renewed in time")
                }
                _ => tracing::warn!(session, "a lock is lost: its maximum hold time has passed"),
            }
        }
    }

    /// Returns one keepalive for all sessions that need one now or soon. If there are none, it returns `None`, or a ping
    /// if one is due. A ping is a keepalive without sessions.
    pub(super) fn next_renewal(&mut self, sent: Moment) -> Option<v1::RenewSessions> {
        self.renew_wanted = false;
        let is_ping = std::mem::take(&mut self.ping_wanted);
        let number = self.next_renewal;
        let random = self.host.entropy.number();
        let mut sessions = Vec::new();
        // For the health report: `working` has the sessions that hold locks, and `remaining_ms` the rest of each session's
        // local lease.
        let (mut working, mut remaining_ms) = (Vec::new(), Vec::new());
        let mut timeout = if is_ping { PING_TIMEOUT } else { RENEWAL_TIMEOUT_MAX };
        for (session, record) in &mut self.sessions {
            let soon = record.lease.ttl() / BATCH_FRACTION;
            let is_requested = record.renew_waiters.iter().any(|waiter| waiter.number == number);
            if !record.bound || (!is_requested && record.next_renew > sent + soon) {
                continue;
            }
            if sessions.len() == RENEWAL_SESSIONS_MAX {
                // The next frame renews the remaining sessions.
                self.renew_wanted = true;
                for waiter in record.renew_waiters.iter_mut().filter(|waiter| waiter.number == number) {
                    waiter.number += 1;
                }
                continue;
            }
            sessions.push(*session);
            if record.is_holding() {
                working.push(*session);
            }
            let left = record.shared.deadline().since(sent);
            remaining_ms.push(u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
            let interval = record.lease.keepalive_interval();
            timeout = timeout.min(interval);
            record.next_renew = sent + randomize(interval, random ^ *session);
        }
        let reports_pause = self.is_pause_report_due();
        if sessions.is_empty() && !is_ping && !reports_pause {
            return None;
        }
        self.next_renewal += 1;
        // The health of the process is reported for sessions, so a ping has no report.
        let report = (!sessions.is_empty() || reports_pause).then(|| self.health.take());
        let renewal = Renewal {
            sent,
            deadline: Instant::now() + timeout.max(RENEWAL_TIMEOUT_MIN),
            sessions: sessions.clone(),
            report: report.clone().unwrap_or_default(),
        };
        self.renewals.insert(number, renewal);
        let mut health = report.map(|report| v1::ProcessHealthReport { working, remaining_ms, ..report });
        if reports_pause && let Some((report, health)) = self.pause_report.as_mut().zip(health.as_mut()) {
            report.add_to(health, number);
        }
        Some(v1::RenewSessions { number, sessions, health })
    }

    /// Handles the response to a keepalive.
    pub(super) fn handle_renewed(&mut self, renewed: v1::SessionsRenewed) {
        let Some(renewal) = self.renewals.remove(&renewed.number) else { return };
        let now = self.host.clock.now();
        if let Some(error) = renewed.error {
            self.note_passing_error(&error);
            self.health.put_back(&renewal.report);
            for session in renewal.sessions {
                if let Some(record) = self.sessions.get_mut(&session) {
                    // Try again long before the lease ends.
                    record.next_renew = now + (record.lease.ttl() / 30).min(Duration::from_secs(1));
                }
            }
            return;
        }
        self.route.record_success();
        self.pause_report.take_if(|report| report.sent_in == Some(renewed.number));
        let instant = Instant::now();
        let mut not_renewed = BTreeSet::new();
        for ended in renewed.ended {
            match common::ended_from(ended.ended) {
                Some(reason) => self.lose(ended.session, LostReason::Ended(reason)),
                // Without an end reason, the session isn't bound to this stream, or it is about to expire.
                None => {
                    not_renewed.insert(ended.session);
                    self.bind_later(ended.session, instant);
                }
            }
        }
        for session in renewal.sessions {
            if not_renewed.contains(&session) {
                continue;
            }
            let Some(record) = self.sessions.get_mut(&session) else { continue };
            record.extend_lease(renewal.sent, now, instant);
            for waiter in record.renew_waiters.extract_if(.., |waiter| waiter.number <= renewed.number) {
                let _ = waiter.reply.send(Ok(()));
            }
        }
    }

    fn time_out_callers(&mut self, now: Instant) {
        let mut timed_out = Vec::new();
        for (session, record) in &mut self.sessions {
            record.fail_callers(
                |deadline| deadline <= now,
                || CallError::Unavailable { last: self.last_error.clone() },
            );
            if record.acquisitions.values().any(|acquisition| has_timed_out(&acquisition.stage, now)) {
                timed_out.push(*session);
            }
        }
        for session in timed_out {
            for acquisition in self.cancel_where(session, |stage| has_timed_out(stage, now)) {
                if let Stage::Requested { caller, .. } | Stage::Waiting { caller } = acquisition.stage {
                    let lock = acquisition.spec.requested_locks();
                    let _ = caller.reply.send(Err(AcquireError::Unavailable { lock }));
                }
            }
        }
    }

    fn remove_unwanted_requests(&mut self, now: Instant) {
        let Self { queue, sessions, openings, last_error, .. } = self;
        for record in sessions.values_mut() {
            record.held_back.retain_mut(|op| op.is_wanted(now, last_error));
        }
        queue.remove_unwanted(now, last_error, |op| match op {
            Op::Open { number } => openings.contains_key(number),
            Op::Acquire { session, number } => {
                sessions.get(session).is_some_and(|record| record.acquisitions.contains_key(number))
            }
            Op::Bind { session }
            | Op::Close { session }
            | Op::Release { session, .. }
            | Op::Cancel { session, .. } => sessions.contains_key(session),
            Op::CloseUnwanted { .. } | Op::Call(_) => true,
        });
    }

    /// Moves to another node if this one doesn't respond to keepalives, or knows no leader.
    fn check_stream_health(&mut self, now: Instant) {
        if self.renewals.values().any(|renewal| now >= renewal.deadline) {
            self.reconnect =
                Some(Reconnect::AfterFailure("the node did not respond to a keepalive".to_owned()));
        } else if self.route.is_leaderless_too_long(now, self.random()) {
            self.reconnect = Some(Reconnect::AfterFailure("the node knows no leader".to_owned()));
        }
    }
}

impl SessionRecord {
    /// Postpones the next keepalive, because a request that was sent at `sent` has renewed the lease.
    pub(super) fn postpone_renewal(&mut self, sent: Moment) {
        self.next_renew = self.next_renew.max(sent + self.lease.keepalive_interval());
    }

    /// Suspends the session if its lease has ended. Changes `Reconnected` to `Active` after one tick.
    fn update_state(&mut self, now: Moment, instant: Instant) {
        let has_lease_ended = self.shared.deadline() <= now;
        match self.shared.reported() {
            SessionState::Active | SessionState::Reconnected if has_lease_ended => {
                self.shared.report(SessionState::Suspended);
                tracing::warn!(session = %self.shared.id(), "session is suspended: its lease was not renewed in time");
                self.next_renew = self.next_renew.min(now);
            }
            SessionState::Reconnected if self.reconnected.is_none_or(|since| instant >= since + TICK) => {
                self.reconnected = None;
                self.shared.report(SessionState::Active);
            }
            SessionState::Active
            | SessionState::Suspended
            | SessionState::Reconnected
            | SessionState::Lost(_) => {}
        }
    }

    /// Returns an error to the callers that renew, close or release, if `is_due` returns true for their deadline.
    pub(super) fn fail_callers(&mut self, is_due: impl Fn(Instant) -> bool, error: impl Fn() -> CallError) {
        for waiter in self.renew_waiters.extract_if(.., |waiter| is_due(waiter.deadline)) {
            let _ = waiter.reply.send(Err(error()));
        }
        if let Some(closing) = &mut self.closing
            && is_due(closing.deadline)
            && let Some(reply) = closing.reply.take()
        {
            let _ = reply.send(Err(error()));
        }
        for acquisition in self.acquisitions.values_mut() {
            if let Stage::Holding(parts) = &mut acquisition.stage {
                for release in parts.releases.iter_mut().filter(|release| is_due(release.deadline)) {
                    release.fail(error());
                }
            }
        }
    }
}

/// Returns whether to cancel an acquisition, because its caller's deadline has passed or its caller no longer waits.
fn has_timed_out(stage: &Stage, now: Instant) -> bool {
    match stage {
        Stage::Requested { deadline, caller } => *deadline <= now || caller.reply.is_closed(),
        Stage::Waiting { caller } => caller.reply.is_closed(),
        Stage::Holding(_) => false,
    }
}

/// Returns a time between three quarters and the whole of `interval`, so that the keepalives of many sessions are spread out.
fn randomize(interval: Duration, random: u64) -> Duration {
    // Mixes the bits, so that sessions with neighboring IDs get very different times (Fibonacci hashing).
    let mixed = random.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let fraction = mixed as f64 / f64::from(u32::MAX);
    interval.mul_f64(0.75 + fraction / 4.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keepalives_of_many_sessions_are_spread_out() {
        let interval = Duration::from_secs(3);
        let times: Vec<Duration> = (0..100).map(|session| randomize(interval, session)).collect();
        assert!(times.iter().all(|time| *time <= interval && *time >= interval.mul_f64(0.75)));
        let distinct: BTreeSet<_> = times.iter().collect();
        assert!(distinct.len() > 50);
    }
}
