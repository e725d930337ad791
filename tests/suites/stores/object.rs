//! Tests the adapter for object stores. The tests use an in-memory store, and `QuirkyStore`, which imitates difficult
//! properties of real stores.
//!
//! The adapter keeps the data and the high-water marks in one object. It reads the object, checks the token, and writes the
//! object back on the condition that its entity tag (`ETag`) is unchanged.
//!
//! In the tests, 34 is the token of an earlier holder, and 41 that of the next one. "Mark" is short for high-water mark.

mod failures;
mod quirky;
mod subject;

use std::sync::Arc;

use bytes::Bytes;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload, UpdateVersion};
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check};
use palisade_fence::error::FenceError;
use palisade_fence::fence::Scope;

use self::quirky::{Quirk, QuirkyStore};
use self::subject::{FencedLines, block_on, new_subject, path, with_line};
use crate::random_runs;

#[test]
fn object_store_passes_all_scenarios() {
    check(|scope| new_subject(Arc::new(InMemory::new()), scope));
}

#[test]
fn store_with_content_hashes_as_tags_passes_all_scenarios() {
    check(|scope| new_subject(QuirkyStore::new(Quirk::ContentHashAsTag), scope));
}

#[test]
fn object_store_passes_random_runs() {
    random_runs("object store", |scope| new_subject(QuirkyStore::new(Quirk::ContentHashAsTag), scope));
}

/// Returns a fake cluster that signs any token, and an empty resource that its lock `a` protects.
fn setup(store: Arc<dyn ObjectStore>) -> (SigningCluster, FencedLines) {
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    (cluster, new_subject(store, scope))
}

/// If the entity tag is a hash of the content and a newer holder writes the same data, the tag doesn't change. So a conditional
/// write without a fence accepts the late write of a paused holder. The fence rejects it, because the object contains the token.
#[test]
fn stale_write_is_rejected_even_if_the_data_is_identical() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    let (unfenced, bytes) = (Path::from("bare"), || PutPayload::from_static(b"same"));
    block_on(async {
        store.put(&unfenced, bytes()).await.unwrap();
        let seen_before_the_pause = store.head(&unfenced).await.unwrap().e_tag;
        store.put(&unfenced, bytes()).await.unwrap();
        let condition = PutMode::Update(UpdateVersion { e_tag: seen_before_the_pause, version: None });
        let stale = PutPayload::from_static(b"stale");
        let options = PutOptions { mode: condition, ..PutOptions::default() };
        assert!(
            store.put_opts(&unfenced, stale, options).await.is_ok(),
            "the condition alone must accept the stale write"
        );
    });
    let (cluster, subject) = setup(store);
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    block_on(async {
        subject.fence.update(&old, |_| Ok("same".into())).await.unwrap();
        subject.fence.update(&new, |_| Ok("same".into())).await.unwrap();
        assert!(subject.fence.update(&old, |_| Ok("stale".into())).await.unwrap_err().is_stale());
    });
    assert_eq!(subject.lines(), ["same"]);
}

/// A newer holder claims after an older one has read the object and before it writes. So the condition of the write is false.
/// The fence reads the object again, and rejects the old token before it calls the closure a second time.
#[test]
fn claim_between_read_and_write_rejects_the_write() {
    let (cluster, subject) = setup(QuirkyStore::new(Quirk::ContentHashAsTag));
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    subject.append(&old, "old").unwrap();
    let mut calls = 0;
    let result = block_on(subject.fence.update(&old, |data| {
        calls += 1;
        // The claim needs its own thread, because `block_on` can't be nested.
        std::thread::scope(|threads| threads.spawn(|| subject.claim(&new).unwrap()).join().unwrap());
        Ok(with_line(data, "stale"))
    }));
    assert!(result.unwrap_err().is_stale());
    assert_eq!(calls, 1);
    assert_eq!(subject.lines(), ["old"]);
}

/// Two tasks of one holder append the same line at the same time, so the condition of the slower write fails. Its task must not
/// mistake the other write for its own write with a lost response. It must append its line as well.
#[test]
fn identical_concurrent_writes_are_both_done() {
    let (cluster, subject) = setup(QuirkyStore::new(Quirk::ContentHashAsTag));
    let (held, other_write) = (cluster.exclusive("a", 34), std::sync::Once::new());
    let written = block_on(subject.fence.update(&held, |data| {
        let append = || subject.append(&held, "same").unwrap();
        other_write.call_once(|| std::thread::scope(|threads| threads.spawn(append).join().unwrap()));
        Ok(with_line(data, "same"))
    }));
    written.unwrap();
    assert_eq!(subject.lines(), ["same", "same"]);
}

