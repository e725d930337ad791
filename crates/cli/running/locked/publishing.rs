//! `--publish`: publishes a run through an outage of the store, and tells the user what has become of it.

use anyhow::anyhow;
use tokio::time::sleep;

use super::RETRY_INTERVAL;
use super::saving::persist_at;
use super::work::Work;
use crate::exit::Exit;
use crate::running::bucket::{BucketError, Content, Publication};
use crate::running::child::{Ended, Signals};
use crate::running::job::{self, Outcome};

/// Publishes a run that is whole, and returns whether it did. Otherwise the exit code stays 0 only for a run without output.
pub(super) async fn finish(
    work: &Work<'_>,
    publication: &Publication<'_>,
    ended: &mut Ended,
    signals: &mut Signals,
) -> bool {
    let output = publication.output();
    let outcome = publish(publication, ended, signals).await;
    if ended.exit == Exit::OK {
        ended.reason = reason(&outcome);
    }
    let empty = format!("the command wrote nothing to $PALISADE_OUTPUT ({output}), so nothing is published");
    match &outcome {
        Ok(Outcome::Current(Content::Folder)) if work.globals.quiet || work.plan.is_silent => {}
        Ok(Outcome::Current(Content::Folder)) => say!("palisade: published {output}"),
        Ok(Outcome::Current(_)) => say!(
            "palisade: warning: published {output} as one object; readers of a folder need $PALISADE_OUTPUT/NAME"
        ),
        Ok(Outcome::Empty) if work.plan.once.is_some() => ended.fail(format_args!(
            "{empty}, and the run doesn't count as done; for an empty result, write a marker file"
        )),
        Ok(Outcome::Empty) => say!("palisade: warning: {empty}"),
        Ok(Outcome::Flawed(reason)) => ended.fail(format_args!("{output} isn't published, because {reason}")),
        Ok(Outcome::Rejected(error)) => {
            say!("palisade: {output} isn't published: {error}");
            ended.exit = Exit::LOST;
        }
        Err(error) => ended.fail(format_args!(
            "could not publish {output}: {error:#}; `palisade bucket current` shows whether a request got through"
        )),
    }
    matches!(outcome, Ok(Outcome::Current(_)))
}

/// Returns why a run fails whose command has succeeded.
fn reason(outcome: &anyhow::Result<Outcome>) -> Option<&'static str> {
    match outcome {
        Ok(Outcome::Current(_)) => None,
        Ok(Outcome::Empty) => Some("the command wrote nothing to $PALISADE_OUTPUT"),
        // Advice follows a semicolon.
        Ok(Outcome::Flawed(reason)) => reason.split(';').next(),
        Ok(Outcome::Rejected(_)) => Some("the bucket has a newer token"),
        Err(_) => Some("could not publish in the bucket"),
    }
}

async fn publish(
    publication: &Publication<'_>,
    ended: &mut Ended,
    signals: &mut Signals,
) -> anyhow::Result<Outcome> {
    // A signal during the publication doesn't make the run less whole.
    let of_command = ended.clone();
    let mut last_error = None;
    let publishing = async {
        loop {
            match job::publish(publication, &of_command).await {
                Err(error) if error.may_pass() => last_error = Some(error),
                result => return Ok(result?),
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    let result = persist_at("the bucket", publishing, ended, signals).await;
    match (result, last_error) {
        (Err(timeout), Some(cause)) if !timeout.is::<BucketError>() => Err(anyhow!("{timeout} ({cause})")),
        (result, _) => result,
    }
}
