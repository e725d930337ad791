//! Temporary files in which the command of `palisade lock` saves its checkpoint and reports its progress.

use std::ffi::OsString;
use std::io::{self, Read};
use std::time::SystemTime;

use palisade_core::limits::PAYLOAD_BYTES_MAX;
use palisade_proto::convert::common::bytes_to_text;
use tempfile::NamedTempFile;

use super::private_file::{check_room, private_file};

/// The temporary files of one command. Dropping this value removes them.
pub(crate) struct CommandFiles {
    /// The file, and its original content: the checkpoint of the previous holder.
    checkpoint: Option<(NamedTempFile, Vec<u8>)>,
    /// The command changes or touches this file to report progress.
    progress: Option<NamedTempFile>,
}

impl CommandFiles {
    /// Creates the files. `checkpoint` is the checkpoint of the previous holder, or `None` if the command needs no file for it.
    /// `progress` says whether the command needs a progress file.
    pub(crate) fn new(checkpoint: Option<&[u8]>, progress: bool) -> io::Result<Self> {
        let checkpoint = checkpoint
            .map(|previous| private_file("checkpoint", previous).map(|file| (file, previous.to_owned())));
        let progress = progress.then(|| private_file("progress", b""));
        Ok(Self { checkpoint: checkpoint.transpose()?, progress: progress.transpose()? })
    }

    /// Returns the variables that tell the command the paths of its files.
    pub(crate) fn environment(&self) -> Vec<(&'static str, OsString)> {
        let checkpoint =
            self.checkpoint.iter().map(|(file, _)| ("PALISADE_CHECKPOINT_FILE", file.path().into()));
        let progress = self.progress.iter().map(|file| ("PALISADE_PROGRESS_FILE", file.path().into()));
        checkpoint.chain(progress).collect()
    }

    /// Returns the time of the last progress report: the modification time of the progress file.
    pub(crate) fn progress(&self) -> Option<SystemTime> {
        // Look the file up by name, because the command can replace it with a new one.
        std::fs::metadata(self.progress.as_ref()?.path()).ok()?.modified().ok()
    }

    /// Returns the command's checkpoint for the next holder. Returns `None` if the command hasn't changed it.
    pub(crate) fn new_checkpoint(&self) -> io::Result<Option<String>> {
        let Some((file, previous)) = &self.checkpoint else { return Ok(None) };
        let mut text = Vec::new();
        // Read one byte more than allowed, to notice a text that is too long.
        let limit = PAYLOAD_BYTES_MAX as u64 + 1;
        std::fs::File::open(file.path())?.take(limit).read_to_end(&mut text)?;
        if text.len() > PAYLOAD_BYTES_MAX {
            return Err(io::Error::other(format!("it has more than {PAYLOAD_BYTES_MAX} bytes")));
        }
        // On a full disk, `echo 7 > file` empties the file and then fails. Saving that would destroy the previous checkpoint.
        if let Some(folder) = file.path().parent().filter(|_| text.is_empty() && !previous.is_empty()) {
            check_room(folder)?;
        }
        Ok((text != *previous).then(|| bytes_to_text(&text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(files: &CommandFiles, name: &str) -> OsString {
        files.environment().into_iter().find(|(variable, _)| *variable == name).unwrap().1
    }

    #[test]
    fn changed_checkpoint_is_returned() {
        let files = CommandFiles::new(Some(b"checkpoint 7"), false).unwrap();
        let checkpoint = path(&files, "PALISADE_CHECKPOINT_FILE");
        assert_eq!(std::fs::read(&checkpoint).unwrap(), b"checkpoint 7");
        assert_eq!(files.new_checkpoint().unwrap(), None);
        std::fs::write(&checkpoint, b"checkpoint 8").unwrap();
        assert_eq!(files.new_checkpoint().unwrap().as_deref(), Some("checkpoint 8"));
        std::fs::write(&checkpoint, b"").unwrap();
        assert_eq!(files.new_checkpoint().unwrap().as_deref(), Some(""));
        std::fs::write(&checkpoint, vec![0; PAYLOAD_BYTES_MAX + 1]).unwrap();
        assert!(files.new_checkpoint().is_err());
        std::fs::write(&checkpoint, [0xff]).unwrap();
        assert_eq!(files.new_checkpoint().unwrap(), Some(bytes_to_text(&[0xff])));
    }

    #[test]
    fn touching_the_file_reports_progress() {
        let files = CommandFiles::new(None, true).unwrap();
        let before = files.progress().unwrap();
        let file = std::fs::File::options().write(true).open(path(&files, "PALISADE_PROGRESS_FILE")).unwrap();
        file.set_modified(before + std::time::Duration::from_secs(1)).unwrap();
        assert!(files.progress().unwrap() > before);
        assert_eq!(files.new_checkpoint().unwrap(), None);
    }
}
