//! Measures how long the fsyncs (flushes) of the Raft log take.
//!
//! The storage engine calls `begin` before each fsync, and `record` after it. The server reads the results to report a
//! slow or stalled disk.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The percentiles cover this number of fsyncs.
const WINDOW: usize = 1_024;

/// Counts fsyncs, and remembers the durations of the latest ones.
#[derive(Debug)]
pub struct FlushMeter {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    count: u64,
    /// The latest `WINDOW` durations in microseconds. This is a ring buffer: each new duration replaces the oldest.
    micros: Vec<u32>,
    /// When the running fsync began. `None` if no fsync runs.
    began: Option<Instant>,
    /// When the latest fsync ended, and how long it took.
    latest: Option<(Instant, Duration)>,
    /// Whether the engine waits because its disk is full.
    waits_for_room: bool,
}

/// A summary of the measured fsyncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushTimes {
    /// Number of fsyncs since the start.
    pub count: u64,
    /// Median of the latest 1,024, in microseconds.
    pub p50_micros: u64,
    /// 99th percentile of the latest 1,024, in microseconds.
    pub p99_micros: u64,
}

impl Default for FlushMeter {
    fn default() -> Self {
        let micros = Vec::with_capacity(WINDOW);
        Self {
            state: Mutex::new(State { count: 0, micros, began: None, latest: None, waits_for_room: false }),
        }
    }
}

impl FlushMeter {
    /// Notes the start of an fsync, so that one that never ends is noticed.
    pub(crate) fn begin(&self) {
        self.state.lock().began = Some(Instant::now());
    }

    /// Returns how long the running fsync has taken so far, or zero if none runs.
    pub(crate) fn pending_for(&self) -> Duration {
        self.state.lock().began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// Notes that an fsync has ended, and how long it took.
    pub fn record(&self, took: Duration) {
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        let mut state = self.state.lock();
        let at = usize::try_from(state.count % WINDOW as u64).unwrap_or(0);
        match state.micros.get_mut(at) {
            Some(slot) => *slot = micros,
            None => state.micros.push(micros),
        }
        state.count += 1;
        (state.began, state.latest) = (None, Some((Instant::now(), took)));
    }

    /// Returns how long the latest fsync took, if it ended within the last `age`.
    pub(crate) fn latest_within(&self, age: Duration) -> Option<Duration> {
        self.state.lock().latest.filter(|(ended, _)| ended.elapsed() <= age).map(|(_, took)| took)
    }

    /// Notes whether the engine waits for room on its disk. Such a wait counts as a running fsync.
    pub(crate) fn set_waits_for_room(&self, waits: bool) {
        let mut state = self.state.lock();
        (state.waits_for_room, state.began) = (waits, waits.then(Instant::now));
    }

    pub(crate) fn waits_for_room(&self) -> bool {
        self.state.lock().waits_for_room
    }

    /// Returns the count and the percentiles. All are 0 before the first fsync.
    pub fn times(&self) -> FlushTimes {
        let (count, mut micros) = {
            let state = self.state.lock();
            (state.count, state.micros.clone())
        };
        micros.sort_unstable();
        let at = |percent: usize| micros.get((micros.len() * percent / 100).min(micros.len().max(1) - 1));
        let micros_at = |percent| at(percent).copied().map_or(0, u64::from);
        FlushTimes { count, p50_micros: micros_at(50), p99_micros: micros_at(99) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_cover_only_the_latest_flushes() {
        let meter = FlushMeter::default();
        assert_eq!(meter.times(), FlushTimes::default());
        for _ in 0..WINDOW {
            meter.record(Duration::from_secs(1));
        }
        for micros in 1..=1_024 {
            meter.record(Duration::from_micros(micros));
        }
        assert_eq!(meter.times(), FlushTimes { count: 2_048, p50_micros: 513, p99_micros: 1_014 });
    }
}
