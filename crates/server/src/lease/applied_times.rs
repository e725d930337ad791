//! Remembers when this node applied each log entry, so that a new leader continues the timers of its predecessor.
//!
//! A node applies an entry only after the entry was committed. So a timer that started with an entry has run for at least the
//! time that has passed since this node applied it, by this node's own clock (`docs/internals/spec.md`, section 3).

use std::collections::VecDeque;
use std::time::Duration;

use palisade_core::ids::{LogIndex, WallTime};
use palisade_host::Moment;

/// To save memory, entries that are applied within this time can share one sample. So an entry may count as applied up to this
/// much later than it was. Its timers then end later, which is always safe.
const PRECISION: Duration = Duration::from_millis(100);
/// Maximum number of samples. They cover at least three minutes, which is longer than a normal lock-delay. A timer
/// that started before the oldest sample counts from that sample, so it ends later.
const SAMPLES_MAX: usize = 4_096;
/// An entry that this node applies this soon after its start may be much older.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);
/// `palisade doctor` reports wall clocks that differ by more.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(1);

/// Pairs of a log index and a time by which this node had applied it, from the oldest to the newest.
#[derive(Debug, Default)]
pub(super) struct AppliedTimes {
    samples: VecDeque<(LogIndex, Moment)>,
    /// When this process recorded its first entry.
    first: Option<Moment>,
    /// The wall clock time in the latest entry.
    pub(super) latest_wall: WallTime,
}

impl AppliedTimes {
    /// Records that this node has applied all entries up to `index`.
    pub(super) fn record(&mut self, index: LogIndex, now: Moment) {
        self.first.get_or_insert(now);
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

    /// Returns how long ago an entry with the time `wall` was committed. Call it right after this node's `LeaderReady`.
    ///
    /// Unlike `applied_by`, this uses the wall clocks for an entry from before the start of this process. So the result can be
    /// too long if they are wrong, and no guarantee may depend on it.
    pub(super) fn estimate_age(&self, index: LogIndex, wall: WallTime, now: Moment) -> Duration {
        let applied = self.applied_by(index, now);
        if self.first.is_some_and(|first| applied.since(first) > CATCH_UP_TIME) {
            return now.since(applied);
        }
        let by_wall_clocks = Duration::from_micros(self.latest_wall.0.saturating_sub(wall.0));
        now.since(applied).max(by_wall_clocks.saturating_sub(CLOCK_OFFSET_MAX))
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
    fn wall_clocks_count_only_for_entries_from_before_the_start() {
        let mut times = AppliedTimes { latest_wall: WallTime(60_000_000), ..AppliedTimes::default() };
        times.record(LogIndex(1), at(1_000));
        times.record(LogIndex(2), at(5_000));
        let age = |index, wall| times.estimate_age(LogIndex(index), WallTime(wall), at(6_000)).as_secs();
        assert_eq!(age(1, 40_000_000), 19);
        assert_eq!(age(1, 90_000_000), 5, "the earlier leader's clock was ahead");
        assert_eq!(age(2, 40_000_000), 1, "this process has seen the commit");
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
