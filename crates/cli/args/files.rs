//! Reads the files that the command line names. `-` stands for stdin or stdout.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

use palisade_host::input;
use palisade_server::{ClusterKey, KeyError};
use tempfile::{Builder, TempDir};

pub(crate) const NOT_A_PATH: &str =
    "the option or its variable needs the path of a file, but has that file's contents";

pub(crate) fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads a small text file.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    if is_standard_stream(path) { input::read_text_from(io::stdin().lock()) } else { input::read_text(path) }
}

/// Returns whether a value is the contents of a key or a context instead of its path. No message may repeat such a value.
pub(crate) fn is_secret(value: &OsStr) -> bool {
    let text = value.to_string_lossy();
    text.contains('{') && ["\"secret\"", "\"token\""].iter().any(|field| text.contains(field))
}

pub(crate) fn check_key_path(path: &Path) -> Result<(), KeyError> {
    if is_secret(path.as_os_str()) {
        return Err(KeyError::Read { path: "the cluster key".into(), source: io::Error::other(NOT_A_PATH) });
    }
    Ok(())
}

pub(crate) fn read_key(path: &Path) -> Result<ClusterKey, KeyError> {
    check_key_path(path)?;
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
