//! A bucket in a local directory, so that the example needs no object store.
//!
//! The local store of `object_store` doesn't support conditional updates, so this module adds them. It uses no file lock: as in
//! a real object store, a writer that is paused during a request must not block the others.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::Path as FsPath;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::Mutex;

/// New content waits below this folder until it replaces its object.
const DRAFTS: &str = "drafts";

#[derive(Debug)]
pub(crate) struct Bucket {
    objects: LocalFileSystem,
    /// The requests of one process take turns. Otherwise they could keep deleting each other's drafts.
    turn: Mutex<()>,
}

impl Bucket {
    /// Opens the bucket in a directory, and creates the directory if necessary.
    pub(crate) fn at(directory: &FsPath) -> anyhow::Result<Arc<dyn ObjectStore>> {
        let objects = directory.join("objects");
        std::fs::create_dir_all(&objects)?;
        let objects = LocalFileSystem::new_with_prefix(objects)?.with_fsync(true);
        Ok(Arc::new(Self { objects, turn: Mutex::default() }))
    }

    /// Replaces an object by renaming a draft. Returns `None` if another writer has deleted the draft meanwhile.
    ///
    /// Each writer deletes the drafts of the others before it checks the condition. So of two writers, either the later one sees
    /// the new object, or the rename of the earlier one fails.
    async fn replace(&self, at: &Path, payload: PutPayload, mode: &PutMode) -> Result<Option<PutResult>> {
        let draft = Path::from(format!("{DRAFTS}/{}", RandomState::new().hash_one(at)));
        let written = self.objects.put(&draft, payload).await?;
        for other in self.objects.list_with_delimiter(Some(&DRAFTS.into())).await?.objects {
            if other.location != draft {
                if_found(self.objects.delete(&other.location).await)?;
            }
        }
        if let Err(error) = self.check(at, mode).await {
            if_found(self.objects.delete(&draft).await)?;
            return Err(error);
        }
        Ok(if_found(self.objects.rename(&draft, at).await)?.map(|()| written))
    }

    async fn check(&self, at: &Path, mode: &PutMode) -> Result<()> {
        let PutMode::Update(expected) = mode else { return Ok(()) };
        if self.objects.head(at).await?.e_tag == expected.e_tag {
            return Ok(());
        }
        Err(Error::Precondition {
            path: at.to_string(),
            source: "another write has changed the object".into(),
        })
    }
}

fn if_found(result: Result<()>) -> Result<Option<()>> {
    match result {
        Err(Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a bucket in {}", self.objects)
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(&self, at: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if options.mode == PutMode::Create {
            return self.objects.put_opts(at, payload, options).await;
        }
        let _turn = self.turn.lock().await;
        loop {
            if let Some(written) = self.replace(at, payload.clone(), &options.mode).await? {
                return Ok(written);
            }
        }
    }

    async fn put_multipart_opts(
        &self,
        at: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(at, options).await
    }

    async fn get_opts(&self, at: &Path, options: GetOptions) -> Result<GetResult> {
        self.objects.get_opts(at, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(paths)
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
