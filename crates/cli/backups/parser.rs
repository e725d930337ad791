//! Parses and checks the content of a backup file.
//!
//! This module uses no other module of the program, because `tests/fuzz` includes it.

use std::io::{BufRead, BufReader, Read};

use anyhow::{Context, bail, ensure};
use palisade_core::ids::{ClientName, ClusterId, LockName, WallTime};
use palisade_proto::convert::backup::{FORMAT, Line, SavedHeader, SavedHold, SavedIncident};
use palisade_proto::v1;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Maximum size of a line. The largest real one, a principal with 64 long rights, has less than 100 KiB.
pub(crate) const LINE_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of a file. With the longest possible history, a backup has about 1 GiB.
pub(crate) const FILE_BYTES_MAX: u64 = 2 << 30;
pub(crate) const TOO_LARGE: &str = "a backup has at most 2 GiB";
const NOT_A_BACKUP: &str = "the file is not a backup; if it is one in UTF-16, save it as UTF-8";

/// Returns the header without reading the rest, or `None` if the source isn't a backup.
pub(crate) fn read_header(source: Box<dyn Read>) -> Option<v1::BackupHeader> {
    let first = Lines::new(source).next().ok()??;
    let is_supported = parse_format(&first.text).ok()? <= FORMAT.into();
    parse_header(&first.text).ok().filter(|_| is_supported)
}

/// Passes each item to `each`, and returns the header. If this fails, the items must not be used.
pub(crate) fn parse(source: Box<dyn Read>, mut each: impl FnMut(Line)) -> anyhow::Result<v1::BackupHeader> {
    let mut lines = Lines::new(source);
    let start = lines.source.fill_buf()?;
    ensure!(!start.starts_with(b"\x1f\x8b"), "the file is compressed; unpack it with gunzip");
    ensure!(!start.is_empty(), "the file is not a backup, because it is empty");
    let first = lines.next().ok().flatten().context(NOT_A_BACKUP)?;
    let format = parse_format(&first.text)?;
    if format > FORMAT.into() {
        // Damage can raise the number too, and a newer binary wouldn't help with that.
        read_items(first, lines, |_| Ok(()))
            .with_context(|| format!("the first line has format {format}, which is unknown"))?;
        bail!(
            "the backup has format {format}, but this binary supports only format {FORMAT}; use a newer one"
        );
    }
    let header = parse_header(&first.text)?;
    read_items(first, lines, |text| parse_line(text).map(&mut each))?;
    Ok(header)
}

/// Passes each line between the first and the last one to `each`, and verifies the checksum.
fn read_items(
    first: SavedLine,
    mut lines: Lines,
    mut each: impl FnMut(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // An editor may have changed the line ends after the checksum was computed, or before.
    let (mut cleaned, mut as_saved, mut items) = (Sha256::new(), Sha256::new(), 0_u64);
    let mut line = first;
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
            each(&line.text).with_context(|| format!("line {}", line.number))?;
        }
        (items, line) = (items + 1, next);
    }
    let end: Value = serde_json::from_str(&line.text).unwrap_or_default();
    ensure!(end.get("end").is_some(), "the backup is incomplete, because its last line is missing");
    let is_intact = [cleaned, as_saved].into_iter().any(|hash| end == end_of(items.saturating_sub(1), hash));
    ensure!(is_intact, "the backup is damaged, because its checksum is wrong");
    Ok(())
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

pub(crate) fn ended_hold(line: &Line) -> Option<&SavedHold> {
    match line {
        Line::Incident(incident) => incident.lost.as_ref(),
        Line::EndedHold(hold) => Some(hold),
        Line::Settings { .. }
        | Line::DelayRule { .. }
        | Line::Checkpoint { .. }
        | Line::Principal { .. }
        | Line::Job { .. }
        | Line::JobKeys { .. } => None,
    }
}

fn parse_format(line: &str) -> anyhow::Result<u64> {
    let first: Value = serde_json::from_str(line).unwrap_or_default();
    first["backup"]["format"].as_u64().context(NOT_A_BACKUP)
}

fn parse_header(line: &str) -> anyhow::Result<v1::BackupHeader> {
    let first: Value = serde_json::from_str(line).unwrap_or_default();
    let header =
        serde_json::from_value::<SavedHeader>(first["backup"].clone()).ok().map(v1::BackupHeader::from);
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
    if let Line::Incident(SavedIncident { next: Some(next), .. }) = &line {
        ClientName::new(&next.client)?;
    }
    Ok(line)
}

/// Returns the last line of a file. `hash` has got all text before that line.
pub(crate) fn end_of(items: u64, hash: Sha256) -> Value {
    let sha256 = base16ct::lower::encode_string(&hash.finalize());
    json!({ "end": { "items": items, "sha256": sha256 } })
}
