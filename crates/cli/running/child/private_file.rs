//! Creates the temporary files of the command that `palisade lock` runs, and removes those that killed processes left behind.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use palisade_core::limits::PAYLOAD_BYTES_MAX;
use rustix::fs::{FlockOperation, OFlags, flock};
use tempfile::NamedTempFile;

/// Private files are named `palisade-RANDOM.SUFFIX`.
const PREFIX: &str = "palisade-";
const SUFFIXES: [&str; 3] = [".sequencer", ".checkpoint", ".progress"];
/// Minimum age of a file that is cleaned up as abandoned. The owner of a newer file may not have called `flock` on it yet.
const REMOVE_AFTER: Duration = Duration::from_secs(60);
/// Maximum time for the clean-up of one folder. It may have millions of files, and nobody renews the lease meanwhile.
const CLEAN_UP_MAX: Duration = Duration::from_millis(200);

/// Creates a file that other users can't read, in the first folder that has room for it. Dropping it removes it.
///
/// This process holds a `flock` on the file. If it is killed, a later `palisade lock` finds the file unlocked and removes it.
pub(super) fn private_file(kind: &str, content: &[u8]) -> io::Result<NamedTempFile> {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let folders = [runtime, Some(std::env::temp_dir()), Some("/dev/shm".into())].into_iter().flatten();
    let mut problems = Vec::new();
    for folder in folders.filter(|folder| !folder.as_os_str().is_empty()) {
        remove_abandoned_files(&folder);
        match check_room(&folder).and_then(|()| create(&folder, kind, content)) {
            Ok(file) => return Ok(file),
            Err(error) => problems.push(format!("{} ({})", folder.display(), error.kind())),
        }
    }
    Err(io::Error::other(format!(
        "could not create the {kind} file in {}; set TMPDIR to another directory",
        problems.join(" or ")
    )))
}

/// Fails unless the folder has room for the longest checkpoint. An empty file can be created even on a full disk.
pub(super) fn check_room(folder: &Path) -> io::Result<()> {
    tempfile::tempfile_in(folder)?.write_all(&[0; PAYLOAD_BYTES_MAX])
}

fn create(folder: &Path, kind: &str, content: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix(PREFIX).suffix(&format!(".{kind}")).tempfile_in(folder)?;
    // The kernel unlocks the file when this process ends. The command doesn't inherit the descriptor.
    flock(file.as_file(), FlockOperation::NonBlockingLockExclusive)?;
    file.write_all(content)?;
    Ok(file)
}

/// Removes the private files of `palisade lock` processes that were killed. No process holds a `flock` on these files.
///
/// Errors are ignored, because they mean that another user owns the file or that it's already gone.
fn remove_abandoned_files(folder: &Path) {
    let entries = std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    let started = Instant::now();
    let ours = entries.take_while(|_| started.elapsed() < CLEAN_UP_MAX).filter(|entry| {
        let name = entry.file_name();
        name.to_str().is_some_and(|name| {
            name.starts_with(PREFIX) && SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
        })
    });
    for path in ours.map(|entry| entry.path()) {
        if is_abandoned(&path).unwrap_or(false) {
            let _ = std::fs::remove_file(path);
        }
    }
}

fn is_abandoned(path: &Path) -> io::Result<bool> {
    // Another user can put a symbolic link or a named pipe into /tmp. Don't follow the link, and don't block on the pipe.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, rustix::fs::Mode::empty())?);
    let metadata = file.metadata()?;
    let old = metadata.modified()?.elapsed().is_ok_and(|age| age > REMOVE_AFTER);
    Ok(metadata.is_file() && old && flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unlocked_old_files_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, age: u64| {
            let path = folder.path().join(name);
            let file = File::create(&path).unwrap();
            file.set_modified(std::time::SystemTime::now() - Duration::from_secs(age)).unwrap();
            (path, file)
        };
        let (abandoned, _) = file("palisade-a.sequencer", 120);
        let (held, holder) = file("palisade-b.sequencer", 120);
        let (young, _) = file("palisade-c.sequencer", 1);
        let (other, _) = file("palisade.toml", 120);
        flock(&holder, FlockOperation::NonBlockingLockExclusive).unwrap();
        remove_abandoned_files(folder.path());
        assert_eq!([&abandoned, &held, &young, &other].map(|path| path.exists()), [false, true, true, true]);
        // Unlock explicitly instead of closing the file. If another test forks at this moment, its child has a copy of the
        // descriptor, which would keep the file locked.
        flock(&holder, FlockOperation::Unlock).unwrap();
        remove_abandoned_files(folder.path());
        assert!(!held.exists());
    }
}
