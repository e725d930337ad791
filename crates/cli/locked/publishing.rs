//! `--publish`: decides whether the run of a command becomes the current one (docs/fence/buckets.md).

use anyhow::anyhow;
use tokio::time::sleep;

use super::RETRY_INTERVAL;
use super::saving::persist_at;
use super::work::Work;
use crate::bucket::{BucketError, Content, Publication};
use crate::child::{Ended, Signals};
use crate::exit::Exit;

/// Publishes a run that is whole, and returns whether it did. Otherwise the exit code stays 0 only for a run without output.
pub(super) async fn finish(
    work: &Work<'_>,
    publication: &Publication<'_>,
    ended: &mut Ended,
    signals: &mut Signals,
) -> bool {
    let output = publication.output();
    if let Some(reason) = flaw(ended) {
        ended.fail(format_args!("{output} isn't published, because {reason}"));
        return false;
    }
    let content = match publish(publication, ended, signals).await {
        Ok(content) => content,
        Err(error) if error.downcast_ref().is_some_and(BucketError::is_rejection) => {
            say!("palisade: {output} isn't published: {error}");
            ended.exit = Exit::LOST;
            return false;
        }
        Err(error) => {
            ended.fail(format_args!("could not publish {output}: {error:#}; `palisade bucket current` shows whether a request got through"));
            return false;
        }
    };
    let empty = format!("the command wrote nothing to $PALISADE_OUTPUT ({output}), so nothing is published");
    match content {
        Content::Nothing if work.plan.once.is_some() => {
            ended.fail(format_args!(
                "{empty}, and the run doesn't count as done; for an empty result, write a marker file"
            ));
        }
        Content::Nothing => say!("palisade: warning: {empty}"),
        Content::Object => say!(
            "palisade: warning: published {output} as one object; readers of a folder need $PALISADE_OUTPUT/NAME"
        ),
        Content::Folder if work.globals.quiet || work.plan.is_silent => {}
        Content::Folder => say!("palisade: published {output}"),
    }
    content != Content::Nothing
}

/// Repeats the publication through an outage of the store.
async fn publish(
    publication: &Publication<'_>,
    ended: &mut Ended,
    signals: &mut Signals,
) -> anyhow::Result<Content> {
    let mut last_error = None;
    let publishing = async {
        loop {
            match attempt(publication).await {
                Err(error) if error.is_temporary() => last_error = Some(error),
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

/// Returns why the run may not be whole.
fn flaw(ended: &Ended) -> Option<&'static str> {
    match ended.exit {
        Exit::LOST => Some("the lock was lost"),
        // A job that cleans up after a signal often exits with 0.
        _ if ended.interrupted => Some("the command was interrupted"),
        Exit::OK if ended.has_stopped_unfinished || ended.survivors > 0 => {
            Some("processes of the command didn't end by themselves")
        }
        Exit::OK => None,
        _ => Some("the command has failed"),
    }
}

async fn attempt(publication: &Publication<'_>) -> Result<Content, BucketError> {
    let content = match publication.content().await? {
        // The output may have been cleaned away, so only the pointer can say how this run has ended.
        Content::Nothing if publication.is_overtaken().await? => Content::Folder,
        content => content,
    };
    // A job that writes to another path by mistake must not take the data away from its readers.
    if content != Content::Nothing {
        publication.publish().await?;
    }
    Ok(content)
}
