//! Follows the schedules, options and recent results of jobs, from cluster version 6 on.

use std::sync::Arc;

use super::LockTable;
use crate::command::ClusterVersion;
use crate::ids::{LockName, WallTime};
use crate::job_details::{JobDetails, JobOptions};
use crate::job_timeline::JobTimeline;
use crate::jobs::KeyClock;
use crate::recurring::{can_recur, has_times_of_day};
use crate::runs::Run;

impl LockTable {
    /// Returns the details of a job. Until its first start in cluster version 6, they come from the runs that are remembered.
    pub fn job_details(&self, lock: &LockName) -> JobDetails {
        if let Some(details) = self.jobs.details(lock) {
            return details.clone();
        }
        let mut runs: Vec<&Run> = self.runs.of_lock(lock).collect();
        if runs.is_empty() {
            runs.extend(self.job(lock).last_run);
        }
        let mut details = JobDetails::default();
        runs.into_iter().rev().for_each(|run| details.count(run));
        details
    }

    /// Returns whether a job has a schedule, and no start has got the lock in time.
    pub fn is_job_late(&self, lock: &LockName, now: WallTime) -> bool {
        let schedule = self.jobs.details(lock).and_then(|details| details.options.schedule.as_ref());
        schedule.is_some_and(|schedule| schedule.is_late(now))
    }

    pub(super) fn has_job_details(&self) -> bool {
        self.header.version >= ClusterVersion::HAS_JOB_DETAILS
    }

    pub(super) fn key_clock(&self, of_entry: WallTime) -> KeyClock {
        if self.has_job_details() {
            KeyClock::OfEntry(of_entry)
        } else {
            KeyClock::Highest(self.header.wall_max)
        }
    }

    /// Returns the timeline of a job, which is empty below cluster version 7.
    pub fn job_timeline(&self, lock: &LockName) -> JobTimeline {
        self.jobs.timeline(lock).cloned().unwrap_or_default()
    }

    /// Returns whether a job takes a key such as `202701` for a month rather than a time of day.
    pub fn keeps_month_keys(&self, lock: &LockName, now: WallTime) -> bool {
        self.has_job_timelines()
            && !self.jobs.timeline(lock).is_some_and(|timeline| timeline.has_times_of_day)
            && !has_times_of_day(&self.record(lock).unwrap_or_default(), now)
    }

    /// Returns the clock by which one key of a job ages.
    pub(super) fn clock_of_key(&self, lock: &LockName, key: &str, now: WallTime) -> KeyClock {
        if can_recur(key)
            && self.keeps_month_keys(lock, now)
            && !self.jobs.has_key_at_other_hour(lock, key, now)
        {
            return KeyClock::ExceptDates(now);
        }
        self.key_clock(now)
    }

    pub(super) fn has_job_timelines(&self) -> bool {
        self.header.version >= ClusterVersion::HAS_JOB_TIMELINES
    }

    pub(super) fn change_timeline(&mut self, lock: &LockName, change: impl FnOnce(&mut JobTimeline)) {
        if !self.has_job_timelines() {
            return;
        }
        let changed = self.this_change();
        let timeline = Arc::make_mut(&mut self.jobs).entry(lock).timeline.get_or_insert_default();
        timeline.changed = changed;
        change(timeline);
    }

    /// Stores the options of a start. The job must have a record, or be about to get one.
    pub(super) fn take_options(&mut self, lock: &LockName, options: JobOptions, now: WallTime) {
        let old = self.job_details(lock).options.schedule;
        self.change_timeline(lock, |timeline| {
            if let Some(new) = &options.schedule {
                timeline.start(old.as_ref(), new, now);
            }
        });
        let schedule = if self.has_job_timelines() {
            options.schedule.and_then(|new| new.without_clock_error(old.as_ref(), now))
        } else {
            options.schedule.map(|new| new.not_ahead(now))
        };
        self.change_details(lock, |details| details.start(JobOptions { schedule, ..options }, now));
    }

    pub(super) fn change_details(&mut self, lock: &LockName, change: impl FnOnce(&mut JobDetails)) {
        if !self.has_job_details() {
            return;
        }
        let mut details = self.job_details(lock);
        change(&mut details);
        let job = Arc::make_mut(&mut self.jobs).entry(lock);
        job.is_plain = false;
        job.details = Some(details);
    }
}
