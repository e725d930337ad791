//! Tests the adapter for object stores with lost responses, concurrent setups, and stores that ignore conditions.

use std::sync::Arc;

use futures_util::StreamExt;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt};
use palisade_core::ids::LockName;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::conformance::{SigningCluster, Subject, concurrent_setup, large_values, lost_response};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};

use super::quirky::{Quirk, QuirkyStore};
use super::{FencedLines, block_on, new_subject, path, setup, with_line};
use crate::LARGE_BYTES;

/// Opens the object, as another process does.
fn open(store: &Arc<QuirkyStore>, scope: Scope) -> FencedLines {
    let resource = block_on(ObjectResource::open(Arc::clone(store) as _, path())).unwrap();
    FencedLines { fence: Fence::new(resource, scope.clone()), scope, store: Arc::clone(store) as _ }
}

fn worker(store: &Arc<QuirkyStore>) -> FencedLines {
    open(store, Scope::new(SigningCluster::new(1).id(), LockName::new("a").unwrap()))
}

/// Lets each of `workers` new workers append `lines` lines.
fn write_many(store: &Arc<QuirkyStore>, token: u64, [workers, lines]: [usize; 2]) {
    let held = SigningCluster::new(1).exclusive("a", token);
    for worker in (0..workers).map(|_| worker(store)) {
        (0..lines).for_each(|_| worker.append(&held, "other").unwrap());
    }
}

fn count(subject: &FencedLines, line: &str) -> usize {
    subject.lines().iter().filter(|stored| *stored == line).count()
}

#[test]
fn object_stores_large_values() {
    large_values(&|scope| new_subject(Arc::new(InMemory::new()), scope), LARGE_BYTES);
}

#[test]
fn workers_can_set_up_an_object_at_once() {
    for _ in 0..20 {
        let store = QuirkyStore::new(Quirk::ContentHashAsTag);
        let create = |scope| {
            block_on(ObjectResource::create(Arc::clone(&store) as _, path())).map(|_| open(&store, scope))
        };
        concurrent_setup(create, |scope| open(&store, scope));
        assert_eq!(block_on(store.list(None).count()), 1, "the objects of the probes must be gone");
    }
}

#[test]
fn write_during_the_creation_is_kept() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    let other = Arc::clone(&store);
    store.lose_response(&path(), move || write_many(&other, 41, [1, 1]));
    let (cluster, subject) = setup(store);
    assert!(subject.append(&cluster.exclusive("a", 34), "stale").unwrap_err().is_stale());
    assert_eq!(subject.lines(), ["other"]);
}

#[test]
fn store_that_ignores_conditions_changes_no_object() {
    let objects = InMemory::new();
    let good = QuirkyStore::in_front_of(objects, Quirk::ContentHashAsTag);
    let (cluster, subject) = setup(Arc::clone(&good) as _);
    subject.append(&cluster.exclusive("a", 41), "kept").unwrap();
    let proxy = QuirkyStore::in_front_of(good.objects.fork(), Quirk::IgnoresConditions);
    let content = || block_on(async { proxy.get(&path()).await.unwrap().bytes().await.unwrap() });
    let before = content();
    assert!(block_on(ObjectResource::create(Arc::clone(&proxy) as _, path())).is_err());
    let written = worker(&proxy).append(&cluster.exclusive("a", 41), "unsafe");
    assert!(matches!(written, Err(FenceError::Unfit { .. })), "{written:?}");
    assert_eq!((content(), block_on(proxy.list(None).count())), (before, 1));
}

/// Returns a store with this quirk, whose object was created through a good store.
fn created_elsewhere(quirk: Quirk) -> Arc<QuirkyStore> {
    let good = QuirkyStore::new(Quirk::ContentHashAsTag);
    setup(Arc::clone(&good) as _);
    QuirkyStore::in_front_of(good.objects.fork(), quirk)
}

#[test]
fn store_that_tests_before_the_upload_is_rejected() {
    let created = block_on(ObjectResource::create(QuirkyStore::new(Quirk::TestsBeforeUpload), path()));
    assert!(matches!(created, Err(FenceError::Unfit { .. })), "{created:?}");
    let store = created_elsewhere(Quirk::TestsBeforeUpload);
    let written = worker(&store).append(&SigningCluster::new(1).exclusive("a", 34), "unsafe");
    assert!(matches!(written, Err(FenceError::Unfit { .. })), "{written:?}");
    let opened = block_on(ObjectResource::open_checked(store, path()));
    assert!(matches!(opened, Err(FenceError::Unfit { .. })), "{opened:?}");
}

