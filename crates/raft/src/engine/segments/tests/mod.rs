//! Tests of the `segments` engine, and helpers for them. Most tests use small files, so that a few entries fill a file
//! and files are soon reused.
//!
//! The engine writes log entries in *frames*, which have a number and a checksum (see `frame.rs`).

mod damage;
mod power;
mod repair;
mod reuse;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;

use super::*;
use crate::engine::LogPoint;
use crate::engine::tests::{append, record, records, vote};

/// Size of the files in most tests.
const SMALL: u64 = 16 << 10;

fn open(dir: &Path) -> Result<(Arc<dyn Engine>, Recovered), OpenError> {
    let engine = open_sized(dir, SMALL)?;
    let recovered = engine.load()?;
    Ok((engine, recovered))
}

fn must_open(dir: &Path) -> (Arc<dyn Engine>, Recovered) {
    open(dir).unwrap_or_else(|error| panic!("could not open the log: {error}"))
}

/// Returns the contents of all files by name. Skips files that the engine's background thread is just creating or
/// removing.
fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let names = fs::read_dir(dir)
        .expect("the directory is readable")
        .map(|file| file.expect("the file is readable").file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned()).filter(|name| !name.ends_with(".tmp"));
    names.filter_map(|name| Some((name.clone(), fs::read(dir.join(name)).ok()?))).collect()
}

/// Creates a directory with these files.
fn with_files(files: &BTreeMap<String, Vec<u8>>) -> TempDir {
    let dir = TempDir::new().expect("a temporary directory");
    put_files(dir.path(), files);
    dir
}

/// Replaces all files of a directory.
fn put_files(dir: &Path, files: &BTreeMap<String, Vec<u8>>) {
    for file in fs::read_dir(dir).expect("the directory is readable") {
        let file = file.expect("the file is readable");
        if !files.contains_key(&*file.file_name().to_string_lossy()) {
            fs::remove_file(file.path()).expect("the file is removed");
        }
    }
    for (name, bytes) in files {
        // `fs::write` would free the blocks of the file, which makes the next flush much slower.
        let file = fs::File::options().write(true).create(true).truncate(false).open(dir.join(name));
        let mut file = file.expect("the file opens");
        file.write_all(bytes).expect("the file is written");
        file.set_len(bytes.len() as u64).expect("the file is shortened");
    }
}

fn count_segment_files(dir: &Path) -> usize {
    files(dir).keys().filter(|name| name.starts_with("segment-")).count()
}

#[test]
fn all_operations_fail_after_an_entry_that_is_too_large() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    append(&*engine, 1, records(1, 1)).expect("the entries are durable");
    assert!(append(&*engine, 2, vec![record(1, crate::COMMAND_BYTES_MAX + 1)]).is_err());
    assert!(engine.failed().borrow().as_ref().is_some_and(|why| why.contains("larger")));
    assert!(append(&*engine, 2, records(1, 1)).is_err());
    drop(engine);
    assert_eq!(must_open(dir.path()).1.tail, records(1, 1));
}

#[test]
fn a_gap_between_entries_is_rejected() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    append(&*engine, 1, records(1, 3)).expect("the entries are durable");
    assert!(append(&*engine, 5, records(1, 1)).is_err());
    drop(engine);
    assert_eq!(must_open(dir.path()).1.log, Some((1, 3)));
}

/// A crash interrupts a write of frames 2 and 3, and only frame 3 reaches the disk intact. The restarted log ends with
/// frame 1 and gets a new frame 2. At the next start, the old frame 3 has the right position and number, but must not
/// become part of the log.
#[test]
fn frames_after_an_interrupted_write_never_return() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    append(&*engine, 1, records(1, 1)).expect("the entries are durable");
    let before = files(dir.path());
    // Write frames 2 and 3. Choose the size of frame 2 so that it ends at the end of a block. Then writing a new frame
    // 2 of the same size doesn't overwrite frame 3.
    let first = &before["segment-000000"][segment_file::HEAD..];
    let end = segment_file::HEAD + frame::parse(first).unwrap_or_else(|why| panic!("{why}")).bytes();
    let bytes = BLOCK - end - frame::HEAD - item::HEAD - item::RUN_HEAD - record(1, 0).stored_bytes();
    append(&*engine, 2, vec![record(1, bytes)]).expect("the entries are durable");
    append(&*engine, 3, vec![record(9, 3_000)]).expect("the entries are durable");
    drop(engine);
    let mut damaged = files(dir.path());
    // The file `flushed` records the last fsync. Restore its old content, as if frames 2 and 3 had never been reported as
    // durable.
    damaged.insert("flushed".into(), before["flushed"].clone());
    // A frame's field `synced` (bytes 16..24) names the last frame that was durable when it was written. Set it to 1 in frame
    // 3, as if frames 2 and 3 had been written together. Otherwise recovery would know that frame 2 was durable, and report
    // a damaged log.
    let segment = damaged.get_mut("segment-000000").expect("the file exists");
    let second = frame_at(segment, 2);
    let third = frame_at(segment, 3);
    assert_eq!(third, BLOCK);
    segment[third + 16..third + 24].copy_from_slice(&1_u64.to_le_bytes());
    reseal(segment, third);
    segment[second + 100] ^= 1;
    let dir = with_files(&damaged);
    let (engine, recovered) = must_open(dir.path());
    assert_eq!(recovered.log, Some((1, 1)));
    // The new frame has the same length as the damaged one, so the old frame 3 comes directly after it.
    append(&*engine, 2, vec![record(5, bytes)]).expect("the entries are durable");
    drop(engine);
    assert_eq!(must_open(dir.path()).1.tail, [records(1, 1), vec![record(5, bytes)]].concat());
}

/// Returns the position of the frame `number`.
fn frame_at(segment: &[u8], number: u64) -> usize {
    let mut at = segment_file::HEAD;
    loop {
        let frame = frame::parse(&segment[at..]).unwrap_or_else(|why| panic!("frame {number}: {why}"));
        if frame.id.number == number {
            return at;
        }
        at += frame.bytes();
    }
}

/// Updates the checksum of a changed frame.
fn reseal(segment: &mut [u8], at: usize) {
    let items =
        u32::from_le_bytes(segment[at + 4..at + 8].try_into().expect("the slice has 4 bytes")) as usize;
    let checksum = crc32fast::hash(&segment[at + 4..at + frame::HEAD + items]);
    segment[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
}
