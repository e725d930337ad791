//! Detects that a log has lost entries at its end. For this, a separate file, `flushed`, records the last fsync.
//!
//! At startup, a log is read up to the first invalid record. That record can have two causes. If a crash interrupted
//! the last write, the rest was never reported as durable and can be dropped. But if the disk has damaged older
//! records, dropping the rest would lose entries that the node has acknowledged.
//!
//! To tell the two apart, each fsync gets an increasing number, which is written into the log with the data. After the
//! fsync, the number is *confirmed*: it is also written to the file `flushed`. Only then are the operations reported as
//! durable. If the readable part of the log ends with a lower number than the file has, the log is damaged.
//!
//! The file itself isn't synced, so after a power failure it may have an older number. The check can then miss damage
//! to the latest writes, but it never rejects an intact log.

use std::io;
use std::path::{Path, PathBuf};

use palisade_host::{Disk, DiskFile};

use super::flusher::naming;
use crate::codec::{DecodeError, seal, unseal};
use crate::error::OpenError;

const NAME: &str = "flushed";

/// The number of the last fsync, and the file that contains it.
pub(super) struct Flushed {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    number: u64,
}

impl Flushed {
    /// Opens the file in `dir`, or creates it for a new log. Fails if the file has a higher number than `stored`.
    ///
    /// `stored` is the last readable number in the log, or `None` if the log has none. The other two arguments are only
    /// for the error message: `log` is the last file of the log, and `ends` describes where its readable part ends.
    pub(super) fn open(
        disk: &dyn Disk,
        dir: &Path,
        log: &Path,
        stored: Option<u64>,
        ends: &str,
    ) -> Result<Self, OpenError> {
        let path = dir.join(NAME);
        let failed = |source| OpenError::io(&path, source);
        let confirmed: u64 = match disk.read(&path) {
            // Each flush rewrites the number, which repairs any damage to it. Bytes after it would stay, so they are ignored.
            Ok(bytes) => {
                unseal(bytes.get(..seal(&0_u64).len()).unwrap_or(&bytes), "the number of the last fsync")
                    .map_err(|source| damaged(&path, source))?
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && stored.is_none() => {
                create(disk, dir, &path).map_err(failed)?;
                0
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(OpenError::damaged(&path, "it is missing, although the log is not new"));
            }
            Err(source) => return Err(failed(source)),
        };
        let number = stored.unwrap_or(0);
        if number < confirmed {
            let why = format!(
                "fsync {confirmed} was acknowledged, but the readable part of the log ends with {ends}"
            );
            return Err(OpenError::damaged(log, why));
        }
        let file = disk.open(&path).map_err(failed)?;
        Ok(Self { file, path, number })
    }

    /// Fails if the next start wouldn't find this file.
    pub(super) fn check_file(&self) -> io::Result<()> {
        self.file.check_is_at(&self.path).map_err(naming(&self.path))
    }

    /// Returns the number of the last fsync.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Saves the number of a successful fsync.
    pub(super) fn confirm(&mut self, number: u64) -> io::Result<()> {
        self.file.write_at(&seal(&number), 0)?;
        self.number = number;
        Ok(())
    }
}

/// The checksum doesn't cover the version byte. But the caller could read the log, so no newer release has written this file.
fn damaged(path: &Path, source: DecodeError) -> OpenError {
    match source {
        DecodeError::Newer { found, .. } => OpenError::damaged(path, format!("its version byte is {found}")),
        source => OpenError::damaged(path, source),
    }
}

/// Creates the file under a temporary name, so that it is complete or doesn't exist.
fn create(disk: &dyn Disk, dir: &Path, path: &Path) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let file = disk.create(&temporary)?;
    file.write_at(&seal(&0_u64), 0)?;
    file.sync_all()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(dir)
}
