//! Opens a log of the engine `segments`, reads it, appends to it, and opens it again.
//!
//! The first part of an input is the file `flushed`. The other parts are the segment files without the zeros at their ends.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;

use palisade_raft::engine::{LogPoint, Record, RecordKind, SavedVote};
use palisade_raft::{Engine, EngineKind, Identity, OpenError};

use super::{Accepted, log_files, scratch_folder, split_parts, split_repair};

/// More files would only make the target slow.
const FILES_MAX: usize = 6;

/// Everything that a node reads from its log.
#[derive(Debug, PartialEq)]
struct Content {
    identity: Option<Identity>,
    vote: Option<SavedVote>,
    purged: Option<LogPoint>,
    committed: Option<LogPoint>,
    entries: BTreeMap<u64, Record>,
}

pub(super) fn run(input: &[u8]) -> Accepted {
    let folder = scratch_folder();
    let files = write_files(folder.path(), input)?;
    let engine = match EngineKind::Segments.open(folder.path()) {
        Ok(engine) => engine,
        Err(OpenError::Damaged { .. } | OpenError::Newer { .. } | OpenError::EarlierRelease { .. }) => {
            let is_unchanged =
                files.iter().all(|(path, bytes)| fs::read(path).is_ok_and(|now| now == *bytes));
            assert!(is_unchanged, "a damaged log must stay as it was found");
            return None;
        }
        Err(other) => panic!("wrong kind of error: {other:?}"),
    };
    let mut content = read(&*engine);
    // The engine has found no log, and has begun one. Reading its file of 8 MiB again would be slow.
    if folder.path().join(segment_name(files.len() - 1)).exists() {
        assert!(content.entries.is_empty() && content.vote.is_none());
        return Some(());
    }
    let last = content.entries.keys().next_back().copied().or(content.purged.map(|point| point.index));
    // No index follows the highest one, and the end of the log must be a number too.
    if let Some(next) = last.map_or(Some(0), |last| Some(last.checked_add(2)? - 1)) {
        let record = Record { term: 9, kind: RecordKind::Command, body: "appended".into() };
        let (sender, done) = channel();
        engine.append(next, vec![record.clone()], Box::new(move |result| sender.send(result).unwrap()));
        done.recv().unwrap().expect("an accepted log can be continued");
        content.entries.insert(next, record);
    }
    engine.close();
    let reopened = EngineKind::Segments.open(folder.path()).expect("an accepted log can be opened again");
    let again = read(&*reopened);
    assert_eq!(again.entries, content.entries);
    // A deleted segment is replaced by the copy of the state in the next one. A mutation can make that copy incomplete.
    if files.iter().all(|(path, _)| path.exists()) {
        assert_eq!(again, content);
    }
    Some(())
}

fn write_files(folder: &Path, input: &[u8]) -> Option<Vec<(PathBuf, Vec<u8>)>> {
    let (is_repaired, input) = split_repair(input)?;
    let parts = split_parts(input);
    let mut flushed = parts[0].to_vec();
    let mut segments: Vec<_> = parts[1..].iter().take(FILES_MAX).map(|part| log_files::pad(part)).collect();
    if is_repaired {
        log_files::repair_flushed(&mut flushed);
        log_files::repair_segments(&mut segments);
    }
    let named = segments.into_iter().zip(0..).map(|(bytes, at)| (folder.join(segment_name(at)), bytes));
    let files: Vec<_> = named.chain([(folder.join("flushed"), flushed)]).collect();
    files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    Some(files)
}

fn segment_name(number: usize) -> String {
    format!("segment-{number:06}")
}

fn read(engine: &dyn Engine) -> Content {
    let recovered = engine.load().unwrap();
    let mut entries = BTreeMap::new();
    if let Some((first, last)) = recovered.log {
        let records = engine.read(first..last + 1, usize::MAX).expect("an accepted log has its entries");
        assert_eq!(records.len() as u64, last - first + 1, "an accepted log lacks entries");
        assert!(
            !recovered.tail.is_empty() && records.ends_with(&recovered.tail),
            "the tail isn't the log's end"
        );
        entries.extend((first..=last).zip(records));
    }
    let (vote, purged, committed) = (recovered.vote, recovered.purged, recovered.committed);
    Content { identity: engine.identity(), vote, purged, committed, entries }
}
