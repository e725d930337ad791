//! Calculates how long a client may rely on its session and its locks.
//!
//! The client counts its lease from the moment when it sent the renewing request, not from the moment when the response arrived
//! (Gray and Cheriton 1989). The cluster's lease begins between these two moments, so the client's lease ends first. The client
//! also subtracts time for clock drift and a safety margin. The formula is in [`palisade_core::lease`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use palisade_core::lease;
use palisade_host::Moment;

use crate::connection::config::Settings;

/// The time for which the client itself treats a session as valid after each keepalive. It ends before the cluster's lease if
/// the speeds of the two clocks differ by at most `drift`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LocalLease {
    ttl: Duration,
    drift: f64,
    margin: Option<Duration>,
}

impl LocalLease {
    /// Creates a lease. `drift` is the largest difference between the rates of two clocks, as a fraction: 0.01 is 1 %. `margin`
    /// is a safety margin by which the lease is shortened further. `None` means a tenth of the TTL, and at least 100 ms.
    pub(crate) fn new(ttl: Duration, drift: f64, margin: Option<Duration>) -> Self {
        Self { ttl, drift, margin }
    }

    /// Returns the TTL of the session, which is the length of the cluster's lease.
    pub(crate) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Returns how long after sending a successful renewal the client may rely on the session.
    pub(crate) fn valid_for(&self) -> Duration {
        lease::safe_for_with(self.ttl, self.drift, self.margin)
    }

    /// Returns when the local lease ends after a successful renewal that was sent at `sent`.
    pub(crate) fn deadline(&self, sent: Moment) -> Moment {
        sent + self.valid_for()
    }

    /// Returns when the local lease of a new session ends, if the request to open it was sent at `sent`. Before the first
    /// renewal, the cluster keeps a session for at most a minute, even if its TTL is longer.
    pub(crate) fn initial_deadline(&self, sent: Moment) -> Moment {
        sent + lease::safe_for_with(lease::first_lease(self.ttl), self.drift, self.margin)
    }

    /// Returns the time between two keepalives.
    pub(crate) fn keepalive_interval(&self) -> Duration {
        lease::renew_after(self.ttl)
    }
}

/// The deadlines that a holder has set for itself: the maximum hold time and the progress timeout (`docs/internals/spec.md`, section 4).
///
/// The maximum hold time counts from the first progress report, and the progress timeout from the last one. The client counts
/// from sending a report. The leader counts from its arrival, which is later, so the client stops first, as long as the
/// speeds of the two clocks differ by at most `drift`.
#[derive(Debug)]
pub(crate) struct HoldDeadlines {
    /// `None` means no limit.
    hold_max: Option<Duration>,
    /// `None` means no limit.
    progress_timeout: Option<Duration>,
    /// When the first answered progress report was sent, in nanoseconds of the clock. [`NEVER`] if none has a response yet.
    first_report: AtomicU64,
    /// When the latest answered progress report was sent, in nanoseconds of the clock. 0 if none has a response yet.
    last_report: AtomicU64,
}

const NEVER: u64 = u64::MAX;

impl HoldDeadlines {
    pub(crate) fn new(drift: f64, hold_max: Option<Duration>, progress_timeout: Option<Duration>) -> Self {
        // The client's clock may be slower than the leader's.
        let shorten = |limit: Duration| limit.mul_f64(1.0 - drift.clamp(0.0, 1.0));
        Self {
            hold_max: hold_max.map(shorten),
            progress_timeout: progress_timeout.map(shorten),
            first_report: AtomicU64::new(NEVER),
            last_report: AtomicU64::new(0),
        }
    }

    /// Returns whether the holder has set any deadline. If so, the client sends a first progress report before it returns the
    /// lock guard, because the deadlines count from that report.
    pub(crate) fn is_set(&self) -> bool {
        self.hold_max.is_some() || self.progress_timeout.is_some()
    }

    /// Records that the cluster has answered a progress report. For a repeated report, `sent` is the time of the first attempt.
    pub(crate) fn record_report(&self, sent: Moment) {
        self.first_report.fetch_min(sent.as_nanos(), Ordering::AcqRel);
        self.last_report.fetch_max(sent.as_nanos(), Ordering::AcqRel);
    }

    /// Returns the end of the maximum hold time. `None` if there is none, or if no report has a response yet.
    pub(crate) fn hold_end(&self) -> Option<Moment> {
        let limit = self.hold_max?;
        let first = self.first_report.load(Ordering::Acquire);
        (first != NEVER).then(|| Moment::from_nanos(first) + limit)
    }

