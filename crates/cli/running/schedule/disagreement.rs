//! Finds evidence that a job's scheduler and `--schedule` disagree about the time (docs/reference/jobs.md).
//!
//! Cron mails every warning, so one late start isn't enough: it can be a run by hand, a retry, or a timer catching up after a reboot.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use palisade_proto::v1::{self, run::Outcome};

use super::invocation::from_micros;
use super::zone::Zone;
use super::{CronSchedule, EARLY_MAX, Evidence, Invocation, key_of, tick_of};
use crate::display::names::shown;
use crate::display::view;
use crate::output::span;

/// A scheduler may start a job this late, even if `--grace` is shorter.
const DELAY_MIN: SignedDuration = SignedDuration::from_mins(10);
/// Starts whose delays differ by no more than this follow the same schedule.
const JITTER_MAX: SignedDuration = SignedDuration::from_mins(2);
/// Schedulers differ in what they start during this time after a daylight saving change.
const CLOCK_CHANGE: SignedDuration = SignedDuration::from_hours(3);
/// Starts that are a multiple of this interval apart, within the tolerance, come from a scheduler rather than a person.
const STEP_SECONDS: i64 = 300;
const STEP_TOLERANCE_SECONDS: i64 = 10;

impl Invocation {
    /// Returns the text of a warning.
    pub(crate) fn disagreement(&self, evidence: &Evidence<'_>) -> Option<String> {
        self.disagreement_among(evidence, &Zone::of_schedulers())
    }

    /// `zones` are those that the scheduler may be using.
    pub(super) fn disagreement_among(&self, evidence: &Evidence<'_>, zones: &[Zone]) -> Option<String> {
        let finding = self
            .wrong_clock(evidence)
            .or_else(|| self.late_start(evidence, zones))
            .or_else(|| self.other_schedule(evidence))?;
        Some(format!(
            "is scheduled for {:?} in {}, but {finding}",
            self.schedule.expression, self.schedule.zone
        ))
    }

    fn wrong_clock(&self, evidence: &Evidence<'_>) -> Option<String> {
        let error = self.clock_error(evidence)?;
        let direction = if error.is_positive() { "ahead of" } else { "behind" };
        Some(format!(
            "this machine's clock is {} {direction} the cluster leader's; synchronize both clocks",
            span(error.unsigned_abs())
        ))
    }

    fn late_start(&self, evidence: &Evidence<'_>, zones: &[Zone]) -> Option<String> {
        let key = self.key();
        let has_failed = |run: &v1::Run| matches!(run.outcome(), Outcome::Failed | Outcome::Lost);
        let is_retry = evidence.history.runs.iter().any(|run| run.key == key && has_failed(run));
        if !self.is_late(self.delay()) || is_retry || self.follows_clock_change() {
            return None;
        }
        let late = format!("started {} after its scheduled time {key}", span(self.delay().unsigned_abs()));
        if let Some(zone) = zones.iter().find(|zone| self.is_on_time_in(zone)) {
            return Some(format!(
                "{late}, which is on time in {zone}; name the scheduler's time zone in a CRON_TZ= prefix of --schedule"
            ));
        }
        self.has_precedent(evidence).then(|| {
            format!(
                "{late}, and not for the first time; give --schedule the scheduler's times and time zone, or raise --grace if \
                 the delay is intended"
            )
        })
    }

    fn delay(&self) -> SignedDuration {
        self.started.duration_since(self.ticks.own)
    }

    fn is_late(&self, delay: SignedDuration) -> bool {
        delay > DELAY_MIN && delay.unsigned_abs() > self.grace
    }

    fn follows_clock_change(&self) -> bool {
        let offset = |time| self.schedule.zone.rules.to_offset(time);
        offset(self.started) != offset(self.started - CLOCK_CHANGE)
    }

    fn is_on_time_in(&self, zone: &Zone) -> bool {
        let there = CronSchedule { zone: zone.clone(), ..self.schedule.clone() };
        there.ticks_at(self.started).is_ok_and(|ticks| self.started.duration_since(ticks.own) <= JITTER_MAX)
    }

    /// Returns whether earlier invocations were late in a way that suggests a scheduler.
    fn has_precedent(&self, evidence: &Evidence<'_>) -> bool {
        let delays: Vec<_> = evidence.history.runs.iter().filter_map(tick_and_delay).collect();
        let is_alike = |&(tick, delay): &(Timestamp, SignedDuration)| {
            let difference = self.delay() - delay;
            self.is_late(delay)
                && if tick == self.ticks.own {
                    is_whole_steps(difference)
                } else {
                    difference.abs() <= JITTER_MAX
                }
        };
        // The latest run comes first, so each earlier tick keeps the delay of its first invocation.
        let first: BTreeMap<_, _> =
            delays.iter().copied().filter(|(tick, _)| *tick < self.ticks.own).collect();
        let is_third_in_a_row =
            first.values().rev().take(2).filter(|delay| self.is_late(**delay)).count() == 2;
        delays.iter().any(is_alike) || is_third_in_a_row
    }

    /// Looks for a run whose time isn't in this schedule, and is closer to this invocation's than to any other. Comparing times
    /// rather than names keeps zones with the same rules silent, and most changes of a schedule too.
    fn other_schedule(&self, evidence: &Evidence<'_>) -> Option<String> {
        let own = self.ticks.own;
        let previous = self.schedule.ticks_at(own - EARLY_MAX - SignedDuration::from_secs(1)).ok()?.own;
        let near = previous.duration_since(own) / 2..=self.ticks.next.duration_since(own) / 2;
        let mut done = evidence.done.iter().filter_map(|key| tick_of(key));
        let key = key_of(done.rfind(|tick| *tick != own && near.contains(&tick.duration_since(own)))?);
        let hold = evidence.history.runs.iter().find(|run| run.key == key).and_then(|run| run.hold.as_ref());
        let place = hold.map(|hold| format!(" on {}", shown(view::client(&hold.client)))).unwrap_or_default();
        Some(format!(
            "has also run for {key}{place}, which isn't one of those times; unless you have just changed the schedule, give all \
             machines the same --schedule, beginning with CRON_TZ= and the scheduler's time zone"
        ))
    }
}

fn tick_and_delay(run: &v1::Run) -> Option<(Timestamp, SignedDuration)> {
    let tick = tick_of(&run.key)?;
    let hold = run.hold.as_ref()?;
    let requested = if hold.queued_at_us > 0 { hold.queued_at_us } else { hold.granted_at_us };
    Some((tick, from_micros(requested).duration_since(tick)))
}

fn is_whole_steps(interval: SignedDuration) -> bool {
    let seconds = interval.as_secs() + STEP_TOLERANCE_SECONDS;
    seconds >= STEP_SECONDS && seconds % STEP_SECONDS <= 2 * STEP_TOLERANCE_SECONDS
}
