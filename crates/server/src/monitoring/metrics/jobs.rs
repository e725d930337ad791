//! Counts jobs and their repeated runs, and writes the series of single jobs. Only these series have lock names, so the caller needs
//! permission to observe them.

use std::fmt::Write;

use palisade_core::event::{Event, LockEvent};
use palisade_core::ids::{LockName, WallTime};
use palisade_core::jobs::JobSummary;
use palisade_core::rights::Rights;
use palisade_core::runs::{Outcome, Run};
use palisade_core::table::LockTable;

use super::Metrics;
use crate::monitoring::repeated_runs;

/// Maximum number of series of each metric. Names with few slashes win, so that `invoices/CUSTOMER` does not push out `nightly`.
const SERIES_MAX: usize = 500;

/// A gauge with the label `lock`.
struct JobGauge {
    name: &'static str,
    help: &'static str,
}

const LAST_SUCCESS: JobGauge = JobGauge {
    name: "palisade_job_last_success_timestamp_seconds",
    help: "End time of the last run that succeeded and was not cut short; 0 if none is known",
};
// Healthy jobs have no series in these two, so they can't push out a job that needs an alert.
const LATE: JobGauge =
    JobGauge { name: "palisade_job_late", help: "1 for each job that palisade_jobs_late counts" };
const FAILED: JobGauge =
    JobGauge { name: "palisade_job_failed", help: "1 for each job that palisade_jobs_failed counts" };

impl Metrics {
    /// Sets `palisade_jobs`. A restored job has keys, but no runs, and finding it can take a look at every checkpoint.
    pub(crate) fn count_all_jobs(&self, table: &LockTable) {
        let has_run = |job: &JobSummary<'_>| job.last_run.is_some() || table.last_key(job.lock).is_some();
        self.jobs.set(table.jobs().chain(table.jobs_without_runs()).filter(has_run).count() as u64);
    }

    /// Sets the gauges of failed and late jobs, and returns the series of the jobs that a caller with these `rights` may observe.
    pub(super) fn count_jobs(&self, table: &LockTable, rights: Option<&Rights>, now: WallTime) -> String {
        let jobs: Vec<JobSummary<'_>> = table.jobs().collect();
        let ran = jobs.iter().filter(|job| job.last_run.is_some());
        let late = jobs.iter().filter(|job| table.is_job_late(job.lock, now));
        let failed = jobs.iter().filter(|job| job.has_failed());
        self.jobs_late.set(late.clone().count() as u64);
        self.jobs_failed.set(failed.clone().count() as u64);
        let Some(rights) = rights else { return String::new() };
        let end = |run: &Run| run.hold.ended_at.0 / 1_000_000;
        [
            LAST_SUCCESS.text(ran.map(|job| (job.lock, job.last_success.map_or(0, end))), rights),
            LATE.text(late.map(|job| (job.lock, 1)), rights),
            FAILED.text(failed.map(|job| (job.lock, 1)), rights),
        ]
        .concat()
    }

    /// Counts the run that an event ends, if it has repeated an earlier one.
    pub(crate) fn count_repeated_run(&self, event: &Event, table: &LockTable) {
        let Event::Lock(LockEvent::HoldEnded { acquisition, lock, .. }) = event else { return };
        let is_ended_run =
            |run: &Run| run.hold.acquisition == *acquisition && run.outcome != Outcome::Skipped;
        if !table.runs().of_lock(lock).next().is_some_and(is_ended_run) {
            return;
        }
        if let Some(repeat) =
            repeated_runs::of_job(table, lock).pop().filter(|repeat| is_ended_run(repeat.run))
        {
            let previous = if repeat.previous.outcome == Outcome::Lost { "lost" } else { "failed" };
            self.runs_repeated.add(previous, 1);
        }
    }
}

impl JobGauge {
    fn text<'a>(&self, values: impl Iterator<Item = (&'a LockName, u64)>, rights: &Rights) -> String {
        let Self { name, help } = self;
        let mut values: Vec<_> = values.filter(|(lock, _)| rights.may_observe(lock.as_str())).collect();
        values.sort_by_cached_key(|(lock, _)| (lock.as_str().matches('/').count(), *lock));
        let mut text = format!("# HELP {name} {help}.\n# TYPE {name} gauge\n");
        for (lock, value) in values.into_iter().take(SERIES_MAX) {
            let lock = lock.as_str().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            // Writing to a string can't fail.
            let _ = writeln!(text, "{name}{{lock=\"{lock}\"}} {value}");
        }
        text
    }
}
