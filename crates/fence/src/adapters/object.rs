//! Protects one object in an object store, such as S3. The object contains both the high-water marks and the data.
//!
//! Each claim or write reads the object, compares the token, and replaces the object with a conditional write. The condition is
//! that the entity tag (ETag) is still the one that was read. If another write came in between, the adapter starts over.
//!
//! Some stores use a hash of the content as the ETag, so the ETag changes only if the content does. A newer holder's claim
//! changes the content, because it raises a mark. The object also contains a count of its writes, so that the ETag changes even
//! if a write leaves the marks and the data as they were.
//!
//! Each claim or write transfers the whole object. Keep it small, and put large data into other objects: see
//! [`Fence::data_path`]. [`ObjectResource::create`] rejects stores that ignore conditions.

mod body;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutOptions, UpdateVersion};
use palisade_core::held_lock::HeldLock;

use self::body::Body;
use super::FenceStore;
use crate::admit::{Change, HighWaterMark, Step};
use crate::error::FenceError;
use crate::fence::Fence;

/// Maximum number of attempts if other writes happen at the same time.
const ATTEMPTS_MAX: u32 = 16;

/// An object with data and high-water marks.
pub struct ObjectResource {
    store: Arc<dyn ObjectStore>,
    path: Path,
}

/// The object as it was read, and its version for the condition of the next write.
struct VersionedBody {
    body: Body,
    version: UpdateVersion,
}

impl ObjectResource {
    /// Creates the object, with empty data. Fails if the store ignores the conditions of a write.
    pub async fn create(store: Arc<dyn ObjectStore>, path: Path) -> Result<Self, FenceError> {
        let object = Self { store, path };
        let mut body = Body::default();
        match object.put(&body, PutMode::Create).await? {
            None => return Err(FenceError::MarksExist { store: object.description() }),
            Some(first) => {
                // Test the store. It must reject a second creation, and an update of a version that was replaced.
                let again = object.put(&body, PutMode::Create).await?;
                body.writes += 1;
                let second = object.put(&body, PutMode::Update(first.clone())).await?;
                body.writes += 1;
                let stale = object.put(&body, PutMode::Update(first)).await?;
                if again.is_some() || second.is_none() || stale.is_some() {
                    // If the object stayed, `open` would accept it later, and the fence would protect nothing.
                    let reason = match object.store.delete(&object.path).await {
                        Ok(()) => "it ignores the conditions of a write".to_owned(),
                        Err(error) => {
                            format!("it ignores the conditions of a write; delete the object ({error})")
                        }
                    };
                    return Err(FenceError::Unfit { store: object.description(), reason });
                }
            }
        }
        Ok(object)
    }

    /// Opens an object that was created before.
    pub async fn open(store: Arc<dyn ObjectStore>, path: Path) -> Result<Self, FenceError> {
        let object = Self { store, path };
        object.get().await?;
        Ok(object)
    }

    /// Reads without a claim. Use it only if you don't write afterwards.
    pub async fn read(&self) -> Result<Bytes, FenceError> {
        Ok(self.get().await?.body.data)
    }

    async fn get(&self) -> Result<VersionedBody, FenceError> {
        let reading = |error| match error {
            Error::NotFound { .. } => FenceError::NoMarks { store: self.description() },
            error => FenceError::storage(format!("reading {}", self.description()), error),
        };
        let object = self.store.get(&self.path).await.map_err(reading)?;
        let version =
            UpdateVersion { e_tag: object.meta.e_tag.clone(), version: object.meta.version.clone() };
        let bytes = object.bytes().await.map_err(reading)?;
        let body = Body::decode(bytes)
            .map_err(|reason| FenceError::Damaged { store: self.description(), reason })?;
        Ok(VersionedBody { body, version })
    }

    /// Writes the object under the condition in `mode`, and returns its new version. Returns `None` if the condition was false.
    async fn put(&self, body: &Body, mode: PutMode) -> Result<Option<UpdateVersion>, FenceError> {
        let writing = |error: Box<dyn std::error::Error + Send + Sync>| {
            FenceError::storage(format!("writing {}", self.description()), error)
        };
        let bytes = body.encode().map_err(|error| writing(error.into()))?;
        let options = PutOptions { mode, ..PutOptions::default() };
        match self.store.put_opts(&self.path, bytes.into(), options).await {
            Ok(put) => Ok(Some(put.into())),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotFound { .. }) => {
                Ok(None)
            }
            Err(Error::NotImplemented { .. } | Error::NotSupported { .. }) => {
                let reason = "it does not support conditional writes".to_owned();
                Err(FenceError::Unfit { store: self.description(), reason })
            }
            Err(error) => Err(writing(error.into())),
        }
    }

    fn description(&self) -> String {
        format!("the object {}", self.path)
    }
}

impl fmt::Debug for ObjectResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectResource").field("path", &self.path).finish_non_exhaustive()
    }
}

impl FenceStore for ObjectResource {
    type Data<'a> = Bytes;
    type Answer<F: Future> = F;

    fn answer<F: Future>(step: F) -> F {
        step
    }

    async fn step<R>(
        &self,
        (): (),
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut Bytes) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        // The body and the result of the previous attempt, if the store reported that its condition was false.
        let mut tried: Option<(Body, R)> = None;
        for _ in 0..ATTEMPTS_MAX {
            let VersionedBody { mut body, version } = self.get().await?;
            // If the object is exactly what the previous attempt tried to write, that attempt has succeeded after all. This
            // happens if the response gets lost and the store's client library repeats the request: the repetition fails, because
            // the first request has changed the version. Writing again would apply the change twice.
            if let Some((_, written)) = tried.take_if(|(tried, _)| *tried == body) {
                return Ok(written);
            }
            let written = write(body.marks.apply(step)?, &mut body.data)?;
            if step.change == Change::Read {
                return Ok(written);
            }
            body.writes += 1;
            // A random ID makes this body unique. Otherwise, another task with the same token could write an identical body. The
            // check above would mistake that write for ours, and ours would be lost. The shift keeps the ID below 2^53, so that
            // all JSON parsers read it exactly.
            body.write_id = RandomState::new().hash_one(body.writes) >> 11;
            if self.put(&body, PutMode::Update(version)).await?.is_some() {
                return Ok(written);
            }
            tried = Some((body, written));
        }
        Err(FenceError::Contended { store: self.description() })
    }
}

impl Fence<ObjectResource> {
    /// Passes the current data to `update`, and stores the result. If another write happened at the same time, it calls `update`
    /// again with the new data.
    ///
    /// Rarely, an update is applied twice. This happens if the store's response to a successful write is lost, and another write
    /// changes the object before this method reads it again.
    pub async fn update(
        &self,
        held: &(impl HeldLock + ?Sized),
        mut update: impl FnMut(&Bytes) -> Result<Bytes, FenceError>,
    ) -> Result<(), FenceError> {
        let updated = |data: &mut Bytes| {
            *data = update(data)?;
            Ok(())
        };
        self.write_in((), held, updated).await
    }

    /// Returns a path for a separate object with large data. Upload the data there, and then store the path in the fenced object.
    /// The path contains the token, so a holder with another token never overwrites it.
    pub fn data_path(&self, held: &(impl HeldLock + ?Sized), name: &str) -> Path {
        let object = &self.adapter().path;
        Path::from(format!("{object}.data/{:016}/{name}", held.token().get()))
    }
}
