//! Locks a file or a directory against other processes.

use std::fs::{File, TryLockError};

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub(crate) struct FileLock(File);

impl FileLock {
    pub(crate) fn try_take(file: File) -> Result<Self, TryLockError> {
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for FileLock {
    /// Closing the file isn't enough. If another thread starts a process, the child shares the lock until it calls `exec`.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_ends_although_a_child_still_has_the_file() {
        let take =
            || FileLock::try_take(File::open(std::env::current_exe().expect("a path")).expect("a file"));
        let lock = take().expect("nobody has the lock");
        let _copy_of_a_child = lock.0.try_clone().expect("a descriptor");
        assert!(matches!(take(), Err(TryLockError::WouldBlock)));
        drop(lock);
        assert!(take().is_ok());
    }
}
