//! Tells the cluster about a pause of this process that has cost it locks.
//!
//! Pauses are normally reported with the next keepalive, but a lost session has none. So the client sends a keepalive whose
//! health report lists the session as working, without renewing it.

use std::time::Duration;

use palisade_proto::v1::ProcessHealthReport;
use tokio::time::Instant;

use super::Driver;
use super::record::SessionRecord;

/// How long the client tries to deliver the report. `Client::close` waits for it, because a stale holder usually exits next.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of sessions in a report. The leader ignores further ones.
const SESSIONS_MAX: usize = 16;

/// A report that the leader hasn't confirmed yet.
pub(super) struct PauseReport {
    sessions: Vec<u64>,
    pause: Duration,
    pub(super) deadline: Instant,
    /// The number of the last keepalive that carried the report.
    pub(super) sent_in: Option<u64>,
}

impl Driver {
    /// Prepares a report if a session that has just ended held locks, and its lease ran out during a pause.
    pub(super) fn report_costly_pause(&mut self, session: u64, record: &SessionRecord) {
        let pause = self.pauses.during_lease(record.shared.deadline(), self.host.clock.now());
        let Some(pause) = pause.filter(|_| record.is_holding()) else { return };
        let mut sessions = self.pause_report.take().map(|report| report.sessions).unwrap_or_default();
        sessions.push(session);
        sessions.truncate(SESSIONS_MAX);
        let deadline = Instant::now() + REPORT_TIMEOUT;
        self.pause_report = Some(PauseReport { sessions, pause: pause.length, deadline, sent_in: None });
    }

    /// Returns whether there is a report that no unanswered keepalive carries.
    pub(super) fn is_pause_report_due(&self) -> bool {
        let is_in_flight =
            |report: &PauseReport| report.sent_in.is_some_and(|number| self.renewals.contains_key(&number));
        self.pause_report.as_ref().is_some_and(|report| !is_in_flight(report))
    }
}

impl PauseReport {
    /// Adds this report to the `health` of the keepalive with this number.
    pub(super) fn add_to(&mut self, health: &mut ProcessHealthReport, keepalive: u64) {
        let pause_ms = u64::try_from(self.pause.as_millis()).unwrap_or(u64::MAX);
        health.pause_longest_ms = health.pause_longest_ms.max(pause_ms);
        health.working.extend(&self.sessions);
        self.sent_in = Some(keepalive);
    }
}
