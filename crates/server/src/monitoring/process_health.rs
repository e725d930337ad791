//! Remembers what clients report about their processes with each keepalive (`docs/internals/spec.md`, sections 9 and 14): pauses, CPU
//! throttling, and how close their leases came to the end. Reads of locks and sessions, and the metrics, show these reports. No
//! decision depends on them, and a new leader starts without any.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use palisade_core::ids::{Millis, SessionId};
use palisade_host::Moment;
use palisade_proto::v1;
use parking_lot::Mutex;

use super::metrics::Metrics;

/// Maximum number of remembered sessions whose holders have come back after losing their locks.
const LOSSES_MAX: usize = 10_000;

/// The part of a report that concerns one renewed session.
pub(crate) struct SessionReport {
    pub(crate) session: SessionId,
    pub(crate) ttl: Millis,
    /// True if the client reported that it holds a lock in this session.
    pub(crate) working: bool,
    /// The local lease that the client had left when it sent the keepalive, if it reported this.
    pub(crate) left_ms: Option<u64>,
}

/// All reports of one session that this leader has received, combined: the worst values, the sums and the latest values.
struct HealthSummary {
    reported_at: Moment,
    health: v1::ProcessHealth,
}

/// The summary of each live session. Lock order: the lock table, then `sessions`.
#[derive(Default)]
pub(crate) struct ProcessHealth {
    sessions: Mutex<BTreeMap<SessionId, HealthSummary>>,
    losses: Mutex<Losses>,
}

/// The sessions whose holders have come back after losing their locks. Clients retry their reports, and each must count once.
#[derive(Default)]
struct Losses {
    /// The pause that caused each loss. `None` if the holder reported no such pause.
    pauses: BTreeMap<SessionId, Option<Duration>>,
    /// The same sessions, the oldest report first.
    order: VecDeque<SessionId>,
}

impl ProcessHealth {
    /// Adds one report of a client process to the summaries of its renewed sessions, and to the metrics.
    pub(crate) fn report(
        &self,
        now: Moment,
        report: &v1::ProcessHealthReport,
        sessions: impl IntoIterator<Item = SessionReport>,
        metrics: &Metrics,
    ) {
        metrics.holder_reported(report);
        let mut summaries = self.sessions.lock();
        for SessionReport { session, ttl, working, left_ms } in sessions {
            metrics.session_reported(report, left_ms, Duration::from_millis(ttl.0));
            let summary = summaries
                .entry(session)
                .or_insert_with(|| HealthSummary { reported_at: now, health: v1::ProcessHealth::default() });
            summary.reported_at = now;
            let health = &mut summary.health;
            health.working = working;
            health.pause_last_ms = report.pause_longest_ms;
            health.pause_longest_ms = health.pause_longest_ms.max(report.pause_longest_ms);
            health.throttled_ms = health.throttled_ms.saturating_add(report.throttled_ms);
            health.stolen_ms = health.stolen_ms.saturating_add(report.stolen_ms);
            health.remaining_min_ms = health.remaining_min_ms.into_iter().chain(left_ms).min();
        }
    }

    /// Returns the session's summary, or `None` if this leader got no report.
    pub(crate) fn of(&self, session: SessionId, now: Moment) -> Option<v1::ProcessHealth> {
        let summaries = self.sessions.lock();
        let summary = summaries.get(&session)?;
        let ago = u64::try_from(now.since(summary.reported_at).as_millis()).unwrap_or(u64::MAX);
        Some(v1::ProcessHealth { reported_ago_ms: ago, ..summary.health })
    }

    /// Removes an ended session. Returns whether its last report said that the client held a lock in it.
    pub(crate) fn forget(&self, session: SessionId) -> bool {
        self.sessions.lock().remove(&session).is_some_and(|summary| summary.health.working)
    }

    pub(crate) fn has_reported_loss(&self, session: SessionId) -> bool {
        self.losses.lock().pauses.contains_key(&session)
    }

    pub(crate) fn has_reported_pause(&self, session: SessionId) -> bool {
        self.losses.lock().pauses.get(&session).is_some_and(Option::is_some)
    }

    pub(crate) fn add_loss(&self, session: SessionId, pause: Option<Duration>) {
        let mut losses = self.losses.lock();
        if losses.pauses.insert(session, pause).is_none() {
            losses.order.push_back(session);
        }
        if losses.order.len() > LOSSES_MAX
            && let Some(oldest) = losses.order.pop_front()
        {
            losses.pauses.remove(&oldest);
        }
    }

    /// Returns the pauses that have cost a session its locks.
    pub(crate) fn costly_pauses(&self) -> BTreeMap<SessionId, Duration> {
        self.losses.lock().pauses.iter().filter_map(|(session, pause)| Some((*session, (*pause)?))).collect()
    }

    pub(crate) fn clear(&self) {
        *self.losses.lock() = Losses::default();
        self.sessions.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(left_ms: u64, working: bool) -> [SessionReport; 1] {
        [SessionReport { session: SessionId(7), ttl: Millis(10_000), working, left_ms: Some(left_ms) }]
    }

    #[test]
    fn summary_keeps_the_worst_values_and_adds_up_throttling() {
        let (health, metrics) = (ProcessHealth::default(), Metrics::default());
        let start = Moment::from_nanos(1);
        let report = |pause_longest_ms| v1::ProcessHealthReport {
            pause_longest_ms,
            throttled_ms: 40,
            ..v1::ProcessHealthReport::default()
        };
        health.report(start, &report(900), session(5_000, true), &metrics);
        health.report(start + Duration::from_secs(3), &report(0), session(7_000, true), &metrics);
        let seen = health.of(SessionId(7), start + Duration::from_secs(4)).expect("the session has a report");
        assert_eq!((seen.pause_longest_ms, seen.pause_last_ms, seen.throttled_ms), (900, 0, 80));
        assert_eq!((seen.remaining_min_ms, seen.reported_ago_ms, seen.working), (Some(5_000), 1_000, true));
        assert_eq!(health.of(SessionId(8), start), None);
        assert!(health.forget(SessionId(7)), "the last report said that the client held a lock");
        assert!(!health.forget(SessionId(7)));
    }
}
