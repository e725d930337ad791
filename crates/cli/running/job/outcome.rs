//! Decides whether a run is whole, and makes its output the current one (docs/fence/buckets.md).

use crate::exit::Exit;
use crate::running::bucket::{BucketError, Content, Publication};
use crate::running::child::Ended;

const ONE_OBJECT: &str = "the command wrote $PALISADE_OUTPUT as one object, but the current run is a folder; write to $PALISADE_OUTPUT/NAME";

/// What has become of the output of a run.
pub(crate) enum Outcome {
    Current(Content),
    Empty,
    /// The run isn't published, for this reason.
    Flawed(&'static str),
    /// The pointer has rejected the token.
    Rejected(BucketError),
}

/// Returns why a run may not be whole.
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

/// Publishes a run that is whole. After an error, the outcome is unknown, and the call can be repeated.
pub(crate) async fn publish(publication: &Publication<'_>, ended: &Ended) -> Result<Outcome, BucketError> {
    if let Some(reason) = flaw(ended) {
        return Ok(Outcome::Flawed(reason));
    }
    let content = match publication.content().await? {
        // The output may have been cleaned away, so only the pointer can say how this run has ended.
        Content::Nothing if publication.is_overtaken().await? => Content::Folder,
        // A job that writes to another path by mistake must not take the data away from its readers.
        Content::Nothing => return Ok(Outcome::Empty),
        Content::Object if publication.replaces_folder() => return Ok(Outcome::Flawed(ONE_OBJECT)),
        content => content,
    };
    match publication.publish().await {
        Ok(()) => Ok(Outcome::Current(content)),
        Err(error) if error.is_rejection() => Ok(Outcome::Rejected(error)),
        Err(error) => Err(error),
    }
}
