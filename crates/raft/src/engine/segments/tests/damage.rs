//! Tests that opening a log fails if *confirmed* data is damaged, which is data that the engine has reported as
//! durable. The log is stored in *segment* files, which contain *frames*: blocks of data with a checksum.

use super::*;

/// Returns the files of a small log with entries, a vote, a truncation, a purge and a commit index. It has 4 frames,
/// one for each `append` and `vote`.
fn small_log() -> BTreeMap<String, Vec<u8>> {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    append(&*engine, 1, records(1, 5)).expect("the entries are durable");
    vote(&*engine, 2).expect("the vote is durable");
    engine.truncate_after(Some(3));
    append(&*engine, 4, records(2, 4)).expect("the entries are durable");
    engine.purge_to(LogPoint { term: 1, index: 2 });
    engine.save_committed(Some(LogPoint { term: 2, index: 5 }));
    append(&*engine, 8, records(2, 1)).expect("the entries are durable");
    drop(engine);
    files(dir.path())
}

/// Asserts that the log has everything that `small_log` wrote.
fn assert_is_small_log(recovered: &Recovered) {
    assert_eq!(recovered.log, Some((3, 8)));
    assert_eq!(recovered.tail, [records(1, 1), records(2, 5)].concat());
    assert_eq!(recovered.vote.map(|vote| vote.term), Some(2));
    assert_eq!(recovered.purged, Some(LogPoint { term: 1, index: 2 }));
    assert_eq!(recovered.committed, Some(LogPoint { term: 2, index: 5 }));
}

/// Puts `files` into `dir`, and returns true if opening the log fails. Panics if the log opens, but differs from
/// `small_log`.
fn is_rejected(dir: &TempDir, files: &BTreeMap<String, Vec<u8>>) -> bool {
    put_files(dir.path(), files);
    match open(dir.path()) {
        Ok((_, recovered)) => {
            assert_is_small_log(&recovered);
            false
        }
        Err(OpenError::Damaged { .. }) => true,
        Err(other) => panic!("{other}"),
    }
}

/// Returns the length of a file without the zeros at its end.
fn used_bytes(segment: &[u8]) -> usize {
    segment.iter().rposition(|byte| *byte != 0).expect("the file is not empty") + 1
}

#[test]
fn a_changed_byte_is_detected() {
    let dir = TempDir::new().expect("a temporary directory");
    let intact = small_log();
    assert!(!is_rejected(&dir, &intact));
    let mut unnoticed = 0;
    for (name, bytes) in &intact {
        for at in 0..used_bytes(bytes) + 64 {
            let mut damaged = intact.clone();
            let Some(byte) = damaged.get_mut(name).and_then(|bytes| bytes.get_mut(at)) else { continue };
            *byte ^= 0x5a;
            unnoticed += usize::from(!is_rejected(&dir, &damaged));
        }
    }
    // No checksum covers the padding between frames, or the 64 bytes after the end of the log that the loop also
    // changes. Changing these bytes is harmless.
    assert!(unnoticed < 150, "{unnoticed} bytes can change unnoticed");
}

#[test]
fn zeros_instead_of_confirmed_data_are_detected() {
    let dir = TempDir::new().expect("a temporary directory");
    let intact = small_log();
    let end = used_bytes(&intact["segment-000000"]);
    for bytes in [1, 8, 64, 512] {
        for at in (0..end).step_by(13) {
            let mut damaged = intact.clone();
            let segment = damaged.get_mut("segment-000000").expect("the file exists");
            let range = at..(at + bytes).min(end);
            let changes = segment[range.clone()].iter().any(|byte| *byte != 0);
            segment[range].fill(0);
            // If several bytes up to the very end of the log become zeros, this looks like an interrupted write, but
            // must be an error. In the other cases the log may open, and `is_rejected` checks that no confirmed data is
            // missing.
            assert!(
                is_rejected(&dir, &damaged) || !changes || bytes == 1 || at + bytes < end,
                "{bytes} bytes at {at}"
            );
        }
    }
}

