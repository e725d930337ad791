//! Remembers the schedule, the options and the recent results of a job, from cluster version 6 on (docs/internals/spec.md,
//! section 10).
//!
//! The program calculates the times of a schedule, and sends them as [`JobOptions`] with each start. So the nodes need no time zones.

use serde::{Deserialize, Serialize};

use crate::ids::{Millis, WallTime};
use crate::runs::{Label, Outcome, Run};

const OPTIONS_START: &str = "\npalisade-job: ";
/// Number of results that a job remembers.
const RESULTS_MAX: usize = 10;
/// Maximum size of the expression and of the zone of a schedule, in bytes.
pub const SCHEDULE_BYTES_MAX: usize = 200;
/// A tick that is further ahead of the leader's clock comes from a machine with a wrong clock.
const AHEAD_MAX_US: u64 = 5 * 60 * 1_000_000;
/// Ordinary clock skew can put a tick this far ahead of the leader's clock.
const SKEW_MAX_US: u64 = 3 * 60 * 1_000_000;

/// What a start says about its job. It is a line of the metadata before the [`Label`]: `palisade-job: ` and JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobOptions {
    pub schedule: Option<Schedule>,
    /// The job also keeps the keys that can recur.
    pub keeps_keys: bool,
}

/// When a job runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// For people, like `zone`. The nodes only compare them.
    pub expression: String,
    pub zone: String,
    /// The scheduled time of the start.
    pub tick: WallTime,
    /// The tick after it.
    pub due: WallTime,
    /// The job is late if no start has got the lock this long after `due`.
    pub grace: Millis,
}

/// The part of a job that cluster version 6 has added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobDetails {
    pub options: JobOptions,
    /// Whether each of the last runs was a success, the oldest first. Skipped starts don't count.
    pub successes: Vec<bool>,
    /// Number of starts that were skipped since the last run.
    pub skipped: u64,
    /// The first tick of the last gap in which no start came.
    pub missed: Option<WallTime>,
}

impl JobOptions {
    /// Returns the user's part of the metadata, and the options before its label.
    pub fn split(metadata: &[u8]) -> (&[u8], Option<Self>) {
        let (rest, label) = Label::split(metadata);
        let split = |_| {
            let (own, line) = str::from_utf8(rest).ok()?.rsplit_once(OPTIONS_START)?;
            let options: Self = serde_json::from_str(line).ok()?;
            options
                .schedule
                .as_ref()
                .is_none_or(Schedule::is_valid)
                .then_some((own.as_bytes(), Some(options)))
        };
        label.and_then(split).unwrap_or((rest, None))
    }

    /// Returns the metadata with these options. The label must follow.
    pub fn append_to(&self, metadata: &str) -> String {
        if *self == Self::default() {
            return metadata.to_owned();
        }
        format!("{metadata}{OPTIONS_START}{}", serde_json::json!(self))
    }
}

impl Schedule {
    pub fn is_late(&self, now: WallTime) -> bool {
        now.0.saturating_sub(self.due.0) / 1_000 > self.grace.0
    }

    /// Returns whether the expression and the zone are short lines of text.
    pub fn is_valid(&self) -> bool {
        let is_short_line = |text: &str| text.len() <= SCHEDULE_BYTES_MAX && !text.contains(char::is_control);
        is_short_line(&self.expression) && is_short_line(&self.zone)
    }

    pub(crate) fn has_times_of(&self, other: &Self) -> bool {
        self.expression == other.expression && self.zone == other.zone
    }

    pub(crate) fn is_ahead(&self, now: WallTime) -> bool {
        self.tick.0.saturating_sub(now.0) > AHEAD_MAX_US
    }

    /// Moves the times of a wrong clock back. Otherwise the job could not be late until the cluster's clock has caught up.
    pub(crate) fn not_ahead(self, now: WallTime) -> Self {
        let due = WallTime(now.0.saturating_add(self.due.0.saturating_sub(self.tick.0)));
        if self.is_ahead(now) { Self { tick: now, due, ..self } } else { self }
    }

    /// Returns whether the tick is more than half an interval ahead. A nightly job on a machine whose clock is an hour ahead
    /// has still done that night's work, so it isn't early.
    pub(crate) fn is_early(&self, now: WallTime) -> bool {
        let interval = self.due.0.saturating_sub(self.tick.0);
        self.tick.0.saturating_sub(now.0) > SKEW_MAX_US.max(interval / 2)
    }

    /// Replaces `not_ahead` from cluster version 7 on, and returns `None` if the stored schedule `old` must stay. The due time of
    /// `not_ahead` is an estimate that may not be in the schedule, so it could make a healthy job late, or hide a missing run.
    pub(crate) fn without_clock_error(self, old: Option<&Self>, now: WallTime) -> Option<Self> {
        if !self.is_ahead(now) || !self.is_early(now) {
            return Some(self);
        }
        // Around the due time, this is the expected invocation. If the leader's clock is behind, every invocation looks early.
        let margin_us = self.grace.0.saturating_mul(1_000).max(AHEAD_MAX_US);
        let is_between_runs = |old: &Self| {
            old.has_times_of(&self) && !old.is_early(now) && old.due.0.saturating_sub(now.0) > margin_us
        };
        if old.is_some_and(is_between_runs) { None } else { Some(self.not_ahead(now)) }
    }
}

impl JobDetails {
    /// Takes over the options of a start. What it leaves out stays, because a backfill or a library may use the same lock.
    pub(crate) fn start(&mut self, options: JobOptions, now: WallTime) {
        self.options.keeps_keys |= options.keeps_keys;
        let Some(new) = options.schedule else { return };
        self.missed.take_if(|missed| *missed == new.tick);
        let old = self.options.schedule.as_ref().filter(|old| old.has_times_of(&new) && !old.is_ahead(now));
        match old {
            // A slow start for an earlier tick must not make the job late again.
            Some(old) if new.due <= old.tick => return,
            Some(old) if new.tick > old.due && old.is_late(now) => self.missed = Some(old.due),
            Some(_) | None => {}
        }
        self.options.schedule = Some(new);
    }

    pub(crate) fn count(&mut self, run: &Run) {
        if run.outcome == Outcome::Skipped {
            self.skipped = self.skipped.saturating_add(1);
            return;
        }
        self.skipped = 0;
        if self.successes.len() >= RESULTS_MAX {
            self.successes.remove(0);
        }
        self.successes.push(run.is_success());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000_000;

    /// Returns an hourly schedule with 10 minutes of grace time.
    fn hourly(hour: u64) -> Schedule {
        let (tick, due) = (WallTime(hour * HOUR), WallTime((hour + 1) * HOUR));
        Schedule { expression: "@hourly".into(), zone: "UTC".into(), tick, due, grace: Millis(600_000) }
    }

    #[test]
    fn an_early_start_counts_from_one_grace_time_before_due() {
        let (old, first) = (hourly(1), 2 * HOUR - HOUR / 6);
        let counts = |now| hourly(9_000).without_clock_error(Some(&old), WallTime(now)).is_some();
        assert_eq!([first - 1, first].map(counts), [false, true]);
    }
}
