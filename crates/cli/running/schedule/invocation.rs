//! Decides whether a later scheduled time has overtaken an invocation (docs/use/cron.md).

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use palisade_core::job_details::Schedule;
use palisade_host::{Clock, SystemClock};
use palisade_proto::v1;

use super::{CronSchedule, EARLY_MAX, Ticks, key_of, tick_of};

/// The clocks of this machine and the leader agree if they differ by no more than this.
const SKEW_MAX: SignedDuration = SignedDuration::from_secs(90);

/// One start of a job by its scheduler.
pub(crate) struct Invocation {
    pub(super) schedule: CronSchedule,
    pub(super) started: Timestamp,
    pub(super) ticks: Ticks,
    pub(super) grace: Duration,
}

/// What an invocation knows once it holds the lock.
pub(crate) struct Evidence<'a> {
    /// The keys in the job's record.
    pub(crate) done: &'a [String],
    /// Empty if the cluster didn't respond.
    pub(crate) history: &'a v1::ListRunsResponse,
    /// This machine's time.
    pub(crate) now: Timestamp,
}

impl Evidence<'_> {
    /// Returns the leader's time when it granted the lock.
    fn granted(&self) -> Option<Timestamp> {
        Some(from_micros(self.history.running.as_ref()?.hold.as_ref()?.granted_at_us))
    }

    /// Returns whether no machine with a correct clock could have started for this time yet.
    fn is_in_future(&self, tick: Timestamp) -> bool {
        tick.duration_since(self.granted().unwrap_or(self.now)) > EARLY_MAX + SKEW_MAX
    }

    fn was_recorded_early(&self, key: &String) -> bool {
        let schedule = self.history.job.as_ref().and_then(|job| job.schedule.as_ref());
        schedule.is_some_and(|schedule| schedule.early_keys.contains(key))
    }
}

impl Invocation {
    pub(crate) fn new(schedule: &CronSchedule, started: Timestamp, grace: Duration) -> Result<Self, String> {
        Ok(Self { ticks: schedule.ticks_at(started)?, schedule: schedule.clone(), started, grace })
    }

    pub(crate) fn key(&self) -> String {
        self.ticks.key()
    }

    pub(crate) fn for_cluster(&self) -> Schedule {
        self.schedule.for_cluster(self.ticks, self.grace)
    }

    /// Returns why the invocation is overtaken, if its next scheduled time has come.
    pub(crate) fn expiry(&self, now: Timestamp) -> Option<String> {
        (now >= self.ticks.next)
            .then(|| format!("its next scheduled time, {}, has come", key_of(self.ticks.next)))
    }

    /// Returns why the invocation is overtaken. A run on a machine whose clock was ahead overtakes nothing.
    pub(crate) fn overtaking(&self, evidence: &Evidence<'_>) -> Option<String> {
        let done = evidence.done.iter().filter(|key| !evidence.was_recorded_early(key));
        let newest = done.filter_map(|key| tick_of(key)).filter(|tick| !evidence.is_in_future(*tick)).max();
        match newest.filter(|tick| *tick > self.ticks.own) {
            Some(tick) => Some(format!("it has already run for the later time {}", key_of(tick))),
            None => self.expiry(evidence.now),
        }
    }

    /// Returns whether a wrong clock has used up this invocation's key, whose time has now really come. The clocks must agree,
    /// because a leader whose clock is behind takes every run for an early one.
    pub(crate) fn replaces_early_run(&self, evidence: &Evidence<'_>) -> bool {
        evidence.was_recorded_early(&self.key())
            && evidence.granted().is_some()
            && !evidence.is_in_future(self.ticks.own)
            && self.clock_error(evidence).is_none()
    }

    /// Returns the least time by which this machine's clock is ahead of the leader's, or `None` if they may agree. The grant came
    /// between the start and now, so neither a wait nor a pause looks like an error.
    pub(super) fn clock_error(&self, evidence: &Evidence<'_>) -> Option<SignedDuration> {
        let granted = evidence.granted()?;
        let error = granted.max(self.started).min(evidence.now).duration_since(granted);
        (error.abs() > SKEW_MAX).then_some(error)
    }
}

/// Returns this machine's time in whole seconds.
pub(crate) fn now() -> Timestamp {
    from_micros(SystemClock.wall_micros())
}

pub(super) fn from_micros(micros: u64) -> Timestamp {
    Timestamp::from_second((micros / 1_000_000).cast_signed()).unwrap_or(Timestamp::MAX)
}
