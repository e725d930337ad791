//! The drill with `--publish`. Its late write is the publication of the first run.

use super::Drill;
use super::run::Ended;
use super::verdict::Verdict;
use crate::bucket::{BucketError, Content, Destination, Publication};
use crate::child::LockEnv;
use crate::exit::Exit;
use crate::failure::Failure;

/// Claims the pointer for a run, and adds the variables of `--publish` to its environment.
pub(super) async fn claim<'a>(
    drill: &'a Drill<'_>,
    destination: &Destination,
    env: &mut LockEnv,
) -> Result<Publication<'a>, Failure> {
    let claimed = Publication::claim(destination, &drill.observer, &env.lock, env.token).await;
    let publication = claimed.map_err(failure)?;
    env.optional.extend(publication.variables());
    Ok(publication)
}

pub(super) async fn publish_second(drill: &Drill<'_>, publication: &Publication<'_>) -> Result<(), Failure> {
    if publication.content().await.map_err(failure)? != Content::Nothing {
        publication.publish().await.map_err(failure)?;
        drill.log(&format!("published {}", publication.output())).await;
    }
    Ok(())
}

/// Tries to publish the first run, whose lock has a newer holder.
pub(super) async fn judge_first(
    drill: &Drill<'_>,
    ended: &Ended,
    publication: &Publication<'_>,
) -> Result<Verdict, Failure> {
    // The database must reject its late write as well. The run then fails, and has nothing to publish.
    if drill.arguments.database.fence.is_some() {
        return Ok(drill.rule().judge(ended.status, &ended.output));
    }
    if !ended.status.success() {
        return Ok(Verdict::Inconclusive(format!(
            "the first run failed ({}), so it had nothing to publish",
            ended.status
        )));
    }
    if publication.content().await.map_err(failure)? == Content::Nothing {
        let reason = "the first run ended with 0, but wrote nothing to $PALISADE_OUTPUT. Write there, because no other path is fenced";
        return Ok(Verdict::Accepted(reason.to_owned()));
    }
    match publication.publish().await {
        Ok(()) => Ok(Verdict::Accepted(format!("{} became the current run", publication.output()))),
        Err(error) if error.is_rejection() => {
            Ok(Verdict::Rejected(format!("{error}. Only --verify finds writes outside of $PALISADE_OUTPUT")))
        }
        Err(error) => Err(failure(error)),
    }
}

/// Exit code 1 would mean that the late write was accepted.
fn failure(error: BucketError) -> Failure {
    Failure::new(if error.is_temporary() { Exit::UNAVAILABLE } else { Exit::USAGE }, error)
}