#[test]
fn write_with_a_lost_response_is_done_once() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    let (cluster, subject) = setup(Arc::clone(&store) as _);
    store.lose_response(&path(), || ());
    subject.append(&cluster.exclusive("a", 34), "once").unwrap();
    assert!(store.has_lost_response());
    assert_eq!(subject.lines(), ["once"]);
}

#[test]
fn store_that_ignores_conditions_is_rejected() {
    let store: Arc<dyn ObjectStore> = QuirkyStore::new(Quirk::IgnoresConditions);
    let created = block_on(ObjectResource::create(Arc::clone(&store), path()));
    assert!(matches!(created, Err(FenceError::Unfit { .. })), "{created:?}");
    let opened = block_on(ObjectResource::open(store, path()));
    assert!(matches!(opened, Err(FenceError::NoMarks { .. })), "{opened:?}");
}

#[test]
fn missing_object_rejects_every_token() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let (cluster, subject) = setup(Arc::clone(&store));
    let again = block_on(ObjectResource::create(Arc::clone(&store), path()));
    assert!(matches!(again, Err(FenceError::MarksExist { .. })), "{again:?}");
    subject.append(&cluster.exclusive("a", 34), "kept").unwrap();
    assert_eq!(subject.lines(), ["kept"]);
    block_on(store.delete(&path())).unwrap();
    assert!(matches!(block_on(ObjectResource::open(store, path())), Err(FenceError::NoMarks { .. })));
    assert!(matches!(subject.claim(&cluster.exclusive("a", 90)), Err(FenceError::NoMarks { .. })));
}

#[test]
fn damaged_object_rejects_every_token() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let (cluster, subject) = setup(Arc::clone(&store));
    subject.append(&cluster.exclusive("a", 34), "kept").unwrap();
    let good = block_on(async { store.get(&path()).await.unwrap().bytes().await.unwrap() });
    let header_end = good.iter().position(|byte| *byte == b'\n').unwrap();
    // The header is cut off at each byte, has a second mark that is incomplete, or has a mark of 0.
    let incomplete_mark = String::from_utf8(good.to_vec()).unwrap().replace("]}", ",{\"cluster\":\"00\"}]}");
    let mut damaged: Vec<Bytes> = (0..=header_end).map(|end| good.slice(..end)).collect();
    damaged.extend([
        incomplete_mark.into(),
        String::from_utf8(good.to_vec()).unwrap().replace(":34", ":0").into(),
    ]);
    for bytes in damaged {
        block_on(store.put(&path(), bytes.clone().into())).unwrap();
        let result = subject.claim(&cluster.exclusive("a", 90));
        assert!(matches!(result, Err(FenceError::Damaged { .. })), "{result:?} with {bytes:?}");
    }
    block_on(store.put(&path(), good.into())).unwrap();
    assert!(subject.append(&cluster.exclusive("a", 33), "stale").unwrap_err().is_stale());
}

#[test]
fn mark_can_be_reset_and_data_paths_contain_the_token() {
    let (cluster, subject) = setup(Arc::new(InMemory::new()));
    let lock = LockName::new("a").unwrap();
    let holder = cluster.exclusive("a", 34);
    // The highest possible token locks out all holders, until the mark is reset.
    subject.claim(&cluster.exclusive("a", palisade_core::limits::TOKEN_MAX)).unwrap();
    assert!(subject.claim(&holder).unwrap_err().is_stale());
    let mark = Token::new(34).map(HighWaterMark);
    block_on(subject.fence.reset_high_water_mark(&lock, Slot(0), mark)).unwrap();
    assert_eq!(block_on(subject.fence.high_water_mark(&lock, Slot(0))).unwrap(), mark);
    subject.append(&cluster.exclusive("a", 34), "current holder").unwrap();
    assert_eq!(
        subject.fence.data_path(&holder, "0004").as_ref(),
        "orders/manifest.data/0000000000000034/0004"
    );
}
