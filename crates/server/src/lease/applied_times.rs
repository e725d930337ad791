//! Remembers when this node applied each log entry, so that a new leader continues the timers of its predecessor.
//!
//! A node applies an entry only after the entry was committed. So a timer that started with an entry has run for at least the
//! time that has passed since this node applied it, by this node's own clock (`docs/internals/spec.md`, section 3).

use std::collections::VecDeque;
use std::time::Duration;

use palisade_core::ids::LogIndex;
use palisade_host::Moment;

/// To save memory, entries that are applied within this time can share one sample. So an entry may count as applied up to this
/// much later than it was. Its timers then end later, which is always safe.
const PRECISION: Duration = Duration::from_millis(100);
/// Maximum number of samples. They cover at least three minutes, which is longer than a normal lock-delay. A timer
/// that started before the oldest sample counts from that sample, so it ends later.
const SAMPLES_MAX: usize = 4_096;

/// Pairs of a log index and a time by which this node had applied it, from the oldest to the newest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AppliedTimes {
    samples: VecDeque<(LogIndex, Moment)>,
}

impl AppliedTimes {
    /// Records that this node has applied all entries up to `index`.
    pub(super) fn record(&mut self, index: LogIndex, now: Moment) {
        // Replace the last sample if the one before it is less than `PRECISION` old. The entries of the replaced sample then
        // count as applied now, which is at most `PRECISION` too late.
        let before_last = self.samples.len().checked_sub(2).and_then(|at| self.samples.get(at));
        if before_last.is_some_and(|(_, at)| now.since(*at) < PRECISION) {
            self.samples.pop_back();
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back((index, now));
    }

    /// Returns the earliest recorded time by which this node had applied the entry, or `now` if there is none. The result may be
    /// later than the true time, but is never earlier.
    pub(super) fn applied_by(&self, index: LogIndex, now: Moment) -> Moment {
        let first = self.samples.partition_point(|(sample, _)| *sample < index);
        self.samples.get(first).map_or(now, |(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_nanos(millis * 1_000_000)
    }

    #[test]
    fn entries_never_count_as_applied_too_early() {
        let mut times = AppliedTimes::default();
        assert_eq!(times.applied_by(LogIndex(1), at(5)), at(5));
        for index in 1..=10_000 {
            times.record(LogIndex(index), at(index * 7));
        }
        let now = at(80_000);
        for index in 1..=10_000 {
            let late = times.applied_by(LogIndex(index), now).since(at(index * 7));
            assert!(times.applied_by(LogIndex(index), now) >= at(index * 7), "entry {index}");
            assert!(late < PRECISION, "entry {index} is {late:?} late");
        }
        assert_eq!(times.applied_by(LogIndex(10_001), now), now);
    }

    #[test]
    fn the_last_entry_before_a_quiet_time_keeps_its_time() {
        let mut times = AppliedTimes::default();
        for (index, millis) in [(1, 0), (2, 10), (3, 20), (4, 9_000)] {
            times.record(LogIndex(index), at(millis));
        }
        assert_eq!(times.applied_by(LogIndex(3), at(9_000)), at(20));
    }

    #[test]
    fn entries_100_ms_apart_do_not_share_a_sample() {
        let mut times = AppliedTimes::default();
        for (index, millis) in [(1, 0), (2, 0), (3, 100)] {
            times.record(LogIndex(index), at(millis));
        }
        assert_eq!(times.applied_by(LogIndex(2), at(100)), at(0));
    }

    #[test]
    fn the_oldest_samples_are_dropped() {
        let mut times = AppliedTimes::default();
        for index in 1..=SAMPLES_MAX as u64 + 10 {
            times.record(LogIndex(index), at(index * 1_000));
        }
        assert_eq!(times.samples.len(), SAMPLES_MAX);
        assert_eq!(times.applied_by(LogIndex(1), at(0)), at(11_000));
    }
}
