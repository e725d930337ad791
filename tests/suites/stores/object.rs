//! Tests the adapter for object stores with an in-memory store that imitates the properties of others.

use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UpdateVersion,
};
use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::verifier::SignedFloor;
use sha2::{Digest, Sha256};

use crate::random_runs;

fn path() -> Path {
    Path::from("orders/manifest")
}

fn run<R>(work: impl Future<Output = R>) -> R {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
}

/// How the store differs from the in-memory store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The entity tag is a hash of the content, as in some stores.
    ContentHashAsTag,
    /// Each write succeeds, even if its condition is false.
    IgnoresConditions,
}

struct Store {
    kind: Kind,
    objects: InMemory,
    writing: tokio::sync::Mutex<()>,
    /// If true, the response to the next write is lost. The client repeats the write, which fails because the first one has
    /// succeeded.
    lose_response: AtomicBool,
}

impl Store {
    fn new(kind: Kind) -> Arc<Self> {
        let (objects, writing) = (InMemory::new(), tokio::sync::Mutex::new(()));
        Arc::new(Self { kind, objects, writing, lose_response: AtomicBool::new(false) })
    }

    async fn tag(&self, at: &Path) -> Result<String> {
        let content = self.objects.get(at).await?.bytes().await?;
        Ok(Sha256::digest(&content).iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for Store {
    async fn put_opts(&self, at: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let _writing = self.writing.lock().await;
        let condition_failed = |why: &str| Error::Precondition { path: at.to_string(), source: why.into() };
        if self.kind == Kind::ContentHashAsTag {
            match options.mode {
                PutMode::Overwrite => (),
                PutMode::Create if self.objects.head(at).await.is_err() => (),
                PutMode::Create => {
                    return Err(Error::AlreadyExists {
                        path: at.to_string(),
                        source: "the object exists".into(),
                    });
                }
                PutMode::Update(UpdateVersion { e_tag, .. }) => {
                    if e_tag != Some(self.tag(at).await?) {
                        return Err(condition_failed("the entity tag differs"));
                    }
                }
            }
        }
        self.objects.put_opts(at, payload, PutOptions::default()).await?;
        if self.lose_response.swap(false, Ordering::Relaxed) {
            return Err(condition_failed("the first attempt has changed the entity tag"));
        }
        Ok(PutResult { e_tag: Some(self.tag(at).await?), version: None, extensions: Default::default() })
    }

    async fn put_multipart_opts(
        &self,
        at: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(at, options).await
    }

    async fn get_opts(&self, at: &Path, options: GetOptions) -> Result<GetResult> {
        let _writing = self.writing.lock().await;
        let mut result = self.objects.get_opts(at, options).await?;
        result.meta.e_tag = Some(self.tag(at).await?);
        Ok(result)
    }

    async fn get_ranges(&self, at: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.objects.get_ranges(at, ranges).await
    }

    fn delete_stream(&self, at: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(at)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}

/// The subject of the conformance tests: an object that is written through a fence.
struct Lines {
    fence: Fence<ObjectResource>,
    scope: Scope,
    store: Arc<dyn ObjectStore>,
}

fn lines(store: Arc<dyn ObjectStore>, scope: Scope) -> Lines {
    let resource = run(ObjectResource::create(Arc::clone(&store), path())).unwrap();
    Lines { fence: Fence::new(resource, scope.clone()), scope, store }
}

fn with_line(data: &Bytes, line: &str) -> Bytes {
    [data, line.as_bytes(), b"\n"].concat().into()
}

impl Subject for Lines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        run(self.fence.claim(held))
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        // With many concurrent writers, a write can fail repeatedly. Then it has to be repeated, as the error says.
        loop {
            match run(self.fence.update(held, |data| Ok(with_line(data, line)))) {
                Err(FenceError::Contended { .. }) => (),
                outcome => return outcome,
            }
        }
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        run(self.fence.raise_to_floor(floor))
    }

    fn lines(&self) -> Vec<String> {
        let data = run(self.fence.adapter().read()).unwrap();
        String::from_utf8(data.to_vec()).unwrap().lines().map(str::to_owned).collect()
    }

    fn reopen(self) -> Self {
        let resource = run(ObjectResource::open(Arc::clone(&self.store), path())).unwrap();
        Self { fence: Fence::new(resource, self.scope.clone()), ..self }
    }

    fn append_without_fence(&self, line: &str) {
        run(async {
            let body = self.store.get(&path()).await.unwrap().bytes().await.unwrap();
            self.store.put(&path(), with_line(&body, line).into()).await.unwrap();
        });
    }

    /// The data has been uploaded to another object, and the process dies before it updates the fenced one.
    fn crash_before_commit(self, held: &dyn HeldLock, line: &str) -> Option<Self> {
        let at = self.fence.data_path(held, "0001");
        run(self.store.put(&at, line.to_owned().into_bytes().into())).unwrap();
        Some(self.reopen())
    }
}

#[test]
fn object_store_passes_all_scenarios() {
    check(|scope| lines(Arc::new(InMemory::new()), scope));
}

#[test]
fn store_with_content_hashes_as_tags_passes_all_scenarios() {
    check(|scope| lines(Store::new(Kind::ContentHashAsTag), scope));
}

#[test]
fn object_store_passes_random_runs() {
    random_runs("object store", |scope| lines(Store::new(Kind::ContentHashAsTag), scope));
}

fn setup(store: Arc<dyn ObjectStore>) -> (SigningCluster, Lines) {
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    (cluster, lines(store, scope))
}

/// If a newer holder writes the same data, the entity tag doesn't change. So a condition alone accepts the late write of a paused
/// holder. The fence rejects it, because the object contains the token.
#[test]
fn stale_write_is_rejected_even_if_the_data_is_identical() {
    let store = Store::new(Kind::ContentHashAsTag);
    let (bare, bytes) = (Path::from("bare"), || PutPayload::from_static(b"same"));
    run(async {
        store.put(&bare, bytes()).await.unwrap();
        let seen_before_the_pause = store.head(&bare).await.unwrap().e_tag;
        store.put(&bare, bytes()).await.unwrap();
        let condition = PutMode::Update(UpdateVersion { e_tag: seen_before_the_pause, version: None });
        let stale = PutPayload::from_static(b"stale");
        let options = PutOptions { mode: condition, ..PutOptions::default() };
        assert!(
            store.put_opts(&bare, stale, options).await.is_ok(),
            "the condition alone must accept the stale write"
        );
    });
    let (cluster, subject) = setup(store);
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    run(async {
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
    let (cluster, subject) = setup(Store::new(Kind::ContentHashAsTag));
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    subject.append(&old, "old").unwrap();
    let mut calls = 0;
    let result = run(subject.fence.update(&old, |data| {
        calls += 1;
        // The claim needs its own thread, because `run` can't be called inside `run`.
        std::thread::scope(|threads| threads.spawn(|| subject.claim(&new).unwrap()).join().unwrap());
        Ok(with_line(data, "stale"))
    }));
    assert!(result.unwrap_err().is_stale());
    assert_eq!(calls, 1);
    assert_eq!(subject.lines(), ["old"]);
}

#[test]
fn identical_concurrent_writes_are_both_done() {
    let (cluster, subject) = setup(Store::new(Kind::ContentHashAsTag));
    let (held, other_write) = (cluster.exclusive("a", 34), std::sync::Once::new());
    let written = run(subject.fence.update(&held, |data| {
        let append = || subject.append(&held, "same").unwrap();
        other_write.call_once(|| std::thread::scope(|threads| threads.spawn(append).join().unwrap()));
        Ok(with_line(data, "same"))
    }));
    written.unwrap();
    assert_eq!(subject.lines(), ["same", "same"]);
}

#[test]
fn write_with_a_lost_response_is_done_once() {
    let store = Store::new(Kind::ContentHashAsTag);
    let (cluster, subject) = setup(Arc::clone(&store) as _);
    store.lose_response.store(true, Ordering::Relaxed);
    subject.append(&cluster.exclusive("a", 34), "once").unwrap();
    assert!(!store.lose_response.load(Ordering::Relaxed));
    assert_eq!(subject.lines(), ["once"]);
}

#[test]
fn store_that_ignores_conditions_is_rejected() {
    let store: Arc<dyn ObjectStore> = Store::new(Kind::IgnoresConditions);
    let made = run(ObjectResource::create(Arc::clone(&store), path()));
    assert!(matches!(made, Err(FenceError::Unfit { .. })), "{made:?}");
    let opened = run(ObjectResource::open(store, path()));
    assert!(matches!(opened, Err(FenceError::NoMarks { .. })), "{opened:?}");
}

#[test]
fn missing_object_rejects_every_token() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let (cluster, subject) = setup(Arc::clone(&store));
    let again = run(ObjectResource::create(Arc::clone(&store), path()));
    assert!(matches!(again, Err(FenceError::MarksExist { .. })), "{again:?}");
    subject.append(&cluster.exclusive("a", 34), "kept").unwrap();
    assert_eq!(subject.lines(), ["kept"]);
    run(store.delete(&path())).unwrap();
    assert!(matches!(run(ObjectResource::open(store, path())), Err(FenceError::NoMarks { .. })));
    assert!(matches!(subject.claim(&cluster.exclusive("a", 90)), Err(FenceError::NoMarks { .. })));
}

#[test]
fn damaged_object_rejects_every_token() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let (cluster, subject) = setup(Arc::clone(&store));
    subject.append(&cluster.exclusive("a", 34), "kept").unwrap();
    let good = run(async { store.get(&path()).await.unwrap().bytes().await.unwrap() });
    let header = good.iter().position(|byte| *byte == b'\n').unwrap();
    // The header is cut off at each byte, has a second mark that is incomplete, or has a mark of 0.
    let twice = String::from_utf8(good.to_vec()).unwrap().replace("]}", ",{\"cluster\":\"00\"}]}");
    let mut damaged: Vec<Bytes> = (0..=header).map(|end| good.slice(..end)).collect();
    damaged.extend([twice.into(), String::from_utf8(good.to_vec()).unwrap().replace(":34", ":0").into()]);
    for bytes in damaged {
        run(store.put(&path(), bytes.clone().into())).unwrap();
        let result = subject.claim(&cluster.exclusive("a", 90));
        assert!(matches!(result, Err(FenceError::Damaged { .. })), "{result:?} with {bytes:?}");
    }
    run(store.put(&path(), good.into())).unwrap();
    assert!(subject.append(&cluster.exclusive("a", 33), "stale").unwrap_err().is_stale());
}

#[test]
fn mark_can_be_reset_and_data_paths_contain_the_token() {
    let (cluster, subject) = setup(Arc::new(InMemory::new()));
    let lock = LockName::new("a").unwrap();
    let holder = cluster.exclusive("a", 34);
    subject.claim(&cluster.exclusive("a", palisade_core::limits::TOKEN_MAX)).unwrap();
    assert!(subject.claim(&holder).unwrap_err().is_stale());
    let mark = Token::new(34).map(HighWaterMark);
    run(subject.fence.reset_high_water_mark(&lock, Slot(0), mark)).unwrap();
    assert_eq!(run(subject.fence.high_water_mark(&lock, Slot(0))).unwrap(), mark);
    subject.append(&cluster.exclusive("a", 34), "current holder").unwrap();
    assert_eq!(
        subject.fence.data_path(&holder, "0004").as_ref(),
        "orders/manifest.data/0000000000000034/0004"
    );
}
