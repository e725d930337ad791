//! Reads and writes the manifest, a small object that lists the current data objects (*segments*), one path per line.
//!
//! Only the manifest needs a fence. A stale holder can still upload a segment, but nobody reads a segment that the manifest
//! doesn't list.

use std::sync::Arc;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use palisade_fence::HeldLock;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};

use crate::pause::Pause;

pub(crate) enum Manifest {
    /// The object contains the high-water mark, and a write succeeds only if the object hasn't changed since it was read.
    Fenced(Fence<ObjectResource>),
    /// Each write replaces the object, even if a newer holder has changed it.
    Unconditional(Arc<dyn ObjectStore>),
}

fn path() -> Path {
    Path::from("manifest")
}

/// Returns the folder of the segments. It has a subfolder for each token. `Fence::data_path` uses the same folder.
pub(crate) fn segments() -> Path {
    Path::from("manifest.data")
}

/// Returns the list of segments without a claim. Use it only if you don't write afterwards.
pub(crate) async fn read(store: &Arc<dyn ObjectStore>, unconditional: bool) -> anyhow::Result<String> {
    let bytes = if unconditional {
        store.get(&path()).await?.bytes().await?
    } else {
        ObjectResource::open(Arc::clone(store), path()).await?.read().await?
    };
    Ok(String::from_utf8(bytes.into())?)
}

impl Manifest {
    /// Creates an empty manifest.
    pub(crate) async fn create(store: &Arc<dyn ObjectStore>, unconditional: bool) -> anyhow::Result<()> {
        if unconditional {
            store.put(&path(), "".into()).await?;
        } else {
            ObjectResource::create(Arc::clone(store), path()).await?;
        }
        Ok(())
    }

    /// Opens the manifest. Without a scope, it has no fence.
    pub(crate) async fn open(store: &Arc<dyn ObjectStore>, scope: Option<Scope>) -> anyhow::Result<Self> {
        let store = Arc::clone(store);
        let Some(scope) = scope else { return Ok(Self::Unconditional(store)) };
        Ok(Self::Fenced(Fence::new(ObjectResource::open_checked(store, path()).await?, scope)))
    }

    /// Returns the list of segments. With a fence, no earlier holder can change it afterwards.
    pub(crate) async fn claim(&self, held: &dyn HeldLock) -> anyhow::Result<String> {
        match self {
            Self::Fenced(fence) => {
                let names = fence.claim_and_read(held, |names| Ok(names.clone())).await?;
                Ok(String::from_utf8(names.into())?)
            }
            Self::Unconditional(store) => read(store, true).await,
        }
    }

    /// Returns the path for a new segment. It contains the token, so no other holder writes there.
    pub(crate) fn segment(&self, held: &dyn HeldLock, number: u32) -> Path {
        let name = format!("{number:04}");
        match self {
            Self::Fenced(fence) => fence.data_path(held, &name),
            Self::Unconditional(_) => Path::from(format!("{}/{:016}/{name}", segments(), held.token().get())),
        }
    }

    /// Replaces the list of segments. With `--stop`, the process is paused after the last check of its lock and right before the
    /// write.
    pub(crate) async fn replace(
        &self,
        held: &dyn HeldLock,
        names: &str,
        pause: &Pause,
    ) -> Result<(), FenceError> {
        match self {
            Self::Fenced(fence) => {
                let replaced = |_: &_| {
                    pause.here();
                    Ok(names.to_owned().into())
                };
                fence.update(held, replaced).await // fails if a newer holder has claimed or written
            }
            Self::Unconditional(store) => {
                held.check()?;
                pause.here();
                store.put(&path(), names.to_owned().into()).await.map(drop).map_err(FenceError::effect)
            }
        }
    }
}
