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
//! [`Fence::data_path`]. Before its first write, the adapter checks that the store respects conditions (`object/probe.rs`).
//!
#![cfg_attr(not(doctest), doc = include_str!("object.md"))]

mod body;
#[cfg(feature = "s3")]
mod content_md5;
mod probe;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutOptions, UpdateVersion};
use palisade_core::held_lock::HeldLock;

use self::body::{Body, IDS_MAX, Outcome};
#[cfg(feature = "s3")]
pub use self::content_md5::{WithContentMd5, content_md5};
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
    /// The store needs no further test of its conditions.
    is_probed: AtomicBool,
    /// The IDs of the last writes that this value has confirmed, the newest first.
    confirmed: Mutex<Vec<u64>>,
}

/// The object as it was read, and its version for the condition of the next write.
struct VersionedBody {
    body: Body,
    version: UpdateVersion,
}

impl ObjectResource {
    /// Creates the object, with empty data. Fails if it exists, or if the store ignores the conditions of a write. To find that
    /// out, it writes and deletes an object with the name `PATH.probe-RANDOM`.
    pub async fn create(store: Arc<dyn ObjectStore>, path: Path) -> Result<Self, FenceError> {
        let object = Self::at(store, path);
        let exists = || FenceError::MarksExist { store: object.description() };
        if object.store.head(&object.path).await.is_ok() {
            return Err(exists());
        }
        probe::fully(&object).await?;
        object.is_probed.store(true, Ordering::Relaxed);
        let mut body = Body::default();
        body.count_write(&[]);
        // If the response gets lost, the store's client repeats the request, and then finds the object of its first request.
        if !object.put(&body, PutMode::Create).await?
            && object.get().await?.body.outcome_of(&body) != Outcome::Done
        {
            return Err(exists());
        }
        Ok(object)
    }

    /// Opens an object that was created before, and tests the store as `create` does. Fails if that test can't run.
    pub async fn open_checked(store: Arc<dyn ObjectStore>, path: Path) -> Result<Self, FenceError> {
        let object = Self::open(store, path).await?;
        probe::fully(&object).await?;
        object.is_probed.store(true, Ordering::Relaxed);
        Ok(object)
    }

    /// Like `open_checked`, but tests the store only before the first write, so it suits readers. If the store denies access to the
    /// object of that test, it warns once on stderr and writes anyway.
    pub async fn open(store: Arc<dyn ObjectStore>, path: Path) -> Result<Self, FenceError> {
        let object = Self::at(store, path);
        object.get().await?;
        Ok(object)
    }

    /// Opens an object without any request, and never tests the store. Use it only if you know that the store has passed the test.
    pub fn assume_checked(store: Arc<dyn ObjectStore>, path: Path) -> Self {
        Self { is_probed: AtomicBool::new(true), ..Self::at(store, path) }
    }

    /// Reads without a claim. Use it only if you don't write afterwards.
    pub async fn read(&self) -> Result<Bytes, FenceError> {
        Ok(self.get().await?.body.data)
    }

    fn at(store: Arc<dyn ObjectStore>, path: Path) -> Self {
        Self { store, path, is_probed: AtomicBool::new(false), confirmed: Mutex::default() }
    }

    fn confirmed(&self) -> MutexGuard<'_, Vec<u64>> {
        self.confirmed.lock().unwrap_or_else(PoisonError::into_inner)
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

    /// Writes the object under the condition in `mode`. Returns false if the store reports that the condition was false.
    async fn put(&self, body: &Body, mode: PutMode) -> Result<bool, FenceError> {
        let bytes =
            body.encode().map_err(|reason| FenceError::Unfit { store: self.description(), reason })?;
        let options = PutOptions { mode, ..PutOptions::default() };
        match self.store.put_opts(&self.path, bytes.into(), options).await {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotFound { .. }) => {
                Ok(false)
            }
            Err(Error::NotImplemented { .. } | Error::NotSupported { .. }) => {
                let reason = "it does not support conditional writes".to_owned();
                Err(FenceError::Unfit { store: self.description(), reason })
            }
            Err(error) => Err(FenceError::storage(format!("writing {}", self.description()), error)),
        }
    }

    /// Replaces this version of the object. Returns `None` if that has happened, and the newer object if another write
    /// was faster. After `Storage`, the outcome is unknown.
    ///
    /// A false condition doesn't prove that nothing was written. The store's client repeats a request after a lost response or a
    /// server error, and the repetition fails if the first request has succeeded. Only the object itself shows what happened.
    async fn replace(
        &self,
        version: &UpdateVersion,
        body: &Body,
    ) -> Result<Option<VersionedBody>, FenceError> {
        let unknown =
            |why: &str| FenceError::storage(format!("writing {}", self.description()), why.to_owned());
        for _ in 0..ATTEMPTS_MAX {
            let failure = match self.put(body, PutMode::Update(version.clone())).await {
                Ok(true) => return Ok(None),
                Ok(false) => None,
                Err(error @ FenceError::Storage { .. }) => Some(error),
                Err(error) => return Err(error),
            };
            let current = self.get().await?;
            match (current.body.outcome_of(body), failure) {
                (Outcome::Done, _) => return Ok(None),
                (_, Some(error)) => return Err(error),
                (Outcome::Forgotten, None) => {
                    return Err(unknown("too many other writers have followed to tell its result"));
                }
                // The first request may still be on its way. Sending the same body again can't apply it twice.
                (Outcome::NotDone, None) if current.version == *version => {}
                (Outcome::NotDone, None) => return Ok(Some(current)),
            }
        }
        Err(unknown("the store rejects the entity tag that it has returned itself"))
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
        if step.change != Change::Read && !self.is_probed.load(Ordering::Relaxed) {
            probe::if_allowed(self).await?;
            self.is_probed.store(true, Ordering::Relaxed);
        }
        let mut current = self.get().await?;
        for _ in 0..ATTEMPTS_MAX {
            let VersionedBody { mut body, version } = current;
            let written = write(body.marks.apply(step)?, &mut body.data)?;
            if step.change == Change::Read {
                return Ok(written);
            }
            body.count_write(&self.confirmed());
            match self.replace(&version, &body).await? {
                None => {
                    let mut confirmed = self.confirmed();
                    confirmed.insert(0, body.write_id);
                    confirmed.truncate(IDS_MAX);
                    return Ok(written);
                }
                Some(newer) => current = newer,
            }
        }
        Err(FenceError::Contended { store: self.description() })
    }
}

impl Fence<ObjectResource> {
    /// Passes the current data to `update`, and stores the result. If another write happened at the same time, it calls `update`
    /// again with the new data. The result is stored at most once.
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
