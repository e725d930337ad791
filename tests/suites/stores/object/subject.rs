//! An object to which the conformance tests append lines. The suite `s3` uses it too.

use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use palisade_core::held_lock::HeldLock;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::Subject;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::verifier::SignedFloor;

pub(crate) fn path() -> Path {
    Path::from("orders/manifest")
}

pub(crate) fn block_on<R>(work: impl Future<Output = R>) -> R {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

/// The subject of the conformance tests: an object that is written through a fence.
pub(crate) struct FencedLines {
    pub(crate) fence: Fence<ObjectResource>,
    pub(crate) scope: Scope,
    pub(crate) store: Arc<dyn ObjectStore>,
}

pub(crate) fn new_subject(store: Arc<dyn ObjectStore>, scope: Scope) -> FencedLines {
    let resource = block_on(ObjectResource::create(Arc::clone(&store), path())).unwrap();
    FencedLines { fence: Fence::new(resource, scope.clone()), scope, store }
}

pub(crate) fn with_line(data: &Bytes, line: &str) -> Bytes {
    [data, line.as_bytes(), b"\n"].concat().into()
}

impl Subject for FencedLines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        block_on(self.fence.claim(held))
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        // The adapter gives up with `Contended` if other writers keep changing the object. The caller must then try again.
        loop {
            match block_on(self.fence.update(held, |data| Ok(with_line(data, line)))) {
                Err(FenceError::Contended { .. }) => (),
                outcome => return outcome,
            }
        }
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        block_on(self.fence.raise_to_floor(floor))
    }

    fn lines(&self) -> Vec<String> {
        let data = block_on(self.fence.adapter().read()).unwrap();
        String::from_utf8(data.to_vec()).unwrap().lines().map(str::to_owned).collect()
    }

    fn reopen(self) -> Self {
        let resource = block_on(ObjectResource::open(Arc::clone(&self.store), path())).unwrap();
        Self { fence: Fence::new(resource, self.scope.clone()), ..self }
    }

    fn append_without_fence(&self, line: &str) {
        block_on(async {
            let body = self.store.get(&path()).await.unwrap().bytes().await.unwrap();
            self.store.put(&path(), with_line(&body, line).into()).await.unwrap();
        });
    }

    /// Imitates a process that uploads its data to a separate object, and dies before it updates the fenced object.
    fn crash_before_commit(self, held: &dyn HeldLock, line: &str) -> Option<Self> {
        let at = self.fence.data_path(held, "0001");
        block_on(self.store.put(&at, line.to_owned().into_bytes().into())).unwrap();
        Some(self.reopen())
    }
}
