//! Makes the files of a sled database durable: its log `db`, and one file in `blobs/` for each large value or page.
//!
//! sled syncs neither. It also deletes an old blob, or reuses a part of its log, as soon as it has written the newer copy. A sync
//! after each transaction comes too late for that: a power failure in between could keep the deletion and lose the copy. So the
//! files get Linux's attribute for synchronous writes (`chattr +S`), which new blobs inherit from their folder. If the file system
//! has no such attribute, `sync` finds and syncs the new blobs.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use sled::Db;

use crate::adapters::folders;
use crate::error::FenceError;

#[derive(Debug)]
pub(super) struct Files {
    log: File,
    blobs: PathBuf,
    /// Each write to a blob is durable at once.
    is_synchronous: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The length that each blob had at its last sync. Another thread may have been writing it then.
    synced: HashMap<OsString, u64>,
    /// A sync has failed. Linux then forgets the error and the data, so a later sync would succeed without proving anything.
    has_failed: bool,
}

impl Files {
    /// Syncs everything that sled has written so far. Fails if `path` isn't the folder of `db`.
    pub(super) fn open(db: &Db, path: &Path) -> Result<Self, FenceError> {
        let failed =
            |error| FenceError::storage(format!("syncing sled's files in {}", path.display()), error);
        let (folder, actual) = (path.canonicalize().map_err(failed)?, db.context.get_path());
        if actual.canonicalize().is_ok_and(|actual| actual != folder) {
            let reason =
                format!("its path is {}, but the adapter was given {}", actual.display(), path.display());
            return Err(FenceError::Unfit { store: "the sled database".to_owned(), reason });
        }
        Self::prepare(&folder).map_err(failed)
    }

    fn prepare(folder: &Path) -> io::Result<Self> {
        let (log, blobs) =
            (File::options().read(true).write(true).open(folder.join("db"))?, folder.join("blobs"));
        let is_synchronous = make_synchronous(&log) && make_synchronous(&File::open(&blobs)?);
        let mut state = State::default();
        sync_blobs(&blobs, &mut state.synced)?;
        if is_synchronous {
            state.synced = HashMap::new();
        }
        log.sync_all()?;
        File::open(folder.join("conf")).and_then(|conf| conf.sync_all()).or_else(ignore_missing)?;
        folders::sync_with_parents(&blobs)?;
        Ok(Self { log, blobs, is_synchronous, state: Mutex::new(state) })
    }

    /// Returns when everything that sled has written is on the disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.has_failed {
            return Err(io::Error::other("an earlier sync has failed; open the database again"));
        }
        // The blobs come first, because the log refers to them.
        let blobs = if self.is_synchronous { Ok(()) } else { sync_blobs(&self.blobs, &mut state.synced) };
        blobs.and_then(|()| self.log.sync_data()).inspect_err(|_| state.has_failed = true)
    }
}

/// Syncs the blobs that are new or have grown, and then their names.
fn sync_blobs(folder: &Path, synced: &mut HashMap<OsString, u64>) -> io::Result<()> {
    let (mut present, mut has_changed) = (HashMap::new(), false);
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let blob = entry.metadata().and_then(|metadata| {
            if synced.get(&entry.file_name()) != Some(&metadata.len()) {
                has_changed = true;
                File::open(entry.path())?.sync_data()?;
            }
            present.insert(entry.file_name(), metadata.len());
            Ok(())
        });
        // sled deletes old blobs at any time.
        blob.or_else(ignore_missing)?;
    }
    *synced = present;
    if has_changed { folders::sync(folder) } else { Ok(()) }
}

fn ignore_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// Returns whether the file or folder now has the attribute for synchronous writes. Only its owner can set it.
#[cfg(target_os = "linux")]
fn make_synchronous(file: &File) -> bool {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

    let Ok(flags) = ioctl_getflags(file) else { return false };
    flags.contains(IFlags::SYNC)
        || ioctl_setflags(file, flags | IFlags::SYNC)
            .and_then(|()| ioctl_getflags(file))
            .is_ok_and(|flags| flags.contains(IFlags::SYNC))
}

#[cfg(not(target_os = "linux"))]
fn make_synchronous(_: &File) -> bool {
    false
}
