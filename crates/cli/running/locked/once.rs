//! `--schedule` and `--once`: skips the command if it has already succeeded with its key (docs/use/cron.md).

use std::time::Duration;

use palisade_client::{AcquireError, HoldError, LockGuard, OnceRecord, RecordError};
use palisade_core::command::ClusterVersion;
use palisade_core::ids::WallTime;
use palisade_core::job_details::JobOptions;
use palisade_core::recurring::{can_recur, may_be_date};
use palisade_core::runs::CUT_SHORT;
use palisade_host::{Clock, SystemClock};
use tokio::time::timeout;

use super::once_options::DETAIL_BYTES_MAX;
use super::saving::persist;
use super::scheduled::{self, Decision};
use super::work::{Work, not_started};
use super::{LockPlan, Once};
use crate::display::runs;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::running::child::{Ended, Signals};
use crate::running::schedule::now;

/// Maximum time for telling the cluster why a run has failed. This delays the release.
const REPORT_MAX: Duration = Duration::from_secs(1);
/// Maximum time for asking the cluster about the job. This delays the release too.
pub(super) const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// Time between two attempts to acquire the lock again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(work: &Work<'_>, once: &Once, signals: &mut Signals) -> Result<Ended, Failure> {
    let record = match admit(work, once).await {
        Ok(record) => record,
        Err(ended) => {
            report_failure(work, &ended).await;
            return Ok(ended);
        }
    };
    let mut ended = work.run(signals).await?;
    report_failure(work, &ended).await;
    if ended.is_within_hold() && ended.exit == Exit::OK {
        finish(work, once, record, &mut ended, signals).await;
    }
    Ok(ended)
}

/// Returns the record of the job if the command must run. Otherwise the error says how the invocation ends.
async fn admit(work: &Work<'_>, once: &Once) -> Result<OnceRecord, Ended> {
    let mut record = open(work, once).await?;
    match scheduled::decide(work, once, &record).await {
        Decision::Run => return Ok(record),
        Decision::ReplaceEarlyRun => {
            // With the key still recorded, a failure of this run would look like a skipped invocation.
            let removed = record.remove(work.guard(), &once.key).await;
            return removed.map(|()| record).map_err(|error| not_started(format_args!("{error}")));
        }
        Decision::AlreadyDone if work.globals.quiet => {}
        Decision::AlreadyDone => {
            let (name, key) = (&work.plan.display_names, &once.key);
            let options = if once.invocation.is_some() { "--schedule and its options" } else { "the key" };
            say!(
                "palisade: {name} has already run for {key:?}, so the command is skipped; to run it again, replace {options} \
                 with a new key, such as --once rerun-{}",
                now().as_second()
            );
        }
        Decision::Overtaken(reason) => scheduled::skip(work, once, &reason).await,
    }
    Err(Ended::with(Exit::OK))
}

/// Returns the record of the job. The error says why the command doesn't start.
async fn open(work: &Work<'_>, once: &Once) -> Result<OnceRecord, Ended> {
    if once.options != JobOptions::default()
        && let Err(cause) = check_version(work, ClusterVersion::HAS_JOB_DETAILS).await
    {
        if once.options.keeps_keys {
            let ended = not_started(format_args!("--keep-keys would have no effect, because {cause}"));
            return Err(ended.because("--keep-keys needs cluster version 6"));
        }
        say!("palisade: warning: a missing run may not be noticed, because {cause}");
    }
    OnceRecord::open(work.guard()).await.map_err(|error| match error {
        RecordError::OtherCheckpoint(name) => {
            not_started(format_args!("the checkpoint of {name} doesn't come from --once; use another lock"))
                .because("the lock has another checkpoint")
        }
        error => not_started(format_args!("--once needs a checkpoint: {error}"))
            .because("could not create its checkpoint"),
    })
}

/// Fails unless the cluster has at least this version.
pub(super) async fn check_version(work: &Work<'_>, needed: ClusterVersion) -> Result<(), String> {
    let status = work.client.status(true).await;
    let version = status.map_err(|error| format!("the cluster version is unknown: {error}"))?.cluster_version;
    let needed = u32::from(needed.0);
    if version < needed {
        return Err(format!(
            "the cluster version is {version}, but must be {needed}; run `palisade admin upgrade`"
        ));
    }
    Ok(())
}

