//! Protects a plain file from writes with stale tokens. All writers must run on one host and use this adapter.
//!
//! For a file `data`, `data.marks` has the highest accepted token of each lock (its high-water mark). A write locks `data.lock`
//! (flock), compares the tokens, makes the raised high-water mark durable, and only then changes the data. A crash in between
//! leaves the raised mark and the old data, which is safe: the mark only rejects earlier holders.
//!
//! Programs that write the file directly are not fenced. On some network file systems, `flock` doesn't exclude other hosts.
//!
//! A process that is suspended during a write keeps the file lock. Others get [`FenceError::Busy`], by default after 10 s. Never
//! delete `data.lock`: a new file would have a lock of its own. So only `create` creates it.
//!
#![cfg_attr(not(doctest), doc = include_str!("file.md"))]

mod lock;
mod marks;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use self::lock::FileLock;
use super::marks::Marks;
use super::{FenceStore, folders, now};
use crate::admit::{Change, HighWaterMark, Step};
use crate::error::FenceError;

/// The default time to wait for the file lock while another process has it.
const DEFAULT_LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of symbolic links between a path and its file, as in Linux.
const LINKS_MAX: usize = 40;

/// A file and its high-water marks.
#[derive(Debug)]
pub struct FileResource {
    path: PathBuf,
    marks: PathBuf,
    lock: PathBuf,
    lock_timeout: Duration,
    /// Threads of this process wait for each other here, without polling and without a timeout.
    thread_lock: Mutex<()>,
}

/// Access to the content of the file. The closures of `Fence::write` and `Fence::claim_and_read` get it after the token was
/// accepted.
#[derive(Debug)]
pub struct FileContents {
    path: PathBuf,
    lock: FileLock,
}

impl FileResource {
    /// Starts to fence a file, which may already exist. Fails if it already has high-water marks.
    pub fn create(path: impl Into<PathBuf>) -> Result<Self, FenceError> {
        let resource = Self::at(&path.into())?;
        // The first check keeps a lost lock file missing, and the second one notices another worker that was faster.
        let check = || match exists(&resource.marks)? {
            true => Err(FenceError::MarksExist { store: shown(&resource.marks) }),
            false => Ok(()),
        };
        check()?;
        lock::create(&resource.lock)?;
        let (turn, lock) = resource.lock()?;
        check()?;
        marks::save(&Marks::default(), &resource.marks, &lock)?;
        let folder = folder_of(&resource.path);
        folders::sync_with_parents(folder).map_err(|source| storage("syncing", folder, source))?;
        drop(turn);
        Ok(resource)
    }

    /// Opens a file that was fenced before. Fails if its high-water marks are missing, because they may be lost.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, FenceError> {
        let resource = Self::at(&path.into())?;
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
        read(&self.path)
    }

    fn at(path: &Path) -> Result<Self, FenceError> {
        let path = resolve(path).map_err(|source| storage("looking for", path, source))?;
        Ok(Self {
            marks: with_suffix(&path, ".marks"),
            lock: with_suffix(&path, ".lock"),
            path,
            lock_timeout: DEFAULT_LOCK_TIMEOUT,
            thread_lock: Mutex::new(()),
        })
    }

    fn lock(&self) -> Result<(MutexGuard<'_, ()>, FileLock), FenceError> {
        if !exists(&self.lock)? && !exists(&self.marks)? {
            return Err(FenceError::NoMarks { store: shown(&self.marks) });
        }
        FileLock::acquire(&self.lock, &self.thread_lock, self.lock_timeout)
    }
}

/// Returns the absolute path of the file itself, so that all its names lead to the same marks and the same lock. A symbolic link
/// that already has marks keeps them.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..LINKS_MAX {
        if !path.is_symlink() || with_suffix(&path, ".marks").try_exists()? {
            return Ok(path);
        }
        path = folder_of(&path).join(fs::read_link(&path)?);
    }
    Err(io::Error::other(format!("it leads through more than {LINKS_MAX} symbolic links")))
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
        let (_turn, lock) = self.lock()?;
        let before = marks::load(&self.marks)?;
        let mut marks = before.clone();
        let mark = marks.apply(step)?;
        if marks != before {
            marks::save(&marks, &self.marks, &lock)?;
        } else if step.change != Change::Read {
            // The process that wrote this mark may have died before it made the new file durable.
            sync_folder(&self.marks)?;
        }
        write(mark, &mut FileContents { path: self.path.clone(), lock })
    }
}

impl FileContents {
    /// Returns the whole content. It is empty if the file doesn't exist yet.
    pub fn read(&self) -> Result<Vec<u8>, FenceError> {
        read(&self.path)
    }

    /// Replaces the whole content, durably. Readers see either the old or the new content, also after a crash.
    pub fn replace(&mut self, bytes: &[u8]) -> Result<(), FenceError> {
        replace_file(&self.path, bytes, &self.lock)
    }

    /// Appends `bytes`, durably. A crash can leave a part of them; use [`replace`](Self::replace) if that matters.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), FenceError> {
        let failed = |source| storage("appending to", &self.path, source);
        let is_new = !exists(&self.path)?;
        let mut file = OpenOptions::new().create(true).append(true).open(&self.path).map_err(failed)?;
        let before = file.metadata().map_err(failed)?.len();
        self.lock.check()?;
        if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_all()) {
            // Remove the part that was written. If this fails as well, the first error is still the one to report.
            let _ = file.set_len(before);
            return Err(failed(error));
        }
        if is_new { sync_folder(&self.path) } else { Ok(()) }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, FenceError> {
    match fs::read(path) {
        Ok(bytes) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(storage("reading", path, error)),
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
fn replace_file(path: &Path, bytes: &[u8], lock: &FileLock) -> Result<(), FenceError> {
    let failed = |source| storage("replacing", path, source);
    // No file of the user has this name, unlike `data.new` or `data.tmp`.
    let temporary = with_suffix(path, ".palisade-new");
    lock.check()?;
    if let Err(error) = write_copy(&temporary, path, bytes) {
        // On a full disk, the incomplete file would use the last free space.
        let _ = fs::remove_file(&temporary);
        return Err(failed(error));
    }
    lock.check()?;
    fs::rename(&temporary, path).map_err(failed)?;
    sync_folder(path)
}

/// Writes and syncs the file that is going to replace `original`.
fn write_copy(copy: &Path, original: &Path, bytes: &[u8]) -> io::Result<()> {
    // An attacker may have created a symbolic link with this name, to redirect the write to another file. So remove whatever
    // is there, and use `create_new`, which never follows a link.
    let _ = fs::remove_file(copy);
    let mut file = File::create_new(copy)?;
    if let Ok(existing) = fs::metadata(original) {
        // One run as root must not take the file away from the usual writer. Other users can at most keep the group.
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};
            let (user, group) = (Some(existing.uid()), Some(existing.gid()));
            let _ = fchown(&file, user, group).or_else(|_| fchown(&file, None, group));
        }
        file.set_permissions(existing.permissions())?;
    }
    file.write_all(bytes)?;
    file.sync_all()
}

/// Makes new names and renames in the folder of `path` durable.
fn sync_folder(path: &Path) -> Result<(), FenceError> {
    let folder = folder_of(path);
    folders::sync(folder).map_err(|source| storage("syncing", folder, source))
}

fn folder_of(absolute: &Path) -> &Path {
    absolute.parent().unwrap_or(absolute)
}
