//! An object store in memory that imitates difficult properties of real stores.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UpdateVersion,
};
use sha2::{Digest, Sha256};

type Meanwhile = Box<dyn FnOnce() + Send>;

/// How a `QuirkyStore` differs from the plain in-memory store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quirk {
    /// The entity tag is a hash of the content, as in some stores.
    ContentHashAsTag,
    /// Each write succeeds, even if its condition is false.
    IgnoresConditions,
    /// Other writes can succeed between the test of a condition and the end of its upload.
    TestsBeforeUpload,
    /// The user may write only the fenced object.
    DeniesProbes,
    /// Writes of other objects than the fenced one fail with a server error.
    FailsProbes,
}

pub(super) struct QuirkyStore {
    quirk: Quirk,
    pub(super) objects: InMemory,
    /// Makes the check of a condition and its write one atomic step.
    writing: tokio::sync::Mutex<()>,
    /// The object whose next write loses its response, and what happens before the writer notices.
    lost: Mutex<Option<(Path, Meanwhile)>>,
}

impl QuirkyStore {
    pub(super) fn new(quirk: Quirk) -> Arc<Self> {
        Self::in_front_of(InMemory::new(), quirk)
    }

    pub(super) fn in_front_of(objects: InMemory, quirk: Quirk) -> Arc<Self> {
        Arc::new(Self { quirk, objects, writing: tokio::sync::Mutex::new(()), lost: Mutex::new(None) })
    }

    /// Lets the next write to this object succeed, but return "condition failed". This happens with a real store if the response is
    /// lost: its client library repeats the write, and the first attempt has changed the entity tag by then. `meanwhile` runs between
    /// the two attempts.
    pub(super) fn lose_response(&self, at: &Path, meanwhile: impl FnOnce() + Send + 'static) {
        *self.lost.lock().unwrap() = Some((at.clone(), Box::new(meanwhile)));
    }

    pub(super) fn has_lost_response(&self) -> bool {
        self.lost.lock().unwrap().is_none()
    }

    async fn tag(&self, at: &Path) -> Result<String> {
        let content = self.objects.get(at).await?.bytes().await?;
        // Only the padding of probes is all zeros, and a debug build hashes slowly.
        let text = content.split(|byte| *byte == 0).next().unwrap();
        Ok(base16ct::lower::encode_string(&Sha256::digest(text)))
    }
}

impl fmt::Debug for QuirkyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.quirk.fmt(f)
    }
}

impl fmt::Display for QuirkyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for QuirkyStore {
    async fn put_opts(&self, at: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let path = at.to_string();
        match self.quirk {
            _ if !path.contains(".probe-") => (),
            Quirk::DeniesProbes => return Err(Error::PermissionDenied { path, source: "403".into() }),
            Quirk::FailsProbes => return Err(Error::Generic { store: "quirky", source: "503".into() }),
            _ => (),
        }
        let mut writing = self.writing.lock().await;
        let condition_failed = |why: &str| Error::Precondition { path: at.to_string(), source: why.into() };
        if self.quirk != Quirk::IgnoresConditions {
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
        if self.quirk == Quirk::TestsBeforeUpload {
            drop(writing);
            tokio::task::yield_now().await;
            writing = self.writing.lock().await;
        }
        self.objects.put_opts(at, payload, PutOptions::default()).await?;
        let lost = self.lost.lock().unwrap().take_if(|(path, _)| path == at);
        if let Some((_, meanwhile)) = lost {
            drop(writing);
            // This needs its own thread, because `block_on` can't be nested.
            std::thread::spawn(meanwhile).join().unwrap();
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
