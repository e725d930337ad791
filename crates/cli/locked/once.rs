//! `--once KEY`: skips the command if it has already succeeded with this key (docs/use/cron.md).

use std::time::Duration;

use palisade_client::{AcquireError, HoldError, LockGuard, OnceRecord, RecordError};
use palisade_core::runs::{CUT_SHORT, Label};
use tokio::time::timeout;

use super::LockPlan;
use super::saving::persist;
use super::work::{Work, not_started};
use crate::child::{Ended, Signals};
use crate::exit::Exit;
use crate::failure::Failure;

/// Maximum time for telling the cluster why a run has failed. This delays the release.
const REPORT_MAX: Duration = Duration::from_secs(1);
/// Time between two attempts to acquire the lock again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the value of `--once`.
pub(crate) fn once_key(text: &str) -> Result<String, String> {
    OnceRecord::check_key(text).map(|()| text.to_owned())
}

pub(super) async fn run(work: &Work<'_>, key: &str, signals: &mut Signals) -> Result<Ended, Failure> {
    let name = &work.plan.display_names;
    let record = match OnceRecord::open(work.guard()).await {
        Ok(record) => record,
        Err(RecordError::OtherCheckpoint(_)) => {
            let error = format!("the checkpoint of {name} doesn't come from --once; use another lock");
            report(work, "the lock has another checkpoint").await;
            return Ok(not_started(error));
        }
        Err(error) => {
            report(work, "could not create its checkpoint").await;
            return Ok(not_started(format_args!("--once needs a checkpoint: {error}")));
        }
    };
    if record.contains(key) {
        if !work.globals.quiet {
            say!("palisade: {name} has already run for {key:?}, so the command is skipped");
        }
        return Ok(Ended::with(Exit::OK));
    }
    let mut ended = work.run(signals).await?;
    report_failure(work, &ended).await;
    if !ended.is_within_hold() || ended.exit != Exit::OK {
        return Ok(ended);
    }
    if ended.has_stopped_unfinished && !ended.interrupted {
        say!(
            "palisade: the run of {name} for {key:?} is cut short; it counts as no success, but isn't repeated"
        );
    }
    // A job that cleans up after a signal often exits with 0.
    if ended.interrupted {
        ended.fail(format_args!("{name} was interrupted, so its run for {key:?} doesn't count as done"));
    } else if let Err(error) =
        persist(add(work, record, key, ended.has_stopped_unfinished), &mut ended, signals).await
    {
        ended.fail(format_args!(
            "could not record that {name} has run for {key:?}, so it may run again: {error}"
        ));
    }
    Ok(ended)
}

/// Returns the metadata of the hold. With `--once`, it has the label from which the cluster learns the key.
pub(super) fn metadata(plan: &LockPlan<'_>, detail: &str) -> String {
    plan.once.map_or_else(|| plan.metadata.to_owned(), |key| Label { key, detail }.append_to(plan.metadata))
}

/// Adds the reason of a failure to the label, for `palisade why`. Without it, the run still shows as failed.
async fn report_failure(work: &Work<'_>, ended: &Ended) {
    let detail = match ended.exit {
        Exit::LOST => "its lease or time limit had ended".to_owned(),
        _ if ended.interrupted => "interrupted".to_owned(),
        Exit::OK if ended.has_stopped_unfinished => CUT_SHORT.to_owned(),
        Exit::OK => return,
        exit => format!("exit code {}", exit.code()),
    };
    report(work, &detail).await;
}

async fn report(work: &Work<'_>, detail: &str) {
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
