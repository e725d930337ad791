//! Tests that sled's store is durable, and that missing or damaged data in its files is detected. A *row* is one
//! value in sled, and contains several consecutive log entries.

use std::fs::{self, File};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::engine::tests::{append, record, records};

/// sled moves large values to separate files in `blobs/`, which the engine doesn't sync. So that directory must stay
/// empty, even with entries of the maximum size.
#[test]
fn large_entries_stay_in_the_synced_file() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    let mut first = 1;
    for round in 0..40 {
        let large = vec![record(1, crate::COMMAND_BYTES_MAX); 3];
        append(&*engine, first, large).expect("the entries are durable");
        append(&*engine, first + 3, records(1, 300 * (round % 3 + 1))).expect("the entries are durable");
        first += 3 + 300 * (round as u64 % 3 + 1);
    }
    drop(engine);
    let blobs = fs::read_dir(dir.path().join("blobs")).expect("sled creates this directory");
    assert_eq!(blobs.count(), 0, "fsync doesn't cover separate files");
}

#[test]
fn opening_waits_until_the_file_is_unlocked() {
    let dir = TempDir::new().expect("a temporary directory");
    drop(open_sled(dir.path()).expect("the log opens"));
    // Lock the file, as sled's threads still do for a moment after a store is closed.
    let held = File::open(dir.path().join("db")).expect("the file exists");
    held.lock().expect("the file is not locked");
    let path = dir.path().to_owned();
    let opening = thread::spawn(move || open_sled(&path).map(drop));
    thread::sleep(Duration::from_millis(20));
    assert!(!opening.is_finished(), "opening must wait for the lock");
    drop(held);
    opening.join().expect("the thread ends").expect("the log opens");
}

#[test]
fn a_missing_row_is_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    append(&*engine, 1, records(1, 10)).expect("the entries are durable");
    append(&*engine, 11, records(1, 10)).expect("the entries are durable");
    append(&*engine, 21, records(1, 10)).expect("the entries are durable");
    drop(engine);
    with_tree(&dir, |tree| {
        tree.remove(row_key(11)).expect("the row exists");
    });
    let error = open_sled(dir.path()).err().expect("there is a gap").to_string();
    assert!(error.contains("entry 10 is followed by entry 21"), "{error}");
    assert!(error.contains("must not continue with this data"), "{error}");
}

#[test]
fn a_damaged_row_is_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    append(&*engine, 1, records(1, 10)).expect("the entries are durable");
    drop(engine);
    with_tree(&dir, |tree| {
        let mut row = tree.get(row_key(1)).expect("the file is readable").expect("the row exists").to_vec();
        row[100] ^= 1;
        tree.insert(row_key(1), row).expect("the file is written");
    });
    let error = open_sled(dir.path()).err().expect("the log is damaged");
    assert!(matches!(&error, OpenError::Damaged { path, .. } if path.ends_with("db")), "{error}");
}

#[test]
fn a_row_with_a_newer_version_is_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    append(&*engine, 1, records(1, 1)).expect("the entries are durable");
    drop(engine);
    with_tree(&dir, |tree| {
        let mut row = tree.get(row_key(1)).expect("the file is readable").expect("the row exists").to_vec();
        row[0] = crate::codec::VERSION + 1;
        tree.insert(row_key(1), row).expect("the file is written");
    });
    let error = open_sled(dir.path()).err().expect("the version is too new");
    assert!(matches!(&error, OpenError::Newer { .. }), "{error}");
}

#[test]
fn a_damaged_file_is_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    append(&*engine, 1, records(1, 3_000)).expect("the entries are durable");
    append(&*engine, 3_001, records(2, 3_000)).expect("the entries are durable");
    drop(engine);
    let db = dir.path().join("db");
    let mut bytes = fs::read(&db).expect("the file is readable");
    bytes[200_000..200_064].fill(0xa5);
    fs::write(&db, bytes).expect("the file is written");
    let error = open_sled(dir.path()).err().expect("the log is damaged");
    assert!(matches!(&error, OpenError::Damaged { path, .. } if *path == db), "{error}");
}

#[test]
fn a_missing_end_is_an_error() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    for first in 1..=20 {
        append(&*engine, first, records(1, 1)).expect("the entries are durable");
    }
    drop(engine);
    let db = dir.path().join("db");
    let whole = fs::read(&db).expect("the file is readable");
    for kept in (0..whole.len()).step_by(whole.len() / 40) {
        fs::write(&db, &whole[..kept]).expect("the file is written");
        let error = open_sled(dir.path()).err().unwrap_or_else(|| panic!("{kept} of {} bytes", whole.len()));
        assert!(matches!(&error, OpenError::Damaged { .. }), "{kept} bytes: {error}");
    }
}

#[test]
fn an_interrupted_write_is_ignored() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    append(&*engine, 1, records(1, 10)).expect("the entries are durable");
    let (db, flushed) = (dir.path().join("db"), dir.path().join("flushed"));
    let before = (
        fs::read(&db).expect("the file is readable").len(),
        fs::read(&flushed).expect("the file is readable"),
    );
    append(&*engine, 11, records(1, 10)).expect("the entries are durable");
    drop(engine);
    let whole = fs::read(&db).expect("the file is readable");
    // Simulate a crash in the middle of the second write: cut off half of it, and restore the file `flushed`, which is
    // updated only after a successful fsync.
    fs::write(&db, &whole[..usize::midpoint(before.0, whole.len())]).expect("the file is written");
    fs::write(&flushed, before.1).expect("the file is written");
    let engine = open_sled(dir.path()).expect("the log opens");
    assert_eq!(engine.load().expect("the log loads").tail, records(1, 10));
}

/// Opens the database without the engine, so that `change` can damage it.
fn with_tree(dir: &TempDir, change: impl FnOnce(&sled::Tree)) {
    // Wait for sled's threads, which keep the file locked for a moment after a store is closed.
    File::open(dir.path().join("db")).and_then(|file| file.lock()).expect("the file can be locked");
    let db = sled::Config::new().path(dir.path()).segment_size(SEGMENT_BYTES).open().expect("the log opens");
    change(&db.open_tree("raft").expect("the log opens"));
    db.flush().expect("sled flushes");
}

#[test]
fn a_scrub_reads_the_whole_file_and_reports_errors() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sled(dir.path()).expect("the log opens");
    append(&*engine, 1, vec![record(1, 60_000); 150]).expect("the entries are durable");
    let positions: Vec<_> =
        std::iter::successors(Some(0), |position| engine.scrub(*position, Duration::ZERO)).collect();
    let bytes = fs::metadata(dir.path().join("db")).expect("the file exists").len();
    assert_eq!(positions.len() as u64, bytes / SCRUB_BYTES as u64 + 1);
    assert_eq!(engine.damage(), None);
    // No disk can read at this position.
    assert_eq!(engine.scrub(u64::MAX, Duration::ZERO), None);
    assert!(engine.damage().is_some_and(|damage| !damage.is_repairable));
}
