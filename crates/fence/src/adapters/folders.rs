//! Makes the names in a folder durable. A sync of a file doesn't cover its name.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

pub(super) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Also makes the name of the folder durable, and those of its parents, because the caller may just have created them.
pub(super) fn sync_with_parents(folder: &Path) -> io::Result<()> {
    folder.ancestors().skip(1).try_for_each(sync_parent)?;
    sync(folder)
}

fn sync_parent(parent: &Path) -> io::Result<()> {
    sync(parent).or_else(|error| match error.kind() {
        // A program creates no folders in a parent that it may not read, or on a read-only file system.
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Ok(()),
        // The file system of this parent has no sync for folders, for example autofs or SquashFS.
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_harmless_errors_of_a_parent_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(sync_parent(&folder.path().join("missing")).unwrap_err().kind(), ErrorKind::NotFound);
        // Linux has a directory that can't be flushed.
        if cfg!(target_os = "linux") {
            assert!(sync(Path::new("/proc")).is_err());
            sync_parent(Path::new("/proc")).unwrap();
        }
    }
}
