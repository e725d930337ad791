//! `--once KEY`: skips the command if it has already succeeded with this key (docs/use/cron.md).

use palisade_client::{OnceRecord, RecordError};

use super::work::{Work, not_started};
use crate::child::{Ended, Signals};
use crate::commands::Failure;
use crate::exit::Exit;

/// Checks the value of `--once`.
pub(in crate::commands) fn once_key(text: &str) -> Result<String, String> {
    OnceRecord::check_key(text).map(|()| text.to_owned())
}

pub(super) async fn run(work: &Work<'_>, key: &str, signals: &mut Signals) -> Result<Ended, Failure> {
    let name = &work.plan.display_names;
    let record = match OnceRecord::open(work.guard()).await {
        Ok(record) => record,
        Err(RecordError::OtherCheckpoint(_)) => {
            let error = format!("the checkpoint of {name} doesn't come from --once; use another lock");
            return Ok(not_started(error));
        }
        Err(error) => return Ok(not_started(format_args!("--once needs a checkpoint: {error}"))),
    };
    if record.contains(key) {
        if !work.globals.quiet {
            say!("palisade: {name} has already run for {key:?}, so the command is skipped");
        }
        return Ok(Ended { exit: Exit::OK, survivors: 0, interrupted: false });
    }
    let mut ended = work.run(signals).await?;
    if ended.is_within_hold()
        && ended.exit == Exit::OK
        && let Err(error) = record.add(work.guard(), key).await
    {
        ended.fail(format_args!(
            "could not record that {name} has run for {key:?}, so it may run again: {error}"
        ));
    }
    Ok(ended)
}
