//! Runs a job unless it has already succeeded with the same key, on any machine (docs/use/cron.md).

mod record;

use std::fs::OpenOptions;
use std::io::Write;
use std::ops::Deref;

use palisade_core::mode::Mode;
use palisade_core::runs::Label;

pub use self::record::{OnceRecord, RecordError};
use crate::client::Client;
use crate::error::{AcquireError, HoldError};
use crate::holding::guard::LockGuard;
use crate::holding::lock::AcquireBuilder;

/// One attempt of a job: the [`LockGuard`] of its lock, and its idempotency key.
#[derive(Debug)]
pub struct Run {
    guard: LockGuard,
    idempotency_key: String,
}

impl Run {
    /// Returns `NAME:KEY`, which is the same if the job has to be repeated. Pass it to services that can't check tokens.
    pub fn idempotency_key(&self) -> &str {
        &self.idempotency_key
    }

    /// Returns the guard, which a fence checks.
    pub fn guard(&self) -> &LockGuard {
        &self.guard
    }
}

impl Deref for Run {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}

/// The reason why a job isn't recorded as done. `E` is the error of the job.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OnceError<E> {
    /// The job didn't start, because the lock was not acquired. An invalid key gives `BadArgument`.
    #[error("{0}")]
    NotAcquired(AcquireError),
    /// The job didn't start, because its record is unusable.
    #[error("could not start the job: {0}")]
    NotStarted(RecordError),
    /// The job has failed, so the next call with this key repeats it.
    #[error("{0}")]
    Failed(E),
    /// The job has succeeded, but may run again.
    #[error("could not record that the job has run, so it may run again: {0}")]
    NotRecorded(RecordError),
}

impl Client {
    /// Runs a job under the lock `name`, unless it has already succeeded with this key. For options such as a timeout, use
    /// [`AcquireBuilder::once`], which has the details.
    ///
    /// # Errors
    ///
    /// See [`OnceError`].
    pub async fn once<T, E>(
        &self,
        name: &str,
        key: &str,
        job: impl AsyncFnOnce(&Run) -> Result<T, E>,
    ) -> Result<Option<T>, OnceError<E>> {
        self.lock(name).once(key, job).await
    }
}

impl AcquireBuilder {
    /// Acquires the lock, runs `job`, records `key`, and releases the lock. Returns `None` without running the job if the key has
    /// succeeded before. `palisade lock --once` and the other clients use the same record.
    ///
    /// Nothing is recorded if the job fails or panics, if the lock is lost, or if you drop the future during the job. A lost lock
    /// doesn't interrupt the job, so use `run.check()` or `run.lost()`. If the cluster is unreachable after the job, this tries for
    /// up to 5 min to record the key.
    ///
    /// # Errors
    ///
    /// See [`OnceError`].
    pub async fn once<T, E>(
        mut self,
        key: &str,
        job: impl AsyncFnOnce(&Run) -> Result<T, E>,
    ) -> Result<Option<T>, OnceError<E>> {
        self.check_once(key)
            .map_err(|message| OnceError::NotAcquired(AcquireError::BadArgument { message }))?;
        self.spec.metadata = Label { key, detail: "" }.append_to(&self.spec.metadata);
        self.spec.is_job = true;
        let guard = self.acquire().await.map_err(OnceError::NotAcquired)?;
        let run = Run { idempotency_key: OnceRecord::idempotency_key(guard.lock(), key), guard };
        let result = run_unless_recorded(&run, key, job).await;
        // The result is final, and the client repeats a release that has no response.
        let _ = run.guard.release().await;
        result
    }

    fn check_once(&self, key: &str) -> Result<(), String> {
        if self.spec.parts.iter().any(|part| part.capacity > 1 || part.mode == Mode::Shared) {
            return Err("`once` needs an exclusive lock with one slot".to_owned());
        }
        OnceRecord::check_key(key)
    }
}

async fn run_unless_recorded<T, E>(
    run: &Run,
    key: &str,
    job: impl AsyncFnOnce(&Run) -> Result<T, E>,
) -> Result<Option<T>, OnceError<E>> {
    let record = OnceRecord::open(run).await.map_err(OnceError::NotStarted)?;
    if record.contains(key) {
        note_skip_in_tests(run.guard.lock().as_str(), key);
        return Ok(None);
    }
    run.ensure_held().map_err(|lost| OnceError::NotStarted(lost.into()))?;
    let value = job(run).await.map_err(OnceError::Failed)?;
    // A job that has noticed the loss may have returned early.
    run.ensure_held().map_err(|lost| OnceError::NotRecorded(lost.into()))?;
    let recorded = tokio::time::timeout(OnceRecord::PATIENCE, record.add(run, key)).await;
    let unavailable = |_| Err(HoldError::Unavailable { last: "no response".to_owned() }.into());
    recorded.unwrap_or_else(unavailable).map_err(OnceError::NotRecorded)?;
    Ok(Some(value))
}

/// The tests of one run share their cluster, so a test may find its job done. `palisade dev` prints this file at the end.
fn note_skip_in_tests(name: &str, key: &str) {
    let Some(path) = std::env::var_os("PALISADE_TEST_NOTES") else { return };
    let line = format!(
        "palisade: in this test run, the job {name} was skipped, because it had already succeeded with the key {key}; \
         if another test did that, give each test its own key\n"
    );
    // The note must not change the result of a test.
    let _ = OpenOptions::new().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
}
