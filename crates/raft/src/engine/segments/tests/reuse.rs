//! Tests that files are filled one after the other, and reused.

use super::*;
use crate::engine::TAIL_BYTES;

#[test]
fn a_log_can_have_many_segments() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    let mut index = 1;
    for round in 0..60 {
        let count = 1 + round % 7;
        append(&*engine, index, vec![record(index, 500); count as usize]).expect("the entries are durable");
        index += count;
        vote(&*engine, round + 1).expect("the vote is durable");
    }
    assert!(count_segment_files(dir.path()) > 6);
    for from in 1..index {
        let read = engine.read(from..index, 3_000).expect("the entries exist");
        // Each entry has more than 500 bytes, and the limit is 3,000.
        assert!((1..=6).contains(&read.len()));
        assert_eq!(engine.read(from..from + 1, 0).expect("the entries exist").len(), 1);
    }
    let all = engine.read(1..index, usize::MAX).expect("the entries exist");
    drop(engine);
    let (_, recovered) = must_open(dir.path());
    assert_eq!(recovered.log, Some((1, index - 1)));
    assert_eq!(recovered.tail, all);
    assert_eq!(recovered.vote.map(|vote| vote.term), Some(60));
}

/// Appends and purges for a long time, and reopens the log now and then. Files must be reused instead of piling up. The
/// vote is written only once, so it must survive the reuse of its file.
#[test]
fn the_number_of_files_has_a_limit() {
    let dir = TempDir::new().expect("a temporary directory");
    let (mut engine, _) = must_open(dir.path());
    vote(&*engine, 3).expect("the vote is durable");
    let mut next = 1;
    let mut most_files = 0;
    for round in 1..=400 {
        append(&*engine, next, records(round, 40)).expect("the entries are durable");
        next += 40;
        // In 10 of every 100 rounds, keep only a short log. The first of these purges frees many files at once.
        let kept = if round % 100 < 90 { 2_000 } else { 100 };
        if next > kept {
            engine.purge_to(LogPoint { term: round, index: next - kept });
            append(&*engine, next, records(round, 1)).expect("the entries are durable");
            next += 1;
        }
        if round % 37 == 0 {
            drop(engine);
            let recovered;
            (engine, recovered) = must_open(dir.path());
            assert_eq!(recovered.log.map(|(_, last)| last), Some(next - 1));
            assert_eq!(recovered.vote.map(|vote| vote.term), Some(3));
        }
        most_files = most_files.max(count_segment_files(dir.path()));
    }
    drop(engine);
    // 2,000 entries need at most 16 files. One more is being written, and one is created in advance.
    let limit = 16 + SPARES_MAX + 2;
    assert!(most_files <= limit, "{most_files} files, more than {limit}");
    // The log is short after the last purges, so most of these files are unused.
    assert!(
        count_segment_files(dir.path()) <= SPARES_MAX + 4,
        "{} files are kept",
        count_segment_files(dir.path())
    );
}

#[test]
fn a_purged_segment_is_reused() {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    for index in 1..=40 {
        append(&*engine, index, vec![record(1, 1_000)]).expect("the entries are durable");
    }
    engine.purge_to(LogPoint { term: 1, index: 40 });
    // This also makes the purge durable, so its files are free from here on.
    append(&*engine, 41, vec![record(2, 1_000)]).expect("the entries are durable");
    let files_before = count_segment_files(dir.path());
    for index in 42..=60 {
        append(&*engine, index, vec![record(2, 1_000)]).expect("the entries are durable");
    }
    assert_eq!(count_segment_files(dir.path()), files_before);
    assert!(engine.read(40..41, usize::MAX).is_err());
    drop(engine);
    let (_, recovered) = must_open(dir.path());
    assert_eq!(recovered.log, Some((41, 60)));
    assert!(recovered.tail.iter().all(|record| record.term == 2));
}

#[test]
fn only_the_newest_entries_are_loaded() {
    let dir = TempDir::new().expect("a temporary directory");
    let engine = open_sized(dir.path(), SEGMENT_BYTES).expect("the log opens");
    for index in 0..220 {
        append(&*engine, index + 1, vec![record(index + 1, 90_000)]).expect("the entries are durable");
    }
    drop(engine);
    let recovered =
        open_sized(dir.path(), SEGMENT_BYTES).expect("the log opens").load().expect("the log loads");
    assert_eq!(recovered.log, Some((1, 220)));
    let bytes: usize = recovered.tail.iter().map(Record::stored_bytes).sum();
    // The tail has only whole entries of 90,000 bytes, so it can be somewhat smaller than the limit.
    assert!(bytes <= TAIL_BYTES && bytes > TAIL_BYTES - 200_000, "{bytes}");
    assert_eq!(recovered.tail.last().map(|record| record.term), Some(220));
}
