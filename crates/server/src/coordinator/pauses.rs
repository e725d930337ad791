//! Records what clients report about their processes, including the pauses that have cost them their locks.
//!
//! The leader can't tell a paused holder from a crashed one, so it learns of such a pause only when the holder wakes up and
//! reports it. The session has usually expired by then, so its TTL comes from the history.

use std::collections::BTreeSet;
use std::time::Duration;

use palisade_core::history::Loss;
use palisade_core::ids::{SessionId, WallTime};
use palisade_core::lease::renew_after;
use palisade_core::reply::EndReason;
use palisade_core::table::LockTable;
use palisade_host::Moment;
use palisade_proto::v1;

use super::{ClientStream, Coordinator};
use crate::monitoring::process_health::SessionReport;

/// A pause of less than the TTL divided by this number doesn't explain why a lease ended.
const COSTLY_FRACTION: u32 = 5;
/// The search for a session's TTL runs on the request thread, so it stops after this many lost holds.
const HOLDS_SEARCHED_MAX: usize = 20_000;
/// Maximum number of such searches for one keepalive. Further sessions of the same paused process don't count.
const LOSSES_PER_REPORT_MAX: usize = 16;

impl Coordinator {
    /// Records what the client reported about its process, for the renewed sessions. The table is locked meanwhile, so
    /// lookups must be fast even for many sessions.
    pub(super) fn record_health(
        &self,
        stream: &ClientStream,
        renew: &v1::RenewSessions,
        not_renewed: &[SessionId],
    ) {
        let Some(report) = &renew.health else { return };
        let pause = Duration::from_millis(report.pause_longest_ms);
        let mut has_news = !renew.sessions.is_empty();
        for session in self.lost_sessions(renew, report, not_renewed) {
            has_news |= self.record_costly_pause(stream, session, pause);
        }
        if !has_news {
            return;
        }
        let working: BTreeSet<u64> = report.working.iter().copied().take(renew.sessions.len()).collect();
        let not_renewed: BTreeSet<SessionId> = not_renewed.iter().copied().collect();
        // `remaining_ms` has one value for each session, in the same order. Ignore it if it has a different length.
        let left =
            |at: usize| (report.remaining_ms.len() == renew.sessions.len()).then(|| report.remaining_ms[at]);
        let now = self.state.host.clock.now();
        // Keep the table locked, so that no session ends meanwhile. The health of a session is removed when the session ends,
        // so a report that is stored just after that would never be removed.
        self.state.replica.read(|table| {
            let sessions = renew.sessions.iter().map(|id| SessionId(*id)).enumerate();
            let renewed = sessions.filter(|(_, session)| !not_renewed.contains(session));
            let live = renewed.filter_map(|(at, session)| {
                let ttl = table.session(session)?.ttl;
                let working = working.contains(&session.0);
                Some(SessionReport { session, ttl, working, left_ms: left(at) })
            });
            self.leader.process_health.report(now, report, live, &self.state.metrics);
        });
    }

    /// Returns the sessions that the client no longer renews although it held locks in them, and those that have ended.
    fn lost_sessions(
        &self,
        renew: &v1::RenewSessions,
        report: &v1::ProcessHealthReport,
        not_renewed: &[SessionId],
    ) -> Vec<SessionId> {
        if report.pause_longest_ms == 0 {
            return Vec::new();
        }
        let listed: BTreeSet<&u64> = renew.sessions.iter().collect();
        let given_up = report.working.iter().filter(|id| !listed.contains(id)).map(|id| SessionId(*id));
        self.state.replica.read(|table| {
            let ended = not_renewed.iter().copied().filter(|session| table.session(*session).is_none());
            given_up.chain(ended).take(LOSSES_PER_REPORT_MAX).collect()
        })
    }

    /// Records that the client of `stream` has lost a session's locks after this pause. Returns whether that was news.
    pub(super) fn record_costly_pause(
        &self,
        stream: &ClientStream,
        session: SessionId,
        pause: Duration,
    ) -> bool {
        let health = &self.leader.process_health;
        if health.has_reported_pause(session) {
            return false;
        }
        let Some(ttl) = self.state.replica.read(|table| holder_ttl(table, stream, session)) else {
            return false;
        };
        let is_costly = pause >= ttl / COSTLY_FRACTION;
        if is_costly {
            health.add_loss(session, Some(pause));
            self.state.metrics.holder_pause_losses.inc();
            self.state.metrics.holder_pause_ratio.observe(pause.div_duration_f64(ttl));
        }
        is_costly
    }

    /// Returns how much later than scheduled a keepalive arrives, as a fraction of the TTL.
    pub(super) fn lateness(
        &self,
        stream: &ClientStream,
        session: SessionId,
        received: Moment,
    ) -> Option<f64> {
        let while_live = self.leader.clock.lock().lateness(session, received);
        while_live.or_else(|| self.lateness_after_expiry(stream, session))
    }

    /// Returns how late the first keepalive after a holder's expiry is, as a fraction of the TTL.
    fn lateness_after_expiry(&self, stream: &ClientStream, session: SessionId) -> Option<f64> {
        let health = &self.leader.process_health;
        if health.has_reported_loss(session) {
            return None;
        }
        let (expired_at, loss) = self.state.replica.read(|table| expiry(table, stream, session))?;
        health.add_loss(session, None);
        let ttl = Duration::from_millis(loss.ttl.0);
        let since_expiry = Duration::from_micros(self.state.wall_time().0.saturating_sub(expired_at.0));
        Some((ttl - renew_after(ttl) + since_expiry).div_duration_f64(ttl))
    }
}

/// Returns the TTL of a session of the caller that holds locks, or that held some when it expired.
fn holder_ttl(table: &LockTable, stream: &ClientStream, session: SessionId) -> Option<Duration> {
    let ttl = match table.session(session) {
        // The local lease ends earlier than the leader's.
        Some(live) => (live.principal == stream.caller.principal && live.acquisitions.holds_any())
            .then_some(live.ttl)?,
        None => expiry(table, stream, session)?.1.ttl,
    };
    Some(Duration::from_millis(ttl.0))
}

/// Returns when and how a session of the caller expired, if it held locks then.
fn expiry(table: &LockTable, stream: &ClientStream, session: SessionId) -> Option<(WallTime, Loss)> {
    let ended = table.ended_session(session).filter(|ended| ended.principal == stream.caller.principal)?;
    if ended.ended != EndReason::Expired || ended.held.is_empty() {
        return None;
    }
    let mut recent = table.history().expired_before(None).take(HOLDS_SEARCHED_MAX);
    let hold = recent.find(|hold| hold.acquisition.session == session)?;
    Some((ended.ended_at, hold.loss.as_deref()?.clone()))
}
