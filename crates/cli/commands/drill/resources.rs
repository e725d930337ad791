//! Judges each resource of a drill by what the drill has seen of it.
//!
//! The exit code of the first run is one witness for all its writes. So it can't say which resource has rejected or accepted one.

use super::Drill;
use super::run::Ended;
use super::verdict::Verdict;
use crate::running::bucket::{BucketError, Content, Publication};
use crate::running::job::{self, Outcome};
use crate::running::postgres::LateWork;

/// Drivers print these texts after rejections that PostgreSQL doesn't count: by a function, or because of an old snapshot.
pub(super) const DATABASE_ERRORS: [&str; 2] = ["palisade: stale token", "could not serialize access"];

/// Judges a database in which both runs have claimed.
pub(super) fn database(drill: &Drill<'_>, first: &Ended, seen: LateWork) -> Verdict {
    let rule = drill.rule();
    let has_printed_error = DATABASE_ERRORS.iter().any(|text| first.printed.contains(*text));
    let has_rejected = seen.has_rejected || has_printed_error;
    let doubt = |reason: &str| Verdict::Inconclusive(reason.to_owned());
    match rule.judge_run(first) {
        verdict @ Verdict::Rejected(_) if rule.is_given() => verdict,
        Verdict::Rejected(_) if has_rejected || seen.has_ended_session => Verdict::Rejected(format!(
            "PostgreSQL {}. Only --verify finds writes to tables that aren't protected",
            if has_rejected { "rejected a write of the first run" } else { "ended the session of the first run" }
        )),
        Verdict::Rejected(_) => Verdict::Inconclusive(format!(
            "the first run failed ({}), but the drill saw no rejection in PostgreSQL. If that was one, add --rejected-output",
            first.status
        )),
        Verdict::Accepted(_) if has_rejected => doubt(
            "PostgreSQL rejected a write of the first run, but that run ended with 0. Let it fail after an error, so that it stops writing",
        ),
        Verdict::Accepted(_) if seen.has_committed == Some(false) => doubt(
            "the first run wrote nothing to PostgreSQL after it continued. Freeze it before its write, with --after or --when",
        ),
        Verdict::Accepted(_) if drill.arguments.publish.is_some() => doubt(
            "the first run ended with 0, and PostgreSQL rejected nothing. Either it had no write left, or its table isn't protected",
        ),
        Verdict::Accepted(_) => Verdict::Accepted(
            "the first run continued and ended with 0, and PostgreSQL rejected nothing. Its table isn't protected, or its connection has no token"
                .to_owned(),
        ),
        verdict => verdict,
    }
}

/// What the drill knows besides the end of the first run, when it judges the bucket.
#[derive(Clone, Copy)]
pub(super) struct Circumstances {
    pub(super) has_second_published: bool,
    /// Another resource has rejected the first run, which explains a failure.
    pub(super) is_rejected_elsewhere: bool,
}

/// Tries to publish the first run, whose lock has a newer holder.
pub(super) async fn bucket(
    first: &Ended,
    publication: &Publication<'_>,
    known: Circumstances,
) -> Result<Verdict, BucketError> {
    let has_output = publication.content().await? != Content::Nothing;
    let has_succeeded = first.status.success();
    if !has_output && !known.has_second_published && (has_succeeded || known.is_rejected_elsewhere) {
        let reason = "the second run ended with 0, but wrote nothing to $PALISADE_OUTPUT. Write there, because no other path is fenced";
        return Ok(Verdict::Unfenced(reason.to_owned()));
    }
    if !has_output && has_succeeded {
        let reason = "the first run ended with 0, but its $PALISADE_OUTPUT is empty. It wrote elsewhere, or a cleanup removed its output";
        return Ok(Verdict::Inconclusive(reason.to_owned()));
    }
    let outcome = match job::publish(publication, &first.end).await? {
        // `palisade lock` wouldn't publish this run, so the drill only presents its token.
        Outcome::Flawed(_) if !has_succeeded && known.is_rejected_elsewhere => match publication
            .present()
            .await
        {
            Ok(()) => {
                return Ok(Verdict::Accepted("the pointer accepted the token of the first run".to_owned()));
            }
            Err(error) if error.is_rejection() => Outcome::Rejected(error),
            Err(error) => return Err(error),
        },
        outcome => outcome,
    };
    Ok(match outcome {
        Outcome::Current(_) => Verdict::Accepted(format!("{} became the current run", publication.output())),
        Outcome::Rejected(error) => {
            Verdict::Rejected(format!("{error}. Only --verify finds writes outside of $PALISADE_OUTPUT"))
        }
        Outcome::Empty => Verdict::Inconclusive("the output of the first run has disappeared".to_owned()),
        Outcome::Flawed(reason) => Verdict::Inconclusive(format!(
            "the first run ({}) had nothing to publish, because {reason}",
            first.status
        )),
    })
}
