//! Tests that every `Engine` on disk must pass. An engine stores the Raft log, the vote and the identity of a node.
//!
//! Some writes, such as `purge_to` and `save_committed`, become durable only with the next append or vote. So the tests
//! add an append or a vote after them, before they reopen the log.

use std::io;
use std::sync::{Arc, mpsc};

use tempfile::TempDir;

use super::{Engine, EngineKind, Identity, LogPoint, Record, RecordKind, Recovered, SavedVote};
use crate::error::OpenError;

/// Returns an entry whose body has `bytes` bytes. Each byte is the term, so entries of different terms have different
/// bodies.
pub(super) fn record(term: u64, bytes: usize) -> Record {
    Record { term, kind: RecordKind::Command, body: vec![term as u8; bytes].into() }
}

pub(super) fn records(term: u64, count: usize) -> Vec<Record> {
    vec![record(term, 100); count]
}

/// Appends entries and waits until they are durable.
pub(super) fn append(engine: &dyn Engine, first: u64, records: Vec<Record>) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    engine.append(first, records, Box::new(move |result| sender.send(result).expect("the test waits")));
    receiver.recv().expect("the engine reports the result")
}

/// Saves a vote and waits until it is durable.
pub(super) fn vote(engine: &dyn Engine, term: u64) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    let vote = SavedVote { term, node: 7, granted: true };
    engine.save_vote(vote, Box::new(move |result| sender.send(result).expect("the test waits")));
    receiver.recv().expect("the engine reports the result")
}

/// Closes the engine and opens it again, like a restart. Returns the new engine and the data that it found.
fn reopen(kind: EngineKind, dir: &TempDir, engine: Arc<dyn Engine>) -> (Arc<dyn Engine>, Recovered) {
    drop(engine);
    let engine = kind.open(dir.path()).expect("the log opens");
    let recovered = engine.load().expect("the log loads");
    (engine, recovered)
}

/// Runs a test with an empty log of each engine.
fn for_each_engine(test: impl Fn(EngineKind, &TempDir, Arc<dyn Engine>)) {
    for kind in EngineKind::ALL {
        let dir = TempDir::new().expect("a temporary directory");
        assert_eq!(EngineKind::of(dir.path()).expect("the file is readable"), None);
        let engine = kind.open(dir.path()).expect("the log opens");
        assert_eq!(EngineKind::of(dir.path()).expect("the file is readable"), Some(kind));
        test(kind, &dir, engine);
    }
}

#[test]
fn log_and_vote_survive_a_restart() {
    for_each_engine(|kind, dir, engine| {
        append(&*engine, 1, records(1, 10)).expect("the entries are durable");
        engine.save_vote(SavedVote { term: 2, node: 7, granted: true }, Box::new(|_| {}));
        engine.save_committed(Some(LogPoint { term: 1, index: 4 }));
        append(&*engine, 11, records(2, 2_000)).expect("the entries are durable");
        let (engine, recovered) = reopen(kind, dir, engine);
        assert_eq!(recovered.vote, Some(SavedVote { term: 2, node: 7, granted: true }));
        assert_eq!(recovered.committed, Some(LogPoint { term: 1, index: 4 }));
        assert_eq!(recovered.log, Some((1, 2_010)));
        assert_eq!(recovered.tail.len(), 2_010);
        let read = engine.read(9..13, usize::MAX).expect("the entries exist");
        assert_eq!(read, [records(1, 2), records(2, 2)].concat());
        engine.save_committed(None);
        append(&*engine, 2_011, records(2, 1)).expect("the entries are durable");
        assert_eq!(reopen(kind, dir, engine).1.committed, None);
    });
}

#[test]
fn identity_survives_a_restart() {
    for_each_engine(|kind, dir, engine| {
        assert_eq!(engine.identity(), None);
        let identity = Identity {
            node: palisade_core::ids::NodeId(7),
            name: palisade_core::ids::NodeName::new("n7").expect("a valid name"),
            cluster: palisade_core::ids::ClusterName::new("c").expect("a valid name"),
            cluster_id: None,
            token_base: None,
            has_joined: false,
        };
        engine.save_identity(identity.clone(), Box::new(|_| {}));
        assert_eq!(reopen(kind, dir, engine).0.identity(), Some(identity));
    });
}

