//! Locks the file `data.lock` (flock), so that one process at a time checks a token and writes.

use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::{shown, storage};
use crate::adapters::busy::BusyWait;
use crate::error::FenceError;

/// The lock of a resource. It ends when this value is dropped, or when the process dies.
#[derive(Debug)]
pub(super) struct FileLock {
    file: File,
    path: PathBuf,
}

/// Creates the lock file, unless it exists.
pub(super) fn create(path: &Path) -> Result<(), FenceError> {
    let created = OpenOptions::new().create(true).append(true).open(path);
    created.map(drop).map_err(|source| storage("creating", path, source))
}

impl FileLock {
    /// Takes this process's mutex and the file lock. Only the wait for another process counts toward the timeout.
    pub(super) fn acquire<'a>(
        path: &Path,
        threads: &'a Mutex<()>,
        timeout: Duration,
    ) -> Result<(MutexGuard<'a, ()>, Self), FenceError> {
        let mut wait = BusyWait::default();
        let mut opened = None;
        loop {
            let turn = threads.lock().unwrap_or_else(PoisonError::into_inner);
            let file = opened.map_or_else(|| OpenOptions::new().append(true).open(path), Ok);
            let file = file.map_err(|error| failed(path, error))?;
            match file.try_lock() {
                Ok(()) => {
                    let lock = Self { file, path: path.to_owned() };
                    return lock.check().map(|()| (turn, lock));
                }
                Err(TryLockError::WouldBlock) if wait.is_within(timeout) => opened = Some(file),
                Err(TryLockError::WouldBlock) => return Err(FenceError::Busy { path: path.to_owned() }),
                Err(TryLockError::Error(error)) => return Err(failed(path, error)),
            }
            drop(turn);
            wait.pause();
        }
    }

    /// Fails if somebody has deleted or replaced the lock file. Another process could then have a lock as well.
    pub(super) fn check(&self) -> Result<(), FenceError> {
        let named = fs::metadata(&self.path).map_err(|error| failed(&self.path, error))?;
        let locked = self.file.metadata().map_err(|error| failed(&self.path, error))?;
        if identity(&named) == identity(&locked) {
            return Ok(());
        }
        let reason = "it was replaced while this process had locked it".to_owned();
        Err(FenceError::Damaged { store: shown(&self.path), reason })
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing isn't enough if a child process has inherited the descriptor.
        let _ = self.file.unlock();
    }
}

#[cfg(unix)]
fn identity(file: &Metadata) -> impl Eq {
    use std::os::unix::fs::MetadataExt;
    (file.dev(), file.ino())
}

#[cfg(not(unix))]
fn identity(file: &Metadata) -> impl Eq {
    file.created().ok()
}

fn failed(path: &Path, error: io::Error) -> FenceError {
    if error.kind() != io::ErrorKind::NotFound {
        return storage("locking", path, error);
    }
    let reason =
        "it was deleted; end all writers, including suspended ones, and then create it as an empty file";
    FenceError::Damaged { store: shown(path), reason: reason.to_owned() }
}
