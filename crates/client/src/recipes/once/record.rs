//! Reads and writes the keys with which a job has succeeded. They are the checkpoint of its lock: a JSON list, the oldest first.

use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_core::limits::PAYLOAD_BYTES_MAX;
use serde_json::json;

use crate::driver::pause::LockLost;
use crate::error::HoldError;
use crate::holding::guard::LockGuard;

const KEYS_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 100;

/// The record of a lock. It is public only because `palisade lock --once` uses it.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct OnceRecord {
    keys: Vec<String>,
}

/// The reason why the record of a job could not be read or saved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The lock has a checkpoint that isn't a list of keys.
    #[error("the checkpoint of {0} doesn't come from `once`; use another lock")]
    OtherCheckpoint(LockName),
    /// The holder can no longer rely on its lock.
    #[error(transparent)]
    Lost(#[from] LockLost),
    /// The cluster didn't confirm the new checkpoint.
    #[error("could not save the checkpoint: {0}")]
    NotSaved(#[from] HoldError),
}

impl OnceRecord {
    /// The time for which a finished job tries to save its record. It is the same in all clients.
    pub const PATIENCE: Duration = Duration::from_secs(300);

    /// Returns why a text can't be a key.
    pub fn check_key(key: &str) -> Result<(), String> {
        // An unset variable would otherwise make the job run once and never again.
        if key.trim().is_empty() {
            return Err("the key is empty".to_owned());
        }
        if key.len() > KEY_BYTES_MAX {
            return Err(format!("the key must have at most {KEY_BYTES_MAX} bytes, but has {}", key.len()));
        }
        if key.contains(char::is_control) {
            return Err("the key has a line break or another control character".to_owned());
        }
        Ok(())
    }

    /// Returns the text that is the same in each attempt of a run.
    pub fn idempotency_key(lock: &LockName, key: &str) -> String {
        format!("{lock}:{key}")
    }

    /// Returns the record of a held lock, and creates it if there is none.
    pub async fn open(guard: &LockGuard) -> Result<Self, RecordError> {
        if let Some(checkpoint) = guard.checkpoint() {
            return Self::parse(checkpoint).ok_or_else(|| RecordError::OtherCheckpoint(guard.lock().clone()));
        }
        // If the cluster has no room for another checkpoint, fail before the job runs. Afterwards, each machine would repeat it.
        save(guard, "[]").await?;
        Ok(Self::default())
    }

    /// Returns whether the job has succeeded with this key.
    pub fn contains(&self, key: &str) -> bool {
        self.keys.iter().any(|done| done == key)
    }

    /// Returns the keys with which the job has last succeeded, the oldest first.
    pub fn keys(&self) -> &[String] {
        &self.keys
    }

    /// Takes back a key, so that the job runs for it again.
    pub async fn remove(&mut self, guard: &LockGuard, key: &str) -> Result<(), RecordError> {
        self.keys.retain(|done| done != key);
        save(guard, &json!(self.keys).to_string()).await
    }

    /// Records that the job has succeeded with this key. During an outage, this waits without a limit.
    pub async fn add(self, guard: &LockGuard, key: &str) -> Result<(), RecordError> {
        Ok(guard.save_result(&self.with_key(key)).await?)
    }

    fn parse(checkpoint: &str) -> Option<Self> {
        Some(Self { keys: serde_json::from_str(checkpoint).ok()? })
    }

    /// Returns the checkpoint with one more key. Keys with many quotes need more room, so then fewer are kept.
    fn with_key(self, key: &str) -> String {
        let mut keys = self.keys;
        keys.push(key.to_owned());
        while keys.len() > KEYS_MAX || json!(keys).to_string().len() > PAYLOAD_BYTES_MAX {
            keys.remove(0);
        }
        json!(keys).to_string()
    }
}

async fn save(guard: &LockGuard, checkpoint: &str) -> Result<(), RecordError> {
    guard.ensure_held()?;
    Ok(guard.save_checkpoint(checkpoint).await?)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn cases(section: &str) -> Vec<Value> {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/vectors.json");
        let text = std::fs::read_to_string(path).expect("the file exists");
        let vectors: Value = serde_json::from_str(&text).expect("JSON");
        let cases = vectors[section]["cases"].as_array().expect("a list");
        assert!(!cases.is_empty());
        cases.clone()
    }

    fn text<'a>(case: &'a Value, field: &str) -> &'a str {
        case[field].as_str().expect("a text")
    }

    #[test]
    fn keys_match_the_vectors() {
        for case in cases("once_keys") {
            let key = text(&case, "text").repeat(case["times"].as_u64().expect("a number") as usize);
            assert_eq!(case["valid"], OnceRecord::check_key(&key).is_ok(), "{case}");
        }
    }

    #[test]
    fn records_match_the_vectors() {
        for case in cases("once_records") {
            let key = text(&case, "key");
            let record = match text(&case, "checkpoint") {
                "" => Some(OnceRecord::default()),
                checkpoint => OnceRecord::parse(checkpoint),
            };
            match record {
                None => assert_eq!(case["do"], "refuse", "{case}"),
                Some(record) if record.contains(key) => assert_eq!(case["do"], "skip", "{case}"),
                Some(record) => assert_eq!(case["saved"], record.with_key(key), "{case}"),
            }
        }
    }

    #[test]
    fn the_newest_keys_that_fit_are_kept() {
        for case in cases("once_limits") {
            let fill = text(&case, "fill");
            let key = |run: u64| format!("{run}{}", fill.repeat((100 - run.to_string().len()) / fill.len()));
            let mut record = OnceRecord::default();
            for run in 0..100 {
                record = OnceRecord::parse(&record.with_key(&key(run))).expect("a list");
            }
            let oldest = 100 - case["kept"].as_u64().expect("a number");
            assert_eq!(record.keys, (oldest..100).map(key).collect::<Vec<_>>(), "{case}");
        }
    }
}
