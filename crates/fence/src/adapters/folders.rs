//! Makes the names in a folder durable. A sync of a file doesn't cover its name.

use std::fs::File;
use std::io;
use std::path::Path;

pub(super) fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Also makes the name of the folder durable, and those of its parents, because the caller may just have created them.
pub(super) fn sync_with_parents(folder: &Path) -> io::Result<()> {
    // A parent that this process can't read or sync isn't one that it has created.
    folder.ancestors().skip(1).for_each(|parent| drop(sync(parent)));
    sync(folder)
}