/// Records a run whose command has exited with 0.
async fn finish(work: &Work<'_>, once: &Once, record: OnceRecord, ended: &mut Ended, signals: &mut Signals) {
    let (name, key) = (&work.plan.display_names, &once.key);
    // A job that cleans up after a signal often exits with 0.
    if ended.interrupted {
        return ended
            .fail(format_args!("{name} was interrupted, so its run for {key:?} doesn't count as done"));
    }
    if ended.has_stopped_unfinished {
        say!(
            "palisade: the run of {name} for {key:?} is cut short; it doesn't count as a success, but won't be retried"
        );
    }
    if let Err(error) = persist(add(work, record, key, ended.has_stopped_unfinished), ended, signals).await {
        ended.fail(format_args!(
            "could not record that {name} has run for {key:?}, so it may run again: {error}"
        ));
        report(work, "the command has succeeded, but its key could not be recorded").await;
    } else if !work.globals.quiet && can_recur(key) && !keeps_keys(work, once).await {
        say!(
            "palisade: the key {key:?} looks as if it can recur, so {name} forgets it 15 min after 32 newer keys; --keep-keys keeps such keys"
        );
    }
}

/// Returns false if the cluster doesn't say it in time.
async fn keeps_keys(work: &Work<'_>, once: &Once) -> bool {
    if once.options.keeps_keys {
        return true;
    }
    let list = timeout(LOOKUP_MAX, runs::read(work.client, work.guard().lock(), 1, 0)).await;
    let is_date = may_be_date(&once.key, WallTime(SystemClock.wall_micros()));
    let job = list.ok().and_then(|list| list.ok()?.job);
    job.is_some_and(|job| job.keeps_keys || (job.keeps_month_keys && is_date))
}

/// Returns the metadata of the hold.
pub(super) fn metadata(plan: &LockPlan<'_>, detail: &str) -> String {
    plan.once.map_or_else(|| plan.metadata.to_owned(), |once| once.metadata(plan.metadata, detail))
}

/// Adds the reason of a failure to the label, for `palisade jobs`. Without it, the run still shows as failed.
async fn report_failure(work: &Work<'_>, ended: &Ended) {
    let detail = match (ended.exit, ended.reason) {
        (Exit::LOST, None) if work.has_reached_time_limit() => {
            "it has reached --hold-max or --progress-timeout".to_owned()
        }
        (Exit::LOST, None) => "its lease or time limit had ended".to_owned(),
        _ if ended.interrupted => "interrupted".to_owned(),
        (_, Some(reason)) => reason.to_owned(),
        (exit, _) if ended.has_failed_to_execute => {
            format!("could not execute the command, exit code {}", exit.code())
        }
        (Exit::OK, _) if ended.has_stopped_unfinished => CUT_SHORT.to_owned(),
        (Exit::OK, _) => return,
        (exit, _) => format!("exit code {}", exit.code()),
    };
    report(work, &detail).await;
}

async fn report(work: &Work<'_>, detail: &str) {
    // The nodes would ignore a label with a longer detail.
    let detail = detail.get(..DETAIL_BYTES_MAX).unwrap_or(detail);
    let _ = timeout(REPORT_MAX, work.guard().set_metadata(&metadata(work.plan, detail))).await;
}

/// Records a run. If the lock is lost before that, it is acquired again, so that at least later starts find the key.
async fn add(work: &Work<'_>, record: OnceRecord, key: &str, is_cut_short: bool) -> anyhow::Result<()> {
    let is_lost = |result: &Result<(), RecordError>| {
        matches!(
            result,
            Err(RecordError::Lost(_)
                | RecordError::NotSaved(HoldError::NotHeld { .. } | HoldError::SessionLost(_)))
        )
    };
    // Without its label, a run that was cut short would count as a success. So the label gets as much time as the key.
    let record_in = async |record: OnceRecord, guard: &LockGuard| {
        if is_cut_short {
            let _ = guard.set_metadata(&metadata(work.plan, CUT_SHORT)).await;
        }
        record.add(guard, key).await
    };
    let mut result = record_in(record, work.guard()).await;
    while is_lost(&result) {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let guard = match work.client.lock(work.guard().lock().as_str()).await {
            Ok(guard) => guard,
            Err(
                AcquireError::Unreachable { .. }
                | AcquireError::Unavailable { .. }
                | AcquireError::SessionLost(_),
            ) => continue,
            Err(error) => return Err(error.into()),
        };
        result = match OnceRecord::open(&guard).await {
            Ok(record) if record.contains(key) => Ok(()),
            Ok(record) => record_in(record, &guard).await,
            Err(error) => Err(error),
        };
    }
    Ok(result?)
}
