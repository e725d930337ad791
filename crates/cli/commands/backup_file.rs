//! Reads and writes backup files (docs/operate/backup.md).
//!
//! Each line of a file is a JSON object. The first line is the header, and one line follows for each item. The last line has
//! the number of items and the checksum of everything before it. Only one line is in memory at a time.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use palisade_core::ids::{ClientName, ClusterId, LockName, WallTime};
use palisade_host::input::is_utf16;
use palisade_proto::convert::backup::{FORMAT, Line};
use palisade_proto::v1;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Failure;
use super::status_line::Progress;
use crate::exit::Exit;
use crate::files::is_standard_stream;

/// Maximum size of a line. The largest real one, a principal with 64 long rights, has less than 100 KiB.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of a file. With the longest possible history, a backup has about 1 GiB.
const FILE_BYTES_MAX: u64 = 2 << 30;
const TOO_LARGE: &str = "a backup has at most 2 GiB";

/// Reads a backup, and passes each item to `each`. Returns its header. If this fails, the items must not be used.
pub(super) fn read(path: &Path, each: impl FnMut(Line)) -> Result<v1::BackupHeader, Failure> {
    let opened = open(path).with_context(|| format!("could not read {}", path.display()));
    let (source, bytes) = opened.map_err(|error| Failure::new(Exit::USAGE, error))?;
    let header = match bytes > FILE_BYTES_MAX {
        true => Err(anyhow!("the file is not a backup: {TOO_LARGE}")),
        false => parse(Lines::new(source), each),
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

fn parse(mut lines: Lines, mut each: impl FnMut(Line)) -> anyhow::Result<v1::BackupHeader> {
    let start = lines.source.fill_buf()?;
    ensure!(!is_utf16(start), "the file is UTF-16; save it as UTF-8");
    ensure!(!start.starts_with(b"\x1f\x8b"), "the file is compressed; unpack it with gunzip");
    let first = lines.next().ok().flatten().context("the file is not a backup")?;
    let header = parse_header(&first.text)?;
    // An editor may have changed the line ends after the checksum was computed, or before.
    let (mut cleaned, mut as_saved, mut items) = (Sha256::new(), Sha256::new(), 0);
    let (mut progress, mut line) = (Progress::new("read"), first);
    while let Some(next) = lines.next()? {
        cleaned.update([line.text.as_bytes(), b"\n"].concat());
        as_saved.update(&line.saved);
        if items > 0 {
            let is_end = line.text.starts_with("{\"end\"");
            ensure!(
                !is_end,
                "line {}: the file continues after the end of the backup; keep one backup in each file",
                line.number
            );
            each(parse_line(&line.text).with_context(|| format!("line {}", line.number))?);
        }
        progress.show(items);
        (items, line) = (items + 1, next);
    }
    let end: Value = serde_json::from_str(&line.text).unwrap_or_default();
    ensure!(end.get("end").is_some(), "the backup is incomplete, because its last line is missing");
    let is_intact = [cleaned, as_saved].into_iter().any(|hash| end == end_of(items.saturating_sub(1), hash));
    ensure!(is_intact, "the backup is damaged, because its checksum is wrong");
    Ok(header)
}

/// The lines of a file that aren't blank.
struct Lines {
    source: BufReader<Box<dyn Read>>,
    number: u64,
    bytes: u64,
}

struct SavedLine {
    number: u64,
    /// The line without a byte order mark, blanks around it, and its end.
    text: String,
    saved: Vec<u8>,
}

impl Lines {
    fn new(source: Box<dyn Read>) -> Self {
        Self { source: BufReader::with_capacity(64 << 10, source), number: 0, bytes: 0 }
    }

    fn next(&mut self) -> anyhow::Result<Option<SavedLine>> {
        // Blank lines count toward the limit of the next line, so that a file of them is refused at once.
        let mut source = self.source.by_ref().take(LINE_BYTES_MAX);
        loop {
            let mut saved = Vec::new();
            let bytes = source.read_until(b'\n', &mut saved)?;
            (self.number, self.bytes) = (self.number + 1, self.bytes + bytes as u64);
            ensure!(source.limit() > 0, "line {}: a line of a backup has at most 1 MiB", self.number);
            ensure!(self.bytes <= FILE_BYTES_MAX, TOO_LARGE);
            let text = String::from_utf8_lossy(&saved).trim_start_matches('\u{feff}').trim().to_owned();
            if bytes == 0 || !text.is_empty() {
                return Ok((bytes > 0).then_some(SavedLine { number: self.number, text, saved }));
            }
        }
    }
}

pub(super) fn ended_hold(line: &Line) -> Option<&v1::EndedHold> {
    match line {
        Line::Incident(incident) => incident.lost.as_ref(),
        Line::EndedHold(hold) => Some(hold),
        Line::Settings { .. } | Line::DelayRule { .. } | Line::Checkpoint { .. } | Line::Principal { .. } => {
            None
        }
    }
}

fn parse_header(line: &str) -> anyhow::Result<v1::BackupHeader> {
    let first: Value = serde_json::from_str(line).unwrap_or_default();
    let Some(format) = first["backup"]["format"].as_u64() else { bail!("the file is not a backup") };
    ensure!(
        format <= FORMAT.into(),
        "the backup has format {format}, but this program knows only format {FORMAT}; use a newer one"
    );
    let header = serde_json::from_value::<v1::BackupHeader>(first["backup"].clone()).ok();
    header
        .filter(|header| header.cluster_id.parse::<ClusterId>().is_ok())
        .context("the first line is damaged")
}

fn parse_line(text: &str) -> anyhow::Result<Line> {
    let line = Line::parse(text)?;
    // The conversion only validates the line. Its result is dropped, so the time doesn't matter.
    line.to_item(WallTime(0))?;
    // Validate the names that are printed later. A crafted file could otherwise send escape sequences to the terminal.
    if let Some(hold) = ended_hold(&line) {
        LockName::new(&hold.lock)?;
        ClientName::new(&hold.client)?;
    }
    if let Line::Incident(v1::Incident { next: Some(next), .. }) = &line {
        ClientName::new(&next.client)?;
    }
    Ok(line)
}

/// Returns the last line of a file. `hash` has got all text before that line.
fn end_of(items: u64, hash: Sha256) -> Value {
    let sha256: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    json!({ "end": { "items": items, "sha256": sha256 } })
}

/// Writes a backup. Its header is known only at the end, so the items first go to a temporary file.
pub(super) struct Writer<'a> {
    path: &'a Path,
    spool: BufWriter<File>,
    bytes: u64,
    pub(super) items: u64,
}

impl<'a> Writer<'a> {
    pub(super) fn new(path: &'a Path) -> Result<Self, Failure> {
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

    pub(super) fn add(&mut self, line: &str) -> Result<(), Failure> {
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
    pub(super) fn finish(self, header: &v1::BackupHeader) -> Result<(), Failure> {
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
        let first = format!("{}\n", json!({ "backup": header }));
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
    let existing = || {
        let mut lines = Lines::new(Box::new(File::open(path).ok()?));
        parse_header(&lines.next().ok()??.text).ok()
    };
    let is_earlier =
        |old: v1::BackupHeader| old.incarnation == header.incarnation && old.last_token <= header.last_token;
    metadata.is_file() && (metadata.len() == 0 || existing().is_some_and(is_earlier))
}
