//! A file that only one process can use at a time, and the ID of the machine's current boot.
//!
//! A client saves its session key and the boot ID in such a file. After a restart, the new process may close the old
//! session only if the old process is dead. It knows this if it can lock the file and the saved boot ID is the current
//! one. The lock alone isn't enough: the file could be a copy from another machine, where the old process still runs.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use crate::file_lock::FileLock;

/// A file that is locked while this value exists.
///
/// Writes are atomic, and they are on disk when the call returns. Each write replaces the file, so the lock is on a
/// second file, `NAME.lock`. That file is never deleted. Otherwise one process could still hold the lock on the deleted
/// file while another one creates and locks a new file with the same name.
#[derive(Debug)]
pub struct LockedFile {
    path: PathBuf,
    _lock: FileLock,
}

impl LockedFile {
    /// Locks the file. It doesn't have to exist, but its folder must. Fails with `WouldBlock` if the file is
    /// locked already.
    pub fn take(path: &Path) -> io::Result<Self> {
        let lock = with_suffix(path, "lock")?;
        let lock = private_options().create(true).truncate(false).open(lock)?;
        Ok(Self { path: path.to_owned(), _lock: FileLock::try_take(lock)? })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the content, or `None` if nothing was written yet.
    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        match private_options().write(false).read(true).open(&self.path) {
            Ok(mut file) => file.read_to_end(&mut bytes).map(|_| Some(bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the content. Only the owner of the file can read it.
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let new = with_suffix(&self.path, "new")?;
        let mut file = create_private(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&new, &self.path)?;
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

/// Creates an empty file that only its owner can read. An existing file or link with this name is deleted first, so the target of
/// a link stays unchanged.
pub fn create_private(path: &Path) -> io::Result<File> {
    let create = || private_options().create_new(true).open(path);
    match create() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            fs::remove_file(path).and_then(|()| create())
        }
        created => created,
    }
}

/// Returns options for writing a file that only its owner can access. They refuse symbolic links: in a shared folder,
/// another user could create a link that redirects the write to a different file.
fn private_options() -> OpenOptions {
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600).custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed());
    options
}

/// Returns `path` with a dot and `suffix` appended, for example `state.lock` for `state`.
fn with_suffix(path: &Path, suffix: &str) -> io::Result<PathBuf> {
    let Some(name) = path.file_name() else {
        return Err(io::Error::new(ErrorKind::InvalidInput, "the path has no file name"));
    };
    let mut name = name.to_owned();
    name.push(".");
    name.push(suffix);
    Ok(path.with_file_name(name))
}

/// Returns an ID that changes with every boot and differs between machines. `None` if the system has none.
pub fn boot_id() -> Option<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let id = text.trim();
    (!id.is_empty()).then(|| id.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A folder that is removed when the test ends.
    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            let path =
                std::env::temp_dir().join(format!("palisade-locked-file-{}-{name}", std::process::id()));
            fs::create_dir_all(&path).expect("the folder is created");
            Self(path)
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn next_process_reads_the_last_content() {
        let folder = Folder::new("read");
        let path = folder.0.join("state");
        let file = LockedFile::take(&path).expect("the file can be locked");
        assert_eq!(file.read().expect("the file is readable"), None);
        file.write(b"first, and longer").expect("the file is written");
        file.write(b"second").expect("the file is written");
        drop(file);
        let file = LockedFile::take(&path).expect("the file can be locked");
        assert_eq!(file.read().expect("the file is readable").as_deref(), Some(b"second".as_slice()));
    }

    #[test]
    fn locked_file_cannot_be_taken_twice() {
        let folder = Folder::new("taken");
        let path = folder.0.join("state");
        let file = LockedFile::take(&path).expect("the file can be locked");
        let taken = LockedFile::take(&path).expect_err("the file is already locked");
        assert_eq!(taken.kind(), ErrorKind::WouldBlock);
        file.write(b"x").expect("the file is written");
        assert!(LockedFile::take(&path).is_err(), "the file must stay locked after a write");
        drop(file);
        assert!(LockedFile::take(&path).is_ok());
    }

    #[test]
    fn only_the_owner_can_read_the_file() {
        use std::os::unix::fs::PermissionsExt;
        let folder = Folder::new("mode");
        let path = folder.0.join("state");
        LockedFile::take(&path).expect("the file can be locked").write(b"x").expect("the file is written");
        let mode = fs::metadata(&path).expect("the file exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn boot_id_stays_the_same() {
        assert_eq!(boot_id(), boot_id());
    }

    #[test]
    fn planted_links_leave_their_target_unchanged() {
        let folder = Folder::new("links");
        let target = folder.0.join("target");
        fs::write(&target, "precious").expect("the file is written");
        for name in ["state", "state.new", "other.lock"] {
            std::os::unix::fs::symlink(&target, folder.0.join(name)).expect("the link is created");
        }
        assert!(LockedFile::take(&folder.0.join("other")).is_err());
        let file = LockedFile::take(&folder.0.join("state")).expect("the file can be locked");
        assert!(file.read().is_err());
        file.write(b"secret").expect("the file is written");
        assert_eq!(fs::read(&target).expect("the file is readable"), b"precious");
    }
}
