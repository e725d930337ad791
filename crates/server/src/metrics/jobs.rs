//! Writes the time of each job's last success. This is the only metric with the names of locks, so it needs the right to observe them.

use std::fmt::Write;

use palisade_core::jobs::JobSummary;
use palisade_core::rights::Rights;

const NAME: &str = "palisade_job_last_success_timestamp_seconds";
/// Maximum number of series. Names with few slashes win, so that `invoices/CUSTOMER` does not push out `nightly`.
const SERIES_MAX: usize = 500;

pub(super) fn last_successes(mut jobs: Vec<JobSummary<'_>>, rights: &Rights) -> String {
    jobs.retain(|job| rights.may_observe(job.lock.as_str()));
    jobs.sort_by_cached_key(|job| (job.lock.as_str().matches('/').count(), job.lock));
    let mut text = format!(
        "# HELP {NAME} End time of the last run that succeeded and was not cut short; 0 if none is known.\n# TYPE {NAME} gauge\n"
    );
    for job in jobs.into_iter().take(SERIES_MAX) {
        let lock = job.lock.as_str().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let seconds = job.last_success.map_or(0, |run| run.hold.ended_at.0 / 1_000_000);
        // Writing to a string can't fail.
        let _ = writeln!(text, "{NAME}{{lock=\"{lock}\"}} {seconds}");
    }
    text
}
