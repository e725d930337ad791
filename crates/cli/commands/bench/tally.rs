//! Accounts for every operation of one measurement.
//!
//! The *window* is the measured time, which follows the warm-up. Throughput counts the operations that complete in it. Latency
//! counts everything that ends after the warm-up, however it ends: an operation that outlasts the window, times out or never
//! starts is among the slowest, and leaving it out would hide an outage.

use std::ops::Range;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::time::Instant;

use super::fault::FaultKind;

/// Counts that include the warm-up and the operations that end after the window.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Totals {
    /// Completed operations.
    pub(super) operations: u64,
    /// Granted acquire requests.
    pub(super) grants: u64,
    /// Failed requests, including the `timeouts`.
    pub(super) errors: u64,
    /// Requests without a response within `--timeout`.
    pub(super) timeouts: u64,
    /// Operations without a result: the `timeouts`, those `not_started`, and those still waiting when the benchmark gave up.
    pub(super) unfinished: u64,
    /// Operations that were due, but for which no task became free.
    pub(super) not_started: u64,
    /// Responses that a correct cluster never gives, such as a grant of a lock that another task holds.
    pub(super) wrong: u64,
}

impl Totals {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            operations: self.operations + other.operations,
            grants: self.grants + other.grants,
            errors: self.errors + other.errors,
            timeouts: self.timeouts + other.timeouts,
            unfinished: self.unfinished + other.unfinished,
            not_started: self.not_started + other.not_started,
            wrong: self.wrong + other.wrong,
        }
    }
}

/// What ended in one second of the window. The last second also has the errors and latencies that came after it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Second {
    pub(super) operations: u64,
    pub(super) errors: u64,
    pub(super) slowest: Duration,
}

#[derive(Clone)]
pub(super) struct Tally {
    pub(super) window: Range<Instant>,
    pub(super) totals: Totals,
    /// Operations that completed in the window.
    pub(super) operations: u64,
    pub(super) slowest: Duration,
    pub(super) first_error: Option<String>,
    pub(super) first_wrong: Option<String>,
    /// In microseconds.
    latencies: Histogram<u64>,
    seconds: Vec<Second>,
}

impl Tally {
    pub(super) fn new(window: Range<Instant>) -> anyhow::Result<Self> {
        Ok(Self {
            window,
            totals: Totals::default(),
            operations: 0,
            slowest: Duration::ZERO,
            first_error: None,
            first_wrong: None,
            latencies: Histogram::new_with_max(1 << 46, 3)?,
            seconds: Vec::new(),
        })
    }

    pub(super) fn complete(&mut self, span: Range<Instant>) {
        self.totals.operations += 1;
        if self.window.contains(&span.end) {
            self.operations += 1;
            self.second_at(span.end).operations += 1;
        }
        self.add_latency(span, 1);
    }

    pub(super) fn fail(&mut self, span: Range<Instant>, kind: FaultKind, error: &impl ToString) {
        self.totals.errors += 1;
        self.first_error.get_or_insert_with(|| error.to_string());
        if span.end >= self.window.start {
            self.second_at(span.end).errors += 1;
        }
        match kind {
            FaultKind::NoResponse => {
                self.totals.timeouts += 1;
                self.leave_unfinished(span, 1);
            }
            FaultKind::Lost => self.add_latency(span, 1),
            FaultKind::Refused => {}
        }
    }

    pub(super) fn leave_unfinished(&mut self, span: Range<Instant>, count: u64) {
        self.totals.unfinished += count;
        self.add_latency(span, count);
    }

    pub(super) fn add_latency(&mut self, span: Range<Instant>, count: u64) {
        if span.end < self.window.start {
            return;
        }
        let latency = span.end - span.start;
        self.latencies.saturating_record_n(latency.as_micros() as u64, count);
        self.slowest = self.slowest.max(latency);
        let second = self.second_at(span.end);
        second.slowest = second.slowest.max(latency);
    }

    fn second_at(&mut self, at: Instant) -> &mut Second {
        let number = ((at - self.window.start).as_secs() as usize).min(self.second_count().saturating_sub(1));
        if number >= self.seconds.len() {
            self.seconds.resize(number + 1, Second::default());
        }
        &mut self.seconds[number]
    }

    fn second_count(&self) -> usize {
        let length = self.duration();
        length.as_secs() as usize + usize::from(length.subsec_nanos() > 0)
    }

    pub(super) fn second(&self, number: usize) -> Second {
        self.seconds.get(number).copied().unwrap_or_default()
    }

    pub(super) fn seconds(&self) -> impl Iterator<Item = Second> {
        (0..self.second_count()).map(|number| self.second(number))
    }

    /// Returns the length of the window, which is 0 after an interruption during the warm-up.
    pub(super) fn duration(&self) -> Duration {
        self.window.end.saturating_duration_since(self.window.start)
    }

    pub(super) fn per_second(&self) -> f64 {
        if self.operations == 0 { 0.0 } else { self.operations as f64 / self.duration().as_secs_f64() }
    }

    pub(super) fn quantile(&self, quantile: f64) -> Duration {
        // The histogram rounds up.
        Duration::from_micros(self.latencies.value_at_quantile(quantile)).min(self.slowest)
    }

    /// Returns the buckets that have latencies: their upper bounds, which follow the series 1, 2, 5, 10, and their counts.
    pub(super) fn buckets(&self) -> Vec<(Duration, u64)> {
        let mut bounds = (2..15).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
        let mut buckets: Vec<(Duration, u64)> = Vec::new();
        for recorded in self.latencies.iter_recorded() {
            let (micros, count) = (recorded.value_iterated_to(), recorded.count_at_value());
            match buckets.last_mut() {
                Some((bound, sum)) if Duration::from_micros(micros) <= *bound => *sum += count,
                _ => {
                    let bound = bounds.find(|bound| micros <= *bound).unwrap_or(micros);
                    buckets.push((Duration::from_micros(bound), count));
                }
            }
        }
        buckets
    }
}

/// Returns a latency in milliseconds, with the precision of a microsecond.
pub(super) fn millis(latency: Duration) -> f64 {
    latency.as_micros() as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_and_unanswered_operations_count_only_for_latency() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut tally = Tally::new(at(1_000)..at(4_000)).unwrap();
        tally.complete(at(0)..at(900));
        tally.complete(at(1_000)..at(1_003));
        tally.complete(at(1_500)..at(8_500));
        tally.fail(at(1_500)..at(91_500), FaultKind::NoResponse, &"timeout");
        tally.fail(at(1_500)..at(1_501), FaultKind::Refused, &"limit");
        let Totals { operations, errors, timeouts, unfinished, .. } = tally.totals;
        assert_eq!([tally.operations, operations, errors, timeouts, unfinished], [1, 3, 2, 1, 1]);
        assert_eq!(tally.buckets(), [5, 10_000, 100_000].map(|ms| (Duration::from_millis(ms), 1)));
        assert_eq!(tally.quantile(0.99), Duration::from_secs(90));
        let series: Vec<_> =
            tally.seconds().map(|second| (second.operations, second.slowest.as_millis())).collect();
        assert_eq!(series, [(1, 3), (0, 0), (0, 90_000)]);
    }
}
