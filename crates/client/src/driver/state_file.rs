//! The state file, with which a restarted process frees the locks of its dead predecessor (`Client::replace_session`). Without
//! the file, those locks would stay unavailable until their lease and lock-delay have passed.
//!
//! The file contains the secret key of the last session that was opened with it. The next process uses the key to close that
//! session, if the file proves that its writer is dead (`proves_death`). A process writes the key before it asks the cluster to
//! open the session, so the next process finds the key no matter when this one dies.

use std::path::{Path, PathBuf};

use palisade_host::LockedFile;
use palisade_proto::convert::session::check_key;

use crate::error::OpenError;

/// The first line. The number is the version of the format.
const HEADER: &str = "palisade-client-state 1";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Saved {
    /// The secret key of the session.
    pub(crate) key: String,
    /// The boot ID of the machine when the session was opened. `None` if the system has none.
    pub(crate) boot: Option<String>,
}

/// The file, which this process has locked.
#[derive(Debug)]
pub(crate) struct StateFile(LockedFile);

impl StateFile {
    /// Opens the file and locks it. Fails if another process has locked it.
    pub(crate) fn take(path: &Path) -> std::io::Result<Self> {
        LockedFile::take(path).map(Self)
    }

    /// Returns `None` if there is no file yet.
    pub(crate) fn read(&self) -> Result<Option<Saved>, OpenError> {
        let Some(bytes) = self.0.read().map_err(|error| self.failed(&error))? else { return Ok(None) };
        match parse(&bytes) {
            // The release 6f68d71 wrote the same header. Its sessions could only be taken over, so they now expire by themselves.
            _ if bytes.starts_with(HEADER.as_bytes()) && bytes.ends_with(b"\nend\n") => Ok(None),
            Some(saved) => Ok(Some(saved)),
            None => Err(self.failed(
                &"its format is unknown; if you remove it, the locks of the earlier process stay locked until its lease \
                  and their lock-delays have passed",
            )),
        }
    }

    pub(crate) fn write(&self, saved: &Saved) -> Result<(), OpenError> {
        self.0.write(text(saved).as_bytes()).map_err(|error| self.failed(&error))
    }

    fn failed(&self, why: &dyn std::fmt::Display) -> OpenError {
        OpenError::StateFile { path: Some(PathBuf::from(self.0.path())), message: why.to_string() }
    }
}

/// Returns whether the process that wrote the file is certainly dead, given the boot ID in the file and the current one.
///
/// A process keeps the file locked for as long as its client exists, and this process has got that lock. So if the file was
/// written during the same boot of this machine, its writer is gone. With another boot ID, the file may come from another
/// machine, where its writer still runs.
pub(crate) fn proves_death(saved_boot: Option<&String>, current_boot: Option<&String>) -> bool {
    saved_boot.is_some() && saved_boot == current_boot
}

fn text(Saved { key, boot }: &Saved) -> String {
    format!("{HEADER}\nsession {key} {}\n", boot.as_deref().unwrap_or("-"))
}

fn parse(bytes: &[u8]) -> Option<Saved> {
    let text = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?;
    let line = text.strip_prefix(HEADER)?.strip_prefix("\nsession ")?;
    let (key, boot) = line.split_once(' ')?;
    check_key(key).ok()?;
    Some(Saved { key: key.to_owned(), boot: (boot != "-").then(|| boot.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved() -> Saved {
        Saved { key: "ab".repeat(32), boot: Some("4e1c".to_owned()) }
    }

    #[test]
    fn a_written_state_can_be_read() {
        for saved in [saved(), Saved { boot: None, ..saved() }] {
            assert_eq!(parse(text(&saved).as_bytes()), Some(saved));
        }
    }

    #[test]
    fn a_file_of_the_release_54ec172_can_be_read() {
        let stored = format!("palisade-client-state 1\nsession {} 4e1c\n", "ab".repeat(32));
        assert_eq!(parse(stored.as_bytes()), Some(saved()));
    }

    #[test]
    fn a_file_of_the_release_6f68d71_has_no_predecessor() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        for lines in ["", "session 7 abab 4e1c\n", "session 7 abab -\nopening cdcd 4e1c\n"] {
            std::fs::write(&path, format!("palisade-client-state 1\n{lines}end\n")).unwrap();
            assert_eq!(StateFile::take(&path).unwrap().read().unwrap(), None, "{lines}");
        }
    }

    #[test]
    fn a_truncated_state_is_invalid() {
        let whole = text(&saved());
        for length in 0..whole.len() {
            assert_eq!(parse(&whole.as_bytes()[..length]), None, "{length} bytes");
        }
    }

    #[test]
    fn only_the_same_boot_proves_that_a_process_is_dead() {
        let (one, other) = ("4e1c".to_owned(), "77aa".to_owned());
        assert!(proves_death(Some(&one), Some(&one)));
        assert!(!proves_death(Some(&one), Some(&other)));
        assert!(!proves_death(None, None));
    }
}
