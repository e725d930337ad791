//! Reads the files that the command line names. `-` stands for stdin or stdout.

use std::io;
use std::path::Path;

use palisade_host::input;
use palisade_server::{ClusterKey, KeyError};
use tempfile::{Builder, TempDir};

pub(crate) fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads a small text file.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    if is_standard_stream(path) { input::read_text_from(io::stdin().lock()) } else { input::read_text(path) }
}

pub(crate) fn read_key(path: &Path) -> Result<ClusterKey, KeyError> {
    if !is_standard_stream(path) {
        return ClusterKey::read(path);
    }
    let text = read_text(path).map_err(|source| KeyError::Read { path: path.to_owned(), source })?;
    ClusterKey::parse(&text, Path::new("the standard input"))
}

/// Creates a temporary folder. An empty or read-only image has no usable `/tmp`, but a container still has `/dev/shm`.
pub(crate) fn temporary_folder(builder: &Builder<'_, '_>) -> io::Result<TempDir> {
    builder.tempdir().or_else(|error| {
        let text = format!("could not create a temporary directory: {error}; set TMPDIR to a writable one");
        builder.tempdir_in("/dev/shm").map_err(|_| io::Error::new(error.kind(), text))
    })
}

/// Parses the path of a file that the command reads again or changes later.
pub(crate) fn lasting(text: std::ffi::OsString) -> Result<std::path::PathBuf, String> {
    match is_standard_stream(Path::new(&text)) {
        true => {
            Err("this needs a file, and can't use the standard input; for a file named -, write ./-"
                .to_owned())
        }
        false => Ok(text.into()),
    }
}