    /// Returns the time until the next deadline, and 0 after it. `None` if there is no deadline, or if no report has a response
    /// yet.
    pub(crate) fn remaining(&self, now: Moment) -> Option<Duration> {
        let first = self.first_report.load(Ordering::Acquire);
        if first == NEVER {
            return None;
        }
        let last = self.last_report.load(Ordering::Acquire);
        let progress_due = self.progress_timeout.map(|interval| Moment::from_nanos(last) + interval);
        let next = self.hold_end().into_iter().chain(progress_due).min()?;
        Some(next.since(now))
    }
}

impl Settings {
    /// Returns the local lease of a session. `ttl` is the TTL that the cluster confirmed.
    pub(crate) fn lease(&self, ttl: Duration) -> LocalLease {
        LocalLease::new(ttl, self.drift, self.margin)
    }

    /// Returns the deadlines that a holder has set for itself.
    pub(crate) fn hold_deadlines(
        &self,
        hold_max: Option<Duration>,
        progress_timeout: Option<Duration>,
    ) -> HoldDeadlines {
        HoldDeadlines::new(self.drift, hold_max, progress_timeout)
    }
}

/// Returns the time until `deadline`. `None` if it has been reached.
pub(crate) fn remaining_until(deadline: Moment, now: Moment) -> Option<Duration> {
    let left = deadline.since(now);
    (!left.is_zero()).then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: Moment = Moment::from_nanos(5_000_000_000);

    fn after(time: Duration) -> Moment {
        SENT + time
    }

    #[test]
    fn a_new_session_lasts_at_most_a_minute_without_a_renewal() {
        let long = LocalLease::new(Duration::from_secs(3_600), 0.01, None);
        // One minute, minus 1 % for the clock drift and a tenth as the margin.
        assert_eq!(long.initial_deadline(SENT), after(Duration::from_millis(53_400)));
        let short = LocalLease::new(Duration::from_secs(10), 0.01, None);
        assert_eq!(short.initial_deadline(SENT), short.deadline(SENT));
    }

    #[test]
    fn a_lease_has_ended_at_its_deadline() {
        let deadline = after(Duration::from_secs(1));
        assert_eq!(remaining_until(deadline, SENT), Some(Duration::from_secs(1)));
        assert_eq!(remaining_until(deadline, deadline), None);
        assert_eq!(remaining_until(deadline, after(Duration::from_secs(300))), None);
    }

    #[test]
    fn a_report_extends_the_progress_timeout_but_not_hold_max() {
        let seconds = Duration::from_secs;
        let deadlines = HoldDeadlines::new(0.01, Some(seconds(100)), Some(seconds(40)));
        assert_eq!(deadlines.remaining(SENT), None);
        deadlines.record_report(SENT);
        // The progress timeout of 40 s, minus 1 % for the clock drift.
        assert_eq!(deadlines.remaining(SENT), Some(Duration::from_millis(39_600)));
        deadlines.record_report(after(seconds(30)));
        assert_eq!(deadlines.remaining(after(seconds(30))), Some(Duration::from_millis(39_600)));
        // The response to an earlier report arrives late.
        deadlines.record_report(after(seconds(10)));
        assert_eq!(deadlines.remaining(after(seconds(30))), Some(Duration::from_millis(39_600)));
        // The hold ends 99 s after the first report: 100 s, minus 1 %.
        deadlines.record_report(after(seconds(65)));
        assert_eq!(
            deadlines.remaining(after(seconds(65))),
            Some(seconds(34)),
            "hold_max ends before the progress timeout"
        );
        assert_eq!(deadlines.remaining(after(seconds(99))), Some(Duration::ZERO));
    }

    #[test]
    fn a_holder_without_deadlines_is_never_overdue() {
        let deadlines = HoldDeadlines::new(0.01, None, None);
        assert!(!deadlines.is_set());
        deadlines.record_report(SENT);
        assert_eq!(deadlines.remaining(after(Duration::from_secs(1_000_000))), None);
    }

    #[test]
    fn default_local_lease_matches_the_vectors() {
        let vectors: serde_json::Value =
            serde_json::from_str(include_str!("../../../../clients/vectors.json")).expect("JSON");
        let cases = vectors["lease"]["cases"].as_array().expect("a list");
        assert!(!cases.is_empty());
        let (config, sent) = (crate::ClientConfig::new(["a:1"]), Moment::from_nanos(5_000_000_000));
        for case in cases {
            let millis = |field: &str| case[field].as_u64().expect("a number");
            let lease = LocalLease::new(Duration::from_millis(millis("ttl_ms")), config.drift, config.margin);
            for (field, time) in [
                ("safe_ms", lease.deadline(sent).since(sent)),
                ("first_safe_ms", lease.initial_deadline(sent).since(sent)),
                ("renew_ms", lease.keepalive_interval()),
            ] {
                assert_eq!(time.as_millis(), u128::from(millis(field)), "{field} of {case}");
            }
        }
    }
}
