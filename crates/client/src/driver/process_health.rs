//! Collects the health of this process for the keepalives: pauses, CPU throttling and stolen CPU time (`docs/internals/spec.md`, sections
//! 9 and 14). If a keepalive gets no response, a later one reports its values again.

use std::time::Duration;

use palisade_host::{CpuStarvation, SharedClock};
use palisade_proto::v1::ProcessHealthReport;

/// Shorter pauses are normal scheduling and aren't reported.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The measurements of this process that no keepalive has reported yet.
pub(super) struct ProcessHealth {
    clock: SharedClock,
    /// The operating system's counters of throttled and stolen CPU time when the last report was taken.
    reported: CpuStarvation,
    unreported: ProcessHealthReport,
}

impl ProcessHealth {
    pub(super) fn new(clock: SharedClock) -> Self {
        let reported = clock.withheld();
        Self { clock, reported, unreported: ProcessHealthReport::default() }
    }

    /// Records that the process was paused for this time.
    pub(super) fn record_pause(&mut self, pause: Duration) {
        if pause < PAUSE_MIN {
            return;
        }
        let pause = millis(pause);
        self.unreported.pause_longest_ms = self.unreported.pause_longest_ms.max(pause);
        self.unreported.pause_total_ms = self.unreported.pause_total_ms.saturating_add(pause);
    }

    /// Returns the report for a keepalive that is sent now.
    pub(super) fn take(&mut self) -> ProcessHealthReport {
        let now = self.clock.withheld();
        let since = now.since(self.reported);
        self.reported = now;
        let mut report = std::mem::take(&mut self.unreported);
        report.throttled_ms = report.throttled_ms.saturating_add(millis(since.throttled));
        report.stolen_ms = report.stolen_ms.saturating_add(millis(since.stolen));
        report
    }

    /// Adds the values of a report whose keepalive failed, so that the next one contains them.
    pub(super) fn put_back(&mut self, report: &ProcessHealthReport) {
        let unreported = &mut self.unreported;
        unreported.pause_longest_ms = unreported.pause_longest_ms.max(report.pause_longest_ms);
        unreported.pause_total_ms = unreported.pause_total_ms.saturating_add(report.pause_total_ms);
        unreported.throttled_ms = unreported.throttled_ms.saturating_add(report.throttled_ms);
        unreported.stolen_ms = unreported.stolen_ms.saturating_add(report.stolen_ms);
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use palisade_host::ManualClock;

    use super::*;

    #[test]
    fn only_a_report_that_failed_is_repeated() {
        let mut health = ProcessHealth::new(Arc::new(ManualClock::default()));
        // Too short to be reported.
        health.record_pause(Duration::from_millis(5));
        health.record_pause(Duration::from_millis(300));
        health.record_pause(Duration::from_millis(200));
        let first = health.take();
        assert_eq!((first.pause_longest_ms, first.pause_total_ms), (300, 500));
        assert_eq!(health.take(), ProcessHealthReport::default());
        health.put_back(&first);
        health.record_pause(Duration::from_millis(400));
        let second = health.take();
        assert_eq!((second.pause_longest_ms, second.pause_total_ms), (400, 900));
    }
}