#[test]
fn truncating_keeps_earlier_entries() {
    for_each_engine(|kind, dir, engine| {
        append(&*engine, 1, records(1, 50)).expect("the entries are durable");
        engine.truncate_after(Some(20));
        append(&*engine, 21, records(2, 5)).expect("the entries are durable");
        assert_eq!(
            engine.read(20..22, usize::MAX).expect("the entries exist"),
            [record(1, 100), record(2, 100)]
        );
        let (engine, recovered) = reopen(kind, dir, engine);
        assert_eq!(recovered.log, Some((1, 25)));
        assert_eq!(recovered.tail, [records(1, 20), records(2, 5)].concat());
        engine.truncate_after(None);
        append(&*engine, 1, records(3, 1)).expect("the entries are durable");
        assert_eq!(reopen(kind, dir, engine).1.tail, records(3, 1));
    });
}

/// A follower that gets a snapshot from the leader purges its log up to an entry that it never had, here 5,000. The log
/// then continues after that entry.
#[test]
fn purging_can_reach_beyond_the_end() {
    for_each_engine(|kind, dir, engine| {
        append(&*engine, 1, records(1, 1_500)).expect("the entries are durable");
        engine.purge_to(LogPoint { term: 1, index: 900 });
        append(&*engine, 1_501, records(1, 1)).expect("the entries are durable");
        let (engine, recovered) = reopen(kind, dir, engine);
        assert_eq!(
            (recovered.purged, recovered.log),
            (Some(LogPoint { term: 1, index: 900 }), Some((901, 1_501)))
        );
        engine.purge_to(LogPoint { term: 4, index: 5_000 });
        append(&*engine, 5_001, records(4, 1)).expect("the entries are durable");
        let (engine, recovered) = reopen(kind, dir, engine);
        assert_eq!(recovered.log, Some((5_001, 5_001)));
        assert!(engine.read(1_501..1_502, usize::MAX).is_err());
        engine.purge_to(LogPoint { term: 4, index: 5_001 });
        vote(&*engine, 5).expect("the vote is durable");
        assert_eq!(reopen(kind, dir, engine).1.log, None);
    });
}

#[test]
fn reads_have_a_size_limit_but_return_at_least_one_entry() {
    for_each_engine(|_, _, engine| {
        append(&*engine, 1, vec![record(1, 10_000); 100]).expect("the entries are durable");
        let read = |range, bytes| engine.read(range, bytes).expect("the entry exists").len();
        assert_eq!(read(1..101, 0), 1);
        // Three entries of 10,000 bytes fit into the limit, but four don't.
        assert_eq!(read(1..101, 35_000), 3);
        assert_eq!(read(50..101, usize::MAX), 51);
        assert!(engine.read(101..102, usize::MAX).is_err());
    });
}

#[test]
fn concurrent_appends_complete_in_order() {
    for_each_engine(|kind, dir, engine| {
        let (sender, receiver) = mpsc::channel();
        for index in 1..=2_000 {
            let sender = sender.clone();
            let done =
                move |result: io::Result<()>| sender.send((index, result.is_ok())).expect("the test waits");
            engine.append(index, records(index, 1), Box::new(done));
        }
        for index in 1..=2_000 {
            assert_eq!(receiver.recv().expect("the engine reports the result"), (index, true));
        }
        let tail = reopen(kind, dir, engine).1.tail;
        assert!((1..=2_000).map(|index| record(index, 100)).eq(tail));
    });
}

#[test]
fn a_log_in_use_cannot_be_opened() {
    for_each_engine(|kind, dir, _engine| {
        assert!(matches!(kind.open(dir.path()), Err(OpenError::InUse { .. })));
    });
}

#[test]
fn appending_to_a_closed_log_fails() {
    for_each_engine(|_, _, engine| {
        engine.close();
        assert!(append(&*engine, 1, records(1, 1)).is_err());
    });
}

#[test]
fn a_closed_log_does_not_report_a_missing_file() {
    for_each_engine(|_, _, engine| {
        let check = || {
            let (sender, receiver) = mpsc::channel();
            engine.check_files(Box::new(move |result| sender.send(result.is_ok()).expect("the test waits")));
            receiver.recv().ok()
        };
        assert_eq!(check(), Some(true));
        engine.close();
        assert_eq!(check(), None);
    });
}
