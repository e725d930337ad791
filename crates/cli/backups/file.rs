//! Reads and writes backup files (docs/operate/backup.md).
//!
//! Each line of a file is a JSON object. The first line is the header, and one line follows for each item. The last line has
//! the number of items and the checksum of everything before it. Only one line is in memory at a time.
//! `backup_parser.rs` checks the content.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use anyhow::{Context, anyhow};
use palisade_proto::convert::backup::{Line, SavedHeader};
use palisade_proto::v1;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::parser::{FILE_BYTES_MAX, LINE_BYTES_MAX, TOO_LARGE, end_of, parse, read_header};
use crate::args::files::is_standard_stream;
use crate::display::status_line::Progress;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Reads a backup, and passes each item to `each`. Returns its header. If this fails, the items must not be used.
pub(crate) fn read(path: &Path, mut each: impl FnMut(Line)) -> Result<v1::BackupHeader, Failure> {
    let opened = open(path).with_context(|| format!("could not read {}", path.display()));
    let (source, bytes) = opened.map_err(|error| Failure::new(Exit::USAGE, error))?;
    let (mut progress, mut items) = (Progress::new("read"), 0);
    let each = |line| {
        each(line);
        items += 1;
        progress.show(items);
    };
    let header = match bytes > FILE_BYTES_MAX {
        true => Err(anyhow!("the file is not a backup: {TOO_LARGE}")),
        false => parse(source, each),
    };
    header
        .with_context(|| format!("cannot use {}", path.display()))
        .map_err(|error| Failure::new(Exit::NO, error))
}

/// Returns the source and its size, which is 0 for a pipe.
fn open(path: &Path) -> io::Result<(Box<dyn Read>, u64)> {
    if is_standard_stream(path) {
        return Ok((Box::new(io::stdin().lock()), 0));
    }
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() {
        Err(io::ErrorKind::IsADirectory.into())
    } else {
        Ok((Box::new(file), metadata.len()))
    }
}

/// Writes a backup. Its header is known only at the end, so the items first go to a temporary file.
pub(crate) struct Writer<'a> {
    path: &'a Path,
    spool: BufWriter<File>,
    bytes: u64,
    pub(crate) items: u64,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(path: &'a Path) -> Result<Self, Failure> {
        let spool = if is_standard_stream(path) {
            tempfile::tempfile()
        } else {
            tempfile::tempfile_in(folder_of(path))
        };
        Ok(Self {
            path,
            spool: BufWriter::new(spool.map_err(|error| not_written(path, error))?),
            bytes: 0,
            items: 0,
        })
    }

    pub(crate) fn add(&mut self, line: &str) -> Result<(), Failure> {
        (self.items, self.bytes) = (self.items + 1, self.bytes + line.len() as u64 + 1);
        if self.bytes + LINE_BYTES_MAX > FILE_BYTES_MAX {
            return Err(not_written(
                self.path,
                format!("{TOO_LARGE}; lower history_expired_max or history_others_max"),
            ));
        }
        writeln!(self.spool, "{line}").map_err(|error| not_written(self.path, error))
    }

    /// Writes the backup durably. If this fails, an existing file stays as it is.
    pub(crate) fn finish(self, header: &v1::BackupHeader) -> Result<(), Failure> {
        let path = self.path;
        if is_standard_stream(path) {
            return self.copy_to(io::stdout().lock(), header).map_err(|error| not_written(path, error));
        }
        if !is_replaceable(path, header) {
            let path = path.display();
            let error = anyhow!(
                "{path} exists, and is not an earlier backup of this incarnation; move it away, or choose another name"
            );
            return Err(Failure::new(Exit::USAGE, error));
        }
        self.write_and_rename(header).map_err(|error| not_written(path, error))
    }

    fn write_and_rename(self, header: &v1::BackupHeader) -> io::Result<()> {
        let (path, folder) = (self.path, folder_of(self.path));
        // The name is random, because two backups can run at the same time. Only the owner can read the file.
        let part = tempfile::NamedTempFile::with_suffix_in(".part", folder)?;
        self.copy_to(part.as_file(), header)?;
        part.as_file().sync_all()?;
        part.persist(path)?;
        File::open(folder)?.sync_all()
    }

    fn copy_to(self, mut to: impl Write, header: &v1::BackupHeader) -> io::Result<()> {
        let mut spool = self.spool.into_inner()?;
        spool.rewind()?;
        let first = format!("{}\n", json!({ "backup": SavedHeader::from(header.clone()) }));
        let (mut body, mut hash) =
            (BufReader::with_capacity(64 << 10, first.as_bytes().chain(spool)), Sha256::new());
        while let bytes @ [_, ..] = body.fill_buf()? {
            hash.update(bytes);
            to.write_all(bytes)?;
            let length = bytes.len();
            body.consume(length);
        }
        writeln!(to, "{}", end_of(self.items, hash))?;
        to.flush()
    }
}

/// The result is no `io::Error`, because a closed pipe would then count as a success.
fn not_written(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::NO, anyhow!("could not write {}: {why}", path.display()))
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns whether a new backup with this header may be written to `path`. The file must be missing, empty, or a backup of
/// the same incarnation that isn't newer.
///
/// This protects the only good backup in two cases. After a disaster, the cluster is bootstrapped again, and a scheduled job
/// would overwrite the file with a backup of the empty cluster. Or somebody runs `backup --data-dir` on a node that was behind.
fn is_replaceable(path: &Path, header: &v1::BackupHeader) -> bool {
    let Ok(metadata) = fs::symlink_metadata(path) else { return true };
    let existing = || read_header(Box::new(File::open(path).ok()?));
    let is_earlier =
        |old: v1::BackupHeader| old.incarnation == header.incarnation && old.last_token <= header.last_token;
    metadata.is_file() && (metadata.len() == 0 || existing().is_some_and(is_earlier))
}
