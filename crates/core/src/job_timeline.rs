//! Remembers how the invocations of a job relate to time, from cluster version 7 on (docs/internals/spec.md, section 10).

use serde::{Deserialize, Serialize};

use crate::change::Change;
use crate::ids::WallTime;
use crate::job_details::Schedule;
use crate::recurring::has_times_of_day;

/// Number of gaps that a job remembers.
pub const GAPS_MAX: usize = 10;
/// Number of early keys that a job remembers.
pub const EARLY_KEYS_MAX: usize = 32;

/// Consecutive scheduled times for which no invocation has acquired the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub first: WallTime,
    /// The first scheduled time after the gap.
    pub resumed: WallTime,
}

/// The part of a job that cluster version 7 has added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobTimeline {
    /// The job has had keys such as `193000`, so its key `202701` is a time of day too.
    pub has_times_of_day: bool,
    /// The oldest comes first.
    pub gaps: Vec<Gap>,
    /// The keys that a machine with a wrong clock has recorded long before their scheduled time.
    pub early_keys: Vec<String>,
    /// When the options or this timeline last changed. A restore doesn't replace newer ones.
    pub(crate) changed: Change,
}

impl JobTimeline {
    /// Follows an invocation that has acquired the lock. `old` is the stored schedule.
    pub(crate) fn start(&mut self, old: Option<&Schedule>, new: &Schedule, now: WallTime) {
        if new.is_ahead(now) || new.due <= new.tick {
            return;
        }
        // An invocation that catches up removes its own time from a gap.
        let around = |gap: &Gap| {
            let before = Gap { first: gap.first, resumed: gap.resumed.min(new.tick) };
            let after = Gap { first: gap.first.max(new.due), resumed: gap.resumed };
            [before, after]
        };
        let latest =
            old.filter(|old| old.has_times_of(new)).map(|old| Gap { first: old.due, resumed: new.tick });
        self.gaps =
            self.gaps.iter().flat_map(around).chain(latest).filter(|gap| gap.first < gap.resumed).collect();
        self.gaps.drain(..self.gaps.len().saturating_sub(GAPS_MAX));
    }

    /// Follows a change of the job's record. `schedule` comes from the holder that saves it.
    pub(crate) fn record(
        &mut self,
        old: &[String],
        new: &[String],
        schedule: Option<&Schedule>,
        now: WallTime,
    ) {
        self.has_times_of_day |= has_times_of_day(new, now);
        let Some(added) = new.last().filter(|key| !old.contains(key)) else { return };
        self.early_keys.retain(|key| key != added);
        if schedule.is_some_and(|schedule| schedule.is_early(now)) {
            self.early_keys.push(added.clone());
            self.early_keys.drain(..self.early_keys.len().saturating_sub(EARLY_KEYS_MAX));
        }
    }
}