#[test]
fn a_truncated_or_missing_file_is_detected() {
    let dir = TempDir::new().expect("a temporary directory");
    let intact = small_log();
    let segment = &intact["segment-000000"];
    for kept in (0..segment.len()).step_by(97) {
        let mut damaged = intact.clone();
        damaged.insert("segment-000000".into(), segment[..kept].to_vec());
        assert!(is_rejected(&dir, &damaged), "{kept} bytes");
    }
    for name in intact.keys() {
        let mut damaged = intact.clone();
        damaged.remove(name);
        assert!(is_rejected(&dir, &damaged), "without {name}");
    }
}

#[test]
fn a_missing_or_damaged_segment_is_detected() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    for index in 1..=60 {
        append(&*engine, index, vec![record(1, 1_000)]).expect("the entries are durable");
    }
    drop(engine);
    let intact = files(dir.path());
    let names: Vec<_> = intact.keys().filter(|name| name.starts_with("segment-")).cloned().collect();
    assert!(names.len() >= 4);
    for name in &names {
        // A file with only zeros was created in advance, and contains no data yet.
        if intact[name].iter().all(|byte| *byte == 0) {
            continue;
        }
        let mut damaged = intact.clone();
        damaged.remove(name);
        let error = open(with_files(&damaged).path()).err().unwrap_or_else(|| panic!("without {name}"));
        assert!(error.to_string().contains("must not continue with this data"), "{error}");
        let mut damaged = intact.clone();
        damaged.get_mut(name).expect("the file exists")[5_000] ^= 1;
        let error = open(with_files(&damaged).path()).err().unwrap_or_else(|| panic!("{name} is damaged"));
        assert!(error.to_string().contains("at byte") || error.to_string().contains("frame"), "{error}");
    }
}

/// After a power failure, the file `flushed`, which records how much of the log is durable, may be outdated. The test
/// resets it to 0. Damage must still be detected, because each frame records which earlier frames were already durable.
#[test]
fn damage_before_a_later_fsync_is_detected() {
    let dir = TempDir::new().expect("a temporary directory");
    let mut intact = small_log();
    intact.insert("flushed".into(), crate::codec::seal(&0_u64));
    assert!(!is_rejected(&dir, &intact));
    let segment = intact["segment-000000"].clone();
    // The last frame proves that all earlier ones were durable.
    let last = frame_at(&segment, 4);
    for at in 0..last {
        let mut damaged = intact.clone();
        damaged.get_mut("segment-000000").expect("the file exists")[at] ^= 0x5a;
        // Padding has no checksum, so the log may open. `is_rejected` then panics if any data is missing.
        is_rejected(&dir, &damaged);
    }
    // These bytes are in the segment header (0 and 20), and in frames 1, 2 and 3. Changing them must be an error.
    for at in [0, 20, segment_file::HEAD + 3, frame_at(&segment, 2) + 9, frame_at(&segment, 3) + 40] {
        let mut damaged = intact.clone();
        damaged.get_mut("segment-000000").expect("the file exists")[at] ^= 0x5a;
        assert!(is_rejected(&dir, &damaged), "byte {at}");
    }
}

#[test]
fn the_error_names_position_and_remedy() {
    let mut damaged = small_log();
    let segment = damaged.get_mut("segment-000000").expect("the file exists");
    let second = frame_at(segment, 2);
    segment[second + 40] ^= 1;
    let dir = with_files(&damaged);
    let error = open(dir.path()).err().expect("the log is damaged").to_string();
    let path = dir.path().join("segment-000000");
    assert!(error.starts_with(&format!("{} is damaged", path.display())), "{error}");
    assert!(error.contains(&format!("byte {second}")) && error.contains("checksum"), "{error}");
    assert!(error.contains("must not continue with this data"), "{error}");
    // The failed attempt must not repair the log.
    assert!(open(dir.path()).is_err());
}

#[test]
fn a_segment_with_a_newer_version_is_an_error() {
    let mut newer = small_log();
    let segment = newer.get_mut("segment-000000").expect("the file exists");
    // Byte 8 of the segment header is the version, and bytes 12 to 15 are the checksum of the others.
    segment[8] = crate::codec::VERSION + 1;
    let checksum = crc32fast::hash(&[&segment[..12], &segment[16..64]].concat());
    segment[12..16].copy_from_slice(&checksum.to_le_bytes());
    let error = open(with_files(&newer).path()).err().expect("the version is too new");
    assert!(matches!(&error, OpenError::Newer { .. }), "{error}");
}
