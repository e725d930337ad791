//! Damages the files of an open log, and takes the steps of `compaction/repair.rs`.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use super::*;
use crate::engine::wait_for;

const LAST: u64 = 24;

/// Writes two segments with entries and votes.
fn running_log() -> (TempDir, Arc<dyn Engine>) {
    let dir = TempDir::new().expect("a temporary directory");
    let (engine, _) = must_open(dir.path());
    for index in 1..=LAST {
        append(&*engine, index, vec![record(1, 800)]).expect("the entries are durable");
        vote(&*engine, index).expect("the vote is durable");
    }
    (dir, engine)
}

fn change_byte(dir: &Path, name: &str, at: usize) {
    let file = fs::File::options().write(true).open(dir.join(name)).expect("the file opens");
    file.write_all_at(&[files(dir)[name][at] ^ 0x5a], at as u64).expect("the file is written");
}

fn scrub(engine: &dyn Engine) {
    let mut next = Some(0);
    while let Some(position) = next {
        next = engine.scrub(position, Duration::ZERO);
    }
}

fn flush(engine: &dyn Engine) {
    wait_for(|done| engine.flush_again(done)).expect("the flush succeeds");
}

/// Returns whether a start after a crash succeeds. If so, it must find the vote, and all entries that weren't purged.
fn survives_a_crash(dir: &Path) -> bool {
    let Ok((_, found)) = open(with_files(&files(dir)).path()) else { return false };
    let purged = found.purged.map_or(0, |point| point.index);
    assert_eq!(found.vote.map(|vote| vote.term), Some(LAST));
    assert_eq!(found.tail, vec![record(1, 800); (LAST - purged) as usize]);
    true
}

/// Returns whether the log was damaged.
fn repair(dir: &Path, engine: Arc<dyn Engine>) -> bool {
    scrub(&*engine);
    let is_damaged = engine.damage().is_some();
    assert!(survives_a_crash(dir) || is_damaged, "the scrub has missed what stops a start");
    flush(&*engine);
    survives_a_crash(dir);
    if let Some(damage) = engine.damage() {
        let end = damage.purge_before.expect("the damaged file is no longer the newest");
        engine.purge_to(LogPoint { term: 1, index: end - 1 });
        survives_a_crash(dir);
        flush(&*engine);
    }
    assert_eq!((engine.damage(), engine.repairs()), (None, u64::from(is_damaged)));
    drop(engine);
    assert!(survives_a_crash(dir), "the repaired log doesn't open");
    is_damaged
}

#[test]
fn damage_in_headers_votes_and_entries_is_repaired() {
    for name in ["segment-000000", "segment-000001"] {
        let segment = files(running_log().0.path()).remove(name).expect("the file exists");
        let vote = segment.windows(4).rposition(|name| name == b"vote").expect("the segment has a vote");
        // These are the magic, the version, the segment's number, its first frame, an entry, and its last vote.
        for at in [0, 8, 16, segment_file::HEAD + 40, 2_500, vote + item::HEAD] {
            let (dir, engine) = running_log();
            change_byte(dir.path(), name, at);
            assert!(repair(dir.path(), engine), "byte {at} of {name}");
            assert!(!files(dir.path()).contains_key(name), "the damaged file is kept");
        }
    }
}

/// Returns a running log whose first file is a spare.
fn purged_log() -> (TempDir, Arc<dyn Engine>) {
    let (dir, engine) = running_log();
    engine.purge_to(LogPoint { term: 1, index: LAST - 1 });
    flush(&*engine);
    (dir, engine)
}

#[test]
fn unused_space_and_spare_files_are_no_damage_unless_they_stop_a_start() {
    for (name, at) in
        [("segment-000001", SMALL as usize - 1), ("segment-000000", 2_500), ("segment-000000", 8)]
    {
        let (dir, engine) = purged_log();
        change_byte(dir.path(), name, at);
        assert!(!repair(dir.path(), engine), "byte {at} of {name}");
    }
    let (dir, engine) = purged_log();
    let spare =
        fs::File::options().write(true).open(dir.path().join("segment-000000")).expect("the file opens");
    spare.set_len(SMALL / 2).expect("the file is cut short");
    assert!(!survives_a_crash(dir.path()));
    assert!(repair(dir.path(), engine));
}

#[test]
fn a_scrub_beside_writes_and_purges_finds_no_damage() {
    let (_dir, engine) = running_log();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in LAST + 1..500 {
                engine.purge_to(LogPoint { term: 1, index: index - 5 });
                append(&*engine, index, vec![record(1, 3_000)]).expect("the entries are durable");
            }
        });
        while !writer.is_finished() {
            scrub(&*engine);
        }
    });
    assert_eq!((engine.damage(), engine.repairs()), (None, 0));
}

#[test]
fn the_next_flush_repairs_the_file_flushed() {
    for junk in [&b""[..], &[b'?'; 5], &[b'?'; 100]] {
        let (dir, engine) = running_log();
        fs::write(dir.path().join("flushed"), junk).expect("the file is written");
        assert!(!survives_a_crash(dir.path()));
        flush(&*engine);
        assert!(survives_a_crash(dir.path()), "{} bytes", junk.len());
    }
}
