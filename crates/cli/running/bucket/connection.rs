//! Signs each request for a bucket with keys that are valid at that moment, also for `object_store`.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::IF_MATCH;
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::sync::Mutex;

use super::BucketError;
use super::error::Suspect;
use super::identity::Source;
use super::keys::Keys;
use super::transport::{Transport, repeated};

#[derive(Clone)]
pub(super) struct Connection {
    pub(super) region: String,
    /// The store compares `If-Match` with the ETag without its quotes.
    pub(super) strips_quotes: bool,
    /// The setting that names the store, for messages. `None` for AWS itself.
    endpoint_origin: Option<String>,
    transport: Transport,
    source: Arc<Source>,
    last_keys: Arc<Mutex<Option<Arc<Keys>>>>,
}

impl Connection {
    pub(super) fn new(
        region: String,
        endpoint_origin: Option<String>,
        transport: Transport,
        source: Source,
    ) -> Self {
        let source = Arc::new(source);
        Self { region, strips_quotes: false, endpoint_origin, transport, source, last_keys: Arc::default() }
    }

    /// Returns a response that is a success, or that reports a missing key or a false condition.
    pub(super) async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, BucketError> {
        if let Some(tag) = request.headers_mut().get_mut(IF_MATCH).filter(|_| self.strips_quotes) {
            let bare = String::from_utf8_lossy(tag.as_bytes()).replace('"', "");
            *tag = HeaderValue::try_from(bare).map_err(BucketError::usage)?;
        }
        // The outer error ends the attempts, because a source of keys has made its own.
        let result = repeated(|| async {
            match self.keys(None).await {
                Ok(keys) => self.attempt(&request, &keys).await.map(Ok),
                Err(error) => Ok(Err(error)),
            }
        });
        result.await.map_err(|error| self.explain(error))?
    }

    /// Keys can be revoked before their end, and clocks can differ. So a refusal leads to one more look at the source.
    async fn attempt(
        &self,
        request: &Request<Bytes>,
        keys: &Arc<Keys>,
    ) -> Result<Response<Bytes>, BucketError> {
        match self.send_signed(request, keys).await {
            Err(error) if error.suspect == Some(Suspect::Keys) => match self.keys(Some(keys)).await {
                Ok(newer) if !newer.equals(keys) => self.send_signed(request, &newer).await,
                Ok(_) | Err(_) => Err(error),
            },
            result => result,
        }
    }

    async fn send_signed(
        &self,
        request: &Request<Bytes>,
        keys: &Keys,
    ) -> Result<Response<Bytes>, BucketError> {
        let mut request = request.clone().map(Into::into);
        keys.sign(&mut request, &self.region)?;
        self.transport.attempt(&request).await
    }

    async fn keys(&self, refused: Option<&Arc<Keys>>) -> Result<Arc<Keys>, BucketError> {
        let mut last = self.last_keys.lock().await;
        let is_refused = |keys: &Arc<Keys>| refused.is_some_and(|refused| Arc::ptr_eq(keys, refused));
        if let Some(keys) = last.as_ref().filter(|keys| keys.is_fresh() && !is_refused(keys)) {
            return Ok(keys.clone());
        }
        match self.source.fetch(&self.transport).await {
            Ok(keys) => Ok(last.insert(Arc::new(keys)).clone()),
            Err(error) => {
                let error = error.during(format_args!("could not get keys from {}", self.source.origin()));
                Err(error.awaiting_keys())
            }
        }
    }

    /// Adds the setting that the user should check.
    pub(super) fn explain(&self, error: BucketError) -> BucketError {
        match (error.suspect, &self.endpoint_origin) {
            (Some(Suspect::Keys), _) if matches!(*self.source, Source::Variables) => {
                error.advising("the keys come from AWS_ACCESS_KEY_ID, so palisade cannot renew them")
            }
            (Some(Suspect::Keys), _) => {
                error.advising(format_args!("the keys come from {}", self.source.origin())).awaiting_keys()
            }
            (Some(Suspect::Rights), _) => {
                error.advising(format_args!("the keys come from {}", self.source.origin()))
            }
            (Some(Suspect::Endpoint), Some(origin)) => error.advising(format_args!("check {origin}")),
            (Some(Suspect::Endpoint), None) => {
                error.advising("for a store outside of AWS, set AWS_ENDPOINT_URL")
            }
            (Some(Suspect::Conditions) | None, _) => error,
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("region", &self.region).finish_non_exhaustive()
    }
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        // After an error of this kind, the library doesn't repeat the request once more.
        let response =
            self.send(request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        Ok(response.map(Into::into))
    }
}
