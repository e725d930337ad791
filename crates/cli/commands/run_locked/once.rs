//! `--once KEY`: skips the command if it has already succeeded with this key (docs/use/cron.md).
//!
//! The checkpoint of the lock is a JSON list of the keys that have succeeded, the oldest first.

use palisade_core::limits::PAYLOAD_BYTES_MAX;
use serde_json::json;

use super::work::{Work, not_started};
use crate::child::{Ended, Signals};
use crate::commands::Failure;
use crate::exit::Exit;

const KEYS_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 100;

/// Checks the value of `--once`.
pub(in crate::commands) fn once_key(text: &str) -> Result<String, String> {
    // An unset variable in a script would otherwise make the job run once and never again.
    if text.trim().is_empty() {
        return Err("the key is empty".to_owned());
    }
    if text.len() > KEY_BYTES_MAX {
        return Err(format!("the key must have at most {KEY_BYTES_MAX} bytes, but has {}", text.len()));
    }
    if text.contains(char::is_control) {
        return Err("the key has a line break or another control character".to_owned());
    }
    Ok(text.to_owned())
}

pub(super) async fn run(work: &Work<'_>, key: &str, signals: &mut Signals) -> Result<Ended, Failure> {
    let name = &work.plan.display_names;
    let keys: Vec<String> = match work.guard().checkpoint().map(serde_json::from_str) {
        Some(Ok(keys)) => keys,
        Some(Err(_)) => {
            let error = format!("the checkpoint of {name} doesn't come from --once; use another lock");
            return Ok(not_started(error));
        }
        // If the cluster has no room for another checkpoint, fail before the job runs. Afterwards, each machine would repeat it.
        None => match work.save_checkpoint("[]").await {
            Ok(()) => Vec::new(),
            Err(error) => return Ok(not_started(error.context("--once needs a checkpoint"))),
        },
    };
    if keys.iter().any(|done| done == key) {
        if !work.globals.quiet {
            say!("palisade: {name} has already run for {key:?}, so the command is skipped");
        }
        return Ok(Ended { exit: Exit::OK, survivors: 0, interrupted: false });
    }
    let mut ended = work.run(signals).await?;
    if ended.is_within_hold()
        && ended.exit == Exit::OK
        && let Err(error) = work.save_checkpoint(&with_key(keys, key)).await
    {
        ended.fail(format_args!(
            "could not record that {name} has run for {key:?}, so it may run again: {error}"
        ));
    }
    Ok(ended)
}

/// Returns the checkpoint with one more key. Keys with many quotes need more room, so then fewer are kept.
fn with_key(mut keys: Vec<String>, key: &str) -> String {
    keys.push(key.to_owned());
    while keys.len() > KEYS_MAX || json!(keys).to_string().len() > PAYLOAD_BYTES_MAX {
        keys.remove(0);
    }
    json!(keys).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_100_runs(key: impl Fn(usize) -> String) -> Vec<String> {
        (0..100).fold(Vec::new(), |keys, run| serde_json::from_str(&with_key(keys, &key(run))).unwrap())
    }

    #[test]
    fn the_newest_keys_that_fit_are_kept() {
        let long = |run| format!("{run:0100}");
        assert_eq!(after_100_runs(long), (68..100).map(long).collect::<Vec<_>>());
        let quoted = |run| format!("{run:\"<100}");
        assert_eq!(after_100_runs(quoted), (80..100).map(quoted).collect::<Vec<_>>());
    }
}
