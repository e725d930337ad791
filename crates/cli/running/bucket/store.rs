//! A connection to the bucket of a [`Destination`].

use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload, UpdateVersion};
use palisade_fence::adapters::object::{ObjectResource, WithContentMd5, content_md5};
use palisade_fence::error::FenceError;

use super::error::Suspect;
use super::pointer::Pointer;
use super::settings::is_region;
use super::{Address, BucketError, Destination};
use crate::exit::Exit;

pub(crate) struct Store {
    destination: Destination,
    pub(super) s3: Arc<AmazonS3>,
}

impl Store {
    /// Connects, and returns the pointer if there is one. Like the AWS CLI, it finds a bucket in another region.
    pub(crate) async fn open(destination: &Destination) -> Result<(Self, Option<Pointer>), BucketError> {
        let mut store = Self::new(destination.clone())?;
        let mut pointer = store.read().await;
        if let Err(BucketError { region: Some(region), .. }) = &pointer
            && *region != destination.connection.region
            && is_region(region)
        {
            let mut moved = destination.clone();
            moved.connection.region.clone_from(region);
            store = Self::new(moved)?;
            pointer = store.read().await;
        }
        Ok((store, pointer?))
    }

    fn new(destination: Destination) -> Result<Self, BucketError> {
        // The URL names the bucket already, and the connection signs.
        let builder = destination
            .builder
            .clone()
            .with_bucket_name(&destination.address.bucket)
            .with_endpoint(destination.url())
            .with_virtual_hosted_style_request(true)
            .with_skip_signature(true)
            .with_http_connector(WithContentMd5(destination.connection.clone()));
        Ok(Self { s3: Arc::new(builder.build().map_err(BucketError::usage)?), destination })
    }

    /// Returns another connection if the store refuses its own ETag in quotes, as some versions of Ceph do. `token` names the probe.
    pub(super) async fn without_quotes(&self, token: u64) -> Option<Self> {
        let path = Path::parse(format!("{}.probe-{token}", self.address().pointer)).ok()?;
        let written = self.s3.put(&path, PutPayload::from_static(b"probe\n")).await.ok()?;
        let update = PutMode::Update(UpdateVersion { e_tag: written.e_tag, version: None });
        let again = self.s3.put_opts(&path, PutPayload::from_static(b"probe\n"), update.into()).await;
        // Without the right to delete, the object stays behind.
        let _ = self.s3.delete(&path).await;
        let mut destination = self.destination.clone();
        destination.connection.strips_quotes = true;
        Self::new(destination).ok().filter(|_| matches!(again, Err(object_store::Error::Precondition { .. })))
    }

    pub(super) fn blame_endpoint(&self, text: &str) -> BucketError {
        self.destination.connection.explain(BucketError::usage(text).suspecting(Suspect::Endpoint))
    }

    pub(super) fn address(&self) -> &Address {
        &self.destination.address
    }

    /// Returns the fenced object of the pointer, without a request.
    pub(super) fn object(&self) -> ObjectResource {
        ObjectResource::assume_checked(self.s3.clone(), self.address().pointer.clone())
    }

    pub(super) async fn read(&self) -> Result<Option<Pointer>, BucketError> {
        match self.object().read().await {
            Ok(data) => Pointer::decode(&data).map(Some).map_err(|error| self.explain(&error)),
            Err(FenceError::NoMarks { .. }) => Ok(None),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Words an error of the adapter for the user of a command.
    pub(super) fn explain(&self, error: &FenceError) -> BucketError {
        let pointer = format!("{}/current", self.address());
        let refused = |text: String| BucketError::new(Exit::NO, text);
        match error {
            FenceError::Damaged { reason, .. } => {
                refused(format!("{pointer} is damaged or isn't a pointer ({reason}); {REPAIR}"))
            }
            FenceError::NoMarks { .. } => refused(format!("{pointer} has been removed; {REPAIR}")),
            FenceError::Unfit { reason, .. } => {
                refused(format!("{pointer} can't be fenced: {reason}")).suspecting(Suspect::Conditions)
            }
            // The adapter has found this itself, after responses without an error.
            FenceError::Storage { source, .. } if !source.is::<object_store::Error>() => {
                BucketError::within(error).during(pointer).suspecting(Suspect::Conditions)
            }
            FenceError::Stale { presented, lowest_accepted, .. } => BucketError::new(
                Exit::LOST,
                format!(
                    "{pointer} rejected token {presented}, because a holder with token {lowest_accepted} has claimed it"
                ),
            ),
            FenceError::Contended { .. } => BucketError::temporary(format!("{pointer} has too many writers")),
            _ => BucketError::within(error).during(pointer),
        }
    }

    /// Notices with one request if a store has begun to ignore conditions since its full test, for example behind a new proxy.
    pub(super) async fn check_conditions(&self) -> Result<(), FenceError> {
        let name = format!("{}.probe", self.address().pointer);
        let path = Path::parse(&name).map_err(FenceError::effect)?;
        let never = UpdateVersion { e_tag: Some(format!("\"{:032}\"", 0)), version: None };
        // Some stores skip the condition if the object is missing. The first write then creates it.
        for _ in 0..2 {
            match self
                .s3
                .put_opts(&path, PutPayload::from_static(b"probe\n"), PutMode::Update(never.clone()).into())
                .await
            {
                Ok(_) => {}
                Err(object_store::Error::Precondition { .. }) => return Ok(()),
                Err(error) => return Err(FenceError::storage(name, error)),
            }
        }
        Err(FenceError::Unfit {
            store: name,
            reason: "its store ignores the conditions of a write (If-Match)".to_owned(),
        })
    }

    /// Sends a request that `object_store` can't make, and returns the body of the response. `rest` follows the URL of the bucket.
    pub(super) async fn request(
        &self,
        method: Method,
        rest: &str,
        body: Bytes,
    ) -> Result<Bytes, BucketError> {
        let url = self.destination.url() + rest;
        let mut request = Request::builder().method(method).uri(url);
        if !body.is_empty() {
            request = request.header("content-md5", content_md5(&body));
        }
        let response =
            self.destination.connection.send(request.body(body).map_err(BucketError::usage)?).await?;
        if !response.status().is_success() {
            return Err(BucketError::of_response(&response));
        }
        Ok(response.into_body())
    }
}

pub(super) const REPAIR: &str = "use another prefix, or see `palisade help bucket` for a repair";