#[test]
fn probe_that_cannot_run_has_not_passed() {
    for quirk in [Quirk::DeniesProbes, Quirk::FailsProbes] {
        let opened = block_on(ObjectResource::open_checked(created_elsewhere(quirk), path()));
        assert!(matches!(opened, Err(FenceError::Storage { .. })), "{quirk:?}: {opened:?}");
    }
    let worker = worker(&created_elsewhere(Quirk::FailsProbes));
    for _ in 0..2 {
        let written = worker.append(&SigningCluster::new(1).exclusive("a", 34), "unsafe");
        assert!(matches!(written, Err(FenceError::Storage { .. })), "{written:?}");
    }
    assert_eq!(count(&worker, "unsafe"), 0);
}

#[test]
fn open_works_with_the_right_to_only_one_object() {
    let worker = worker(&created_elsewhere(Quirk::DeniesProbes));
    worker.append(&SigningCluster::new(1).exclusive("a", 34), "released").unwrap();
    assert_eq!(worker.lines(), ["released"]);
}

#[test]
fn object_passes_the_scenario_of_a_lost_response() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    lost_response(&|scope| new_subject(Arc::clone(&store) as _, scope), |subject, held, line| {
        store.lose_response(&path(), || ());
        subject.append(held, line)
    });
    assert!(store.has_lost_response());
}

#[test]
fn lost_response_is_recognized_after_other_writes() {
    for (token, others) in [(34, [1, 1]), (41, [1, 1]), (34, [1, 200]), (34, [63, 2])] {
        let store = QuirkyStore::new(Quirk::ContentHashAsTag);
        let ((cluster, subject), other) = (setup(Arc::clone(&store) as _), Arc::clone(&store));
        store.lose_response(&path(), move || write_many(&other, token, others));
        subject.append(&cluster.exclusive("a", 34), "once").unwrap();
        assert_eq!(count(&subject, "once"), 1, "{others:?}");
    }
}

#[test]
fn forgotten_write_has_an_unknown_outcome() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    let ((cluster, subject), other) = (setup(Arc::clone(&store) as _), Arc::clone(&store));
    store.lose_response(&path(), move || write_many(&other, 34, [64, 1]));
    let result = subject.append(&cluster.exclusive("a", 34), "once");
    assert!(matches!(result, Err(FenceError::Storage { .. })), "{result:?}");
    assert_eq!(count(&subject, "once"), 1);
}

/// The list of IDs is full here, and the next holder writes more often than it has entries.
#[test]
fn long_frozen_writer_is_told_that_it_is_stale() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    let (cluster, subject) = setup(Arc::clone(&store) as _);
    write_many(&store, 34, [70, 1]);
    let late = block_on(subject.fence.update(&cluster.exclusive("a", 34), |data| {
        std::thread::scope(|threads| threads.spawn(|| write_many(&store, 41, [1, 200])).join().unwrap());
        Ok(with_line(data, "stale"))
    }));
    assert!(late.unwrap_err().is_stale());
    assert_eq!(count(&subject, "stale"), 0);
}

/// Released programs refuse an object whose first line has other fields.
#[test]
fn first_line_has_only_the_released_fields() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    setup(Arc::clone(&store) as _);
    write_many(&store, 34, [70, 1]);
    let body = block_on(async { store.get(&path()).await.unwrap().bytes().await.unwrap() });
    let line = std::str::from_utf8(&body)
        .unwrap()
        .lines()
        .next()
        .unwrap()
        .strip_prefix("palisade-object 1 ")
        .unwrap();
    let header: serde_json::Value = serde_json::from_str(line).unwrap();
    let mut fields: Vec<_> = header.as_object().unwrap().keys().collect();
    fields.sort();
    assert_eq!(fields, ["marks", "write_id", "writes"]);
}

#[test]
fn marks_never_outgrow_the_first_line() {
    let store = QuirkyStore::new(Quirk::ContentHashAsTag);
    let (cluster, subject) = setup(Arc::clone(&store) as _);
    let entry =
        |number| format!(r#"{{"cluster":"{}","lock":"{number:0432}","slot":0,"mark":1}}"#, cluster.id());
    let entries: Vec<_> = (0..((1 << 20) - 200) / (entry(0).len() + 1)).map(entry).collect();
    let body = format!("palisade-object 1 {{\"writes\":1,\"marks\":[{}]}}\nkept\n", entries.join(","));
    block_on(store.put(&path(), body.into_bytes().into())).unwrap();
    let mark = palisade_core::token::Token::new(34).map(palisade_fence::admit::HighWaterMark);
    let lock = LockName::new(&"b".repeat(512)).unwrap();
    let result = block_on(subject.fence.reset_high_water_mark(&lock, palisade_core::ids::Slot(0), mark));
    assert!(matches!(result, Err(FenceError::Unfit { .. })), "{result:?}");
    assert_eq!(subject.lines(), ["kept"]);
}
