//! The marker is an empty file that says that no cluster has been created with a new cluster key yet. It lets a script that runs
//! at every start, as in Docker Compose, call `palisade init` only the first time.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use anyhow::anyhow;

use crate::exit::Exit;
use crate::exit::failure::Failure;

pub(super) fn create(path: &Path) -> Result<(), Failure> {
    let created = File::options().append(true).create(true).open(path).and_then(|_| sync_directory(path));
    created
        .map_err(|error| Failure::new(Exit::USAGE, anyhow!("could not create {}: {error}", path.display())))
}

/// Removes the marker durably. If it came back after a crash, it could create a second cluster.
pub(crate) fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path).and_then(|()| sync_directory(path)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            let error = anyhow!(
                "could not remove {}: {error}; the cluster exists, so remove the file, or it can create a second one",
                path.display()
            );
            Err(Failure::new(Exit::NO, error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn sync_directory(file: &Path) -> io::Result<()> {
    File::open(file.with_file_name("."))?.sync_all()
}
