//! Protects a plain file from writes with stale tokens. All writers must run on one host and use this adapter.
//!
//! For a file `data`, `data.marks` has the highest accepted token of each lock (its high-water mark). A write locks `data.lock`
//! (flock), compares the tokens, makes the raised high-water mark durable, and only then changes the data. A crash in between
//! leaves the raised mark and the old data, which is safe: the mark only rejects earlier holders.
//!
//! Programs that write the file directly are not fenced. On some network file systems, `flock` doesn't exclude other hosts.
//!
//! A process that is suspended during a write keeps the file lock. Others get [`FenceError::Busy`], by default after 10 s.

mod marks;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use super::marks::Marks;
use super::{FenceStore, now};
use crate::admit::{HighWaterMark, Step};
use crate::error::FenceError;

/// Time between two attempts to get the lock from another process.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The default time to wait for the file lock while another process has it.
const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// A file and its high-water marks.
#[derive(Debug)]
pub struct FileResource {
    contents: FileContents,
    marks: PathBuf,
    lock: PathBuf,
    lock_timeout: Duration,
    /// Threads of this process wait here, so that only one of them polls the file lock.
    thread_lock: Mutex<()>,
}

/// Access to the content of the file. The closures of `Fence::write` and `Fence::claim_and_read` get it after the token was
/// accepted.
#[derive(Debug)]
pub struct FileContents {
    path: PathBuf,
}

impl FileResource {
    /// Starts to fence a file, which may already exist. Fails if it already has high-water marks.
    pub fn create(path: impl Into<PathBuf>) -> Result<Self, FenceError> {
        let resource = Self::at(path.into());
        let lock = resource.lock()?;
        if exists(&resource.marks)? {
            return Err(FenceError::MarksExist { store: shown(&resource.marks) });
        }
        marks::save(&Marks::default(), &resource.marks)?;
        drop(lock);
        Ok(resource)
    }

    /// Opens a file that was fenced before. Fails if its high-water marks are missing, because they may be lost.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, FenceError> {
        let resource = Self::at(path.into());
        let lock = resource.lock()?;
        marks::load(&resource.marks)?;
        drop(lock);
        Ok(resource)
    }

    /// Sets how long to wait for the file lock while another process has it, before a call fails with `Busy`. The default is 10
    /// s.
    #[must_use]
    pub fn busy_timeout(mut self, timeout: Duration) -> Self {
        self.lock_timeout = timeout;
        self
    }

    /// Reads without a claim. Use it only if you don't write afterwards.
    pub fn read(&self) -> Result<Vec<u8>, FenceError> {
        self.contents.read()
    }

    fn at(path: PathBuf) -> Self {
        Self {
            marks: with_suffix(&path, ".marks"),
            lock: with_suffix(&path, ".lock"),
            contents: FileContents { path },
            lock_timeout: DEFAULT_LOCK_TIMEOUT,
            thread_lock: Mutex::new(()),
        }
    }

    /// Locks the resource until the returned file is closed, or the process dies.
    fn lock(&self) -> Result<File, FenceError> {
        let failed = |source| storage("locking", &self.lock, source);
        let file = OpenOptions::new().create(true).append(true).open(&self.lock).map_err(failed)?;
        let mut waited = Duration::ZERO;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) if waited < self.lock_timeout => thread::sleep(RETRY_INTERVAL),
                Err(TryLockError::WouldBlock) => return Err(FenceError::Busy { path: self.lock.clone() }),
                Err(TryLockError::Error(error)) => return Err(failed(error)),
            }
            waited += RETRY_INTERVAL;
        }
    }
}

impl FenceStore for FileResource {
    type Data<'a> = FileContents;
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        (): (),
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut FileContents) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let _thread_lock = self.thread_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let _lock = self.lock()?;
        let before = marks::load(&self.marks)?;
        let mut marks = before.clone();
        let mark = marks.apply(step)?;
        if marks != before {
            marks::save(&marks, &self.marks)?;
        }
        write(mark, &mut FileContents { path: self.contents.path.clone() })
    }
}

impl FileContents {
    /// Returns the whole content. It is empty if the file doesn't exist yet.
    pub fn read(&self) -> Result<Vec<u8>, FenceError> {
        match fs::read(&self.path) {
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(storage("reading", &self.path, error)),
        }
    }

    /// Replaces the whole content, durably. Readers see either the old or the new content, also after a crash.
    pub fn replace(&mut self, bytes: &[u8]) -> Result<(), FenceError> {
        replace_file(&self.path, bytes)
    }

    /// Appends `bytes`, durably. A crash can leave a part of them; use [`replace`](Self::replace) if that matters.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), FenceError> {
        let failed = |source| storage("appending to", &self.path, source);
        let is_new = !exists(&self.path)?;
        let mut file = OpenOptions::new().create(true).append(true).open(&self.path).map_err(failed)?;
        let before = file.metadata().map_err(failed)?.len();
        if let Err(error) = file.write_all(bytes) {
            // Remove the part that was written. If this fails as well, the first error is still the one to report.
            let _ = file.set_len(before);
            return Err(failed(error));
        }
        file.sync_all().map_err(failed)?;
        if is_new { sync_folder(&self.path) } else { Ok(()) }
    }
}

fn storage(what: &str, path: &Path, source: io::Error) -> FenceError {
    FenceError::storage(format!("{what} {}", path.display()), source)
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn exists(path: &Path) -> Result<bool, FenceError> {
    path.try_exists().map_err(|source| storage("looking for", path, source))
}

/// Replaces a file, durably. The caller has the lock, so one name for the temporary file is enough.
fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), FenceError> {
    let temporary = with_suffix(path, ".new");
    let write = || -> io::Result<()> {
        // An attacker may have created a symbolic link with this name, to redirect the write to another file. So remove whatever
        // is there, and use `create_new`, which never follows a link.
        let _ = fs::remove_file(&temporary);
        let mut file = File::create_new(&temporary)?;
        if let Ok(existing) = fs::metadata(path) {
            file.set_permissions(existing.permissions())?;
        }
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().map_err(|source| storage("replacing", path, source))?;
    sync_folder(path)
}

/// Makes new names and renames in the folder of `path` durable.
fn sync_folder(path: &Path) -> Result<(), FenceError> {
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        Some(_) | None => Path::new("."),
    };
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(|source| storage("syncing", folder, source))
}
