//! Reads and writes backup files (docs/operate/backup.md).
//!
//! Each line of a file is a JSON object. The first line is the header, and one line follows for each item. The last line has
//! the number of items and the checksum of everything before it.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use palisade_core::ids::{ClientName, ClusterId, LockName, WallTime};
use palisade_proto::convert::backup::{FORMAT, Line};
use palisade_proto::convert::watch::{HistoryQuery, IncidentQuery};
use palisade_proto::v1;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Failure;
use crate::exit::Exit;

/// Maximum size of the first line.
const HEADER_BYTES_MAX: u64 = 4 << 10;

/// A file that is complete, and whose lines are valid.
pub(super) struct BackupFile {
    pub(super) header: v1::BackupHeader,
    pub(super) lines: Vec<Line>,
}

impl BackupFile {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let bytes = fs::read(path).with_context(|| format!("could not read {}", path.display()));
        let file = Self::parse(&bytes.map_err(|error| Failure::new(Exit::USAGE, error))?);
        file.with_context(|| format!("cannot use {}", path.display()))
            .map_err(|error| Failure::new(Exit::NO, error))
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        let text = String::from_utf8_lossy(bytes);
        let header = parse_header(text.lines().next().unwrap_or_default())?;
        let (body, end) = text.split_at(text.trim_end().rfind('\n').map_or(0, |at| at + 1));
        let end: Value = serde_json::from_str(end).unwrap_or_default();
        ensure!(end.get("end").is_some(), "the backup is incomplete, because its last line is missing");
        ensure!(end == end_of(body), "the backup is damaged, because its checksum is wrong");
        let numbered = body.lines().zip(1_u64..).skip(1);
        let lines = numbered.map(|(line, number)| parse_line(line).with_context(|| format!("line {number}")));
        Ok(Self { header, lines: lines.collect::<Result<_, _>>()? })
    }

    /// Answers a history query from the file, as the cluster would have at the time of the backup.
    pub(super) fn history(&self, query: &HistoryQuery) -> v1::GetHistoryResponse {
        let is_listed =
            |hold: &&v1::EndedHold| hold.lock == query.lock.as_str() && is_before(hold, query.before);
        let mut holds: Vec<_> = self.lines.iter().filter_map(ended_hold).filter(is_listed).collect();
        holds.sort_by_key(|hold| std::cmp::Reverse(hold.id));
        v1::GetHistoryResponse {
            more: holds.len() > query.limit,
            holds: holds.into_iter().take(query.limit).cloned().collect(),
            lost_known_after: self.header.lost_known_after,
            others_known_after: self.header.others_known_after,
            index: self.header.last_token,
        }
    }

    /// Answers a query for incidents from the file, as the cluster would have at the time of the backup.
    pub(super) fn incidents(&self, query: &IncidentQuery) -> v1::ListIncidentsResponse {
        let mut listed = self.lines.iter().filter_map(|line| {
            let Line::Incident(incident) = line else { return None };
            let lost = incident.lost.as_ref().filter(|lost| is_before(lost, query.before))?;
            (lost.lock.starts_with(&query.prefix) && lost.ended_at_us >= query.since.0).then_some(incident)
        });
        v1::ListIncidentsResponse {
            incidents: listed.by_ref().take(query.limit).cloned().collect(),
            more: listed.next().is_some(),
            known_after: self.header.lost_known_after,
            index: self.header.last_token,
        }
    }
}

/// Returns whether the hold's sequence number is below `number`, the `before` limit of a query. `None` means no limit.
///
/// Queries count ended holds from 0, but `hold.id` counts them from 1. That is why the comparison is `<=`.
fn is_before(hold: &v1::EndedHold, number: Option<u64>) -> bool {
    number.is_none_or(|number| hold.id <= number)
}

fn ended_hold(line: &Line) -> Option<&v1::EndedHold> {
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

/// Returns the last line of a file that has this text before it.
fn end_of(body: &str) -> Value {
    let sha256: String = Sha256::digest(body).iter().map(|byte| format!("{byte:02x}")).collect();
    json!({ "end": { "items": body.lines().skip(1).count(), "sha256": sha256 } })
}

/// Writes a backup durably. If this fails, an existing file stays as it is.
pub(super) fn write(path: &Path, header: &v1::BackupHeader, lines: &[String]) -> Result<(), Failure> {
    if !is_replaceable(path, header) {
        let path = path.display();
        let error = anyhow!(
            "{path} exists, and is not an earlier backup of this incarnation; move it away, or choose another name"
        );
        return Err(Failure::new(Exit::USAGE, error));
    }
    let written = write_and_rename(path, &text_of(header, lines));
    written
        .with_context(|| format!("could not write {}", path.display()))
        .map_err(|error| Failure::new(Exit::NO, error))
}

/// Returns whether a new backup with this header may be written to `path`. The file must be missing, empty, or a backup of
/// the same incarnation that isn't newer.
///
/// This protects the only good backup in two cases. After a disaster, the cluster is bootstrapped again, and a scheduled job
/// would overwrite the file with a backup of the empty cluster. Or somebody runs `backup --data-dir` on a node that was behind.
fn is_replaceable(path: &Path, header: &v1::BackupHeader) -> bool {
    let Ok(metadata) = fs::symlink_metadata(path) else { return true };
    let existing = || {
        let first = BufReader::new(File::open(path).ok()?.take(HEADER_BYTES_MAX)).lines().next()?.ok()?;
        parse_header(&first).ok()
    };
    let is_earlier =
        |old: v1::BackupHeader| old.incarnation == header.incarnation && old.last_token <= header.last_token;
    metadata.is_file() && (metadata.len() == 0 || existing().is_some_and(is_earlier))
}

fn text_of(header: &v1::BackupHeader, lines: &[String]) -> String {
    let mut text = format!("{}\n", json!({ "backup": header }));
    text.extend(lines.iter().flat_map(|line| [line.as_str(), "\n"]));
    let end = format!("{}\n", end_of(&text));
    text + &end
}

fn write_and_rename(path: &Path, text: &str) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The name is random, because two backups can run at the same time. Only the owner can read the file.
    let mut part = tempfile::NamedTempFile::with_suffix_in(".part", folder)?;
    part.write_all(text.as_bytes())?;
    part.as_file().sync_all()?;
    part.persist(path)?;
    File::open(folder)?.sync_all()
}
