//! Writes the entries of the bare log to a file. The file is filled with zeros first, so that it never grows and a sync
//! doesn't have to write its metadata. Nothing reads the entries, because the bare log can't recover after a crash.
//!
//! The *bare log* is a minimal replicated log, which shows how fast a lock service could be (see `mod.rs`).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Result;

/// Size of the file in bytes. When it is full, the log overwrites it from the start.
const LENGTH: u64 = 64 << 20;
/// The zeros are written in pieces of this many bytes. With larger writes, the kernel would cache the file in larger units,
/// which makes the later small writes slower.
const PIECE: u64 = 4096;

pub(super) struct Log {
    file: File,
    /// Position of the next write.
    at: u64,
}

impl Log {
    pub(super) fn open(folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        let file =
            File::options().create(true).read(true).write(true).truncate(true).open(folder.join("log"))?;
        let zeroes = vec![0; usize::try_from(PIECE)?];
        for piece in 0..LENGTH / PIECE {
            file.write_all_at(&zeroes, piece * PIECE)?;
        }
        file.sync_all()?;
        Ok(Self { file, at: 0 })
    }

    /// Writes the bytes and syncs the file.
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        let length = u64::try_from(bytes.len())?;
        if self.at + length > LENGTH {
            self.at = 0;
        }
        self.file.write_all_at(bytes, self.at)?;
        self.at += length;
        Ok(self.file.sync_data()?)
    }
}
