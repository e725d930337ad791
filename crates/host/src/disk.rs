//! The files of a node's log and snapshots. The traits let a simulation replace the real disk.

use std::any::Any;
use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::file_lock::FileLock;
use crate::locked_file::create_private;
use crate::net::BoxFuture;

/// A file system. A power failure can undo each change of a directory until [`sync_dir`](Self::sync_dir) has returned.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Opens a file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Does the same as `open`, but prepares the file for many calls of [`DiskFile::write_durably`].
    fn open_direct(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path)
    }

    /// Creates an empty file for writing, which only its owner can access. It replaces a file with the same name.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Returns the names in a directory, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Creates a directory and its parents, unless they exist.
    fn create_dirs(&self, dir: &Path) -> io::Result<()>;

    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks a directory until the result is dropped. Returns `None` if another process has locked it.
    fn try_lock(&self, dir: &Path) -> io::Result<Option<Box<dyn Any + Send>>>;

    /// Blocks the thread between two attempts to write to a full disk.
    fn pause(&self, time: Duration);

    /// Returns `None` for a real disk, whose operations block. Those of a simulated disk return at once. They must run on the
    /// caller's thread, because a simulation with several threads isn't repeatable.
    fn simulated_time(&self) -> Option<&dyn DiskTime> {
        None
    }
}

pub type SharedDisk = Arc<dyn Disk>;

/// An open file. A power failure can undo each sector of a write until the file is synced.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Returns the size in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Fills `bytes` from the position `at` on.
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;

    /// Writes all `bytes` at the position `at`.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;

    /// Makes the contents and the size durable.
    fn sync_data(&self) -> io::Result<()>;

    /// Does the same as `sync_data`, and also makes attributes such as the permissions durable.
    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    /// Writes `blocks`, and returns when they are durable. Their address, their length and `at` must be multiples of the size of
    /// a memory page.
    fn write_durably(&self, blocks: &[u8], at: u64) -> io::Result<()> {
        self.write_at(blocks, at)?;
        self.sync_data()
    }

    /// Asks the system to forget its cached copy of the durable contents, so that the next read comes from the disk. It
    /// also stops reading ahead for this handle.
    fn drop_cache(&self) {}

    /// Fails unless `path` still leads to this file. An open file takes writes even after it was deleted, moved or unmounted.
    fn check_is_at(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// The time that the operations of a simulated disk take.
pub trait DiskTime: Send + Sync {
    /// Waits as long as a flush takes.
    fn flush(&self) -> BoxFuture<'_, ()>;

    /// Waits as long as the calls of [`Disk::pause`] would have blocked.
    fn pauses(&self) -> BoxFuture<'_, ()>;
}

/// The file systems of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemDisk;

#[derive(Debug)]
struct SystemFile {
    file: File,
    /// A handle that bypasses the page cache, so that a durable write is a single system call. `None` if the file system
    /// doesn't support it, or the caller didn't ask for it.
    direct: Option<File>,
}

impl Disk for SystemDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(SystemFile { file: File::options().read(true).write(true).open(path)?, direct: None }))
    }

    fn open_direct(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = File::options().read(true).write(true).open(path)?;
        Ok(Box::new(SystemFile { file, direct: open_direct(path) }))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(SystemFile { file: create_private(path)?, direct: None }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        fs::read_dir(dir)?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn create_dirs(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn try_lock(&self, dir: &Path) -> io::Result<Option<Box<dyn Any + Send>>> {
        match FileLock::try_take(File::open(dir)?) {
            Ok(lock) => Ok(Some(Box::new(lock))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }
}

impl DiskFile for SystemFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, at)
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, at)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn write_durably(&self, blocks: &[u8], at: u64) -> io::Result<()> {
        if let Some(direct) = &self.direct
            && write_direct(direct, blocks, at)?
        {
            return Ok(());
        }
        self.file.write_all_at(blocks, at)?;
        self.file.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) {
        // If the system ignores the advice, reads still work.
        for advice in [rustix::fs::Advice::DontNeed, rustix::fs::Advice::Random] {
            let _ = rustix::fs::fadvise(&self.file, 0, None, advice);
        }
    }

    fn check_is_at(&self, path: &Path) -> io::Result<()> {
        let (open, named) = (self.file.metadata()?, fs::metadata(path)?);
        if (open.dev(), open.ino()) != (named.dev(), named.ino()) {
            return Err(io::Error::other("another file has replaced it"));
        }
        Ok(())
    }
}

/// Opens a handle that bypasses the page cache. Returns `None` if the file system doesn't support it.
#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> Option<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let flags = i32::try_from(rustix::fs::OFlags::DIRECT.bits()).ok()?;
    File::options().write(true).custom_flags(flags).open(path).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_path: &Path) -> Option<File> {
    None
}

/// Writes with a single system call that returns when the data is durable. This is half the work of a write and an
/// `fdatasync`.
///
/// Returns false if the system doesn't support it. Then nothing was written.
#[cfg(target_os = "linux")]
fn write_direct(file: &File, blocks: &[u8], at: u64) -> io::Result<bool> {
    use rustix::io::{Errno, ReadWriteFlags, pwritev2};
    let mut done = 0;
    while done < blocks.len() {
        let rest = [io::IoSlice::new(&blocks[done..])];
        match pwritev2(file, &rest, at + done as u64, ReadWriteFlags::DSYNC) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => done += written,
            Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) if done == 0 => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(true)
}

#[cfg(not(target_os = "linux"))]
fn write_direct(_file: &File, _blocks: &[u8], _at: u64) -> io::Result<bool> {
    Ok(false)
}
