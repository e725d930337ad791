//! Follows the schedules, options and recent results of jobs, from cluster version 6 on.

use std::sync::Arc;

use super::LockTable;
use crate::command::ClusterVersion;
use crate::ids::{LockName, WallTime};
use crate::job_details::{JobDetails, JobOptions};
use crate::jobs::KeyClock;
use crate::runs::Run;

impl LockTable {
    /// Returns the details of a job. Until its first start in cluster version 6, they come from the runs that are remembered.
    pub fn job_details(&self, lock: &LockName) -> JobDetails {
        if let Some(details) = self.jobs.details.get(lock) {
            return JobDetails::clone(details);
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
        let schedule = self.jobs.details.get(lock).and_then(|details| details.options.schedule.as_ref());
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

    /// Stores the options of a start. The job must have a record, or be about to get one.
    pub(super) fn take_options(&mut self, lock: &LockName, options: JobOptions, now: WallTime) {
        self.change_details(lock, |details| details.start(options, now));
    }

    pub(super) fn change_details(&mut self, lock: &LockName, change: impl FnOnce(&mut JobDetails)) {
        if !self.has_job_details() {
            return;
        }
        let mut details = self.job_details(lock);
        change(&mut details);
        let jobs = Arc::make_mut(&mut self.jobs);
        jobs.entry(lock).is_plain = false;
        jobs.details.insert(lock.clone(), Arc::new(details));
    }
}
