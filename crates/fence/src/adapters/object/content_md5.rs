//! Adds the header `Content-MD5` to each write, so that a store can't keep a part of a request.

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

/// Wraps the HTTP connector of an S3 client, so that each `PUT` has the header `Content-MD5`.
///
/// Without it, SeaweedFS empties an object if the writer dies between the head and the body of its request. A checksum with
/// SHA-256 doesn't prevent that.
#[derive(Debug, Default)]
pub struct WithContentMd5<C>(pub C);

#[derive(Debug)]
struct Service(HttpClient);

/// Returns the value of `Content-MD5` for a body.
pub fn content_md5(body: &[u8]) -> String {
    STANDARD.encode(Md5::digest(body))
}

impl<C: HttpConnector> HttpConnector for WithContentMd5<C> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(self.0.connect(options)?)))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // In object_store 0.14.2, `is_empty` returns the opposite for the body of a write.
        if request.method() == Method::PUT && request.body().content_length() > 0 {
            let body = request.body().clone().collect().await?.to_bytes();
            let value = HeaderValue::try_from(content_md5(&body))
                .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            // The request is signed already, but a signature needn't cover this header.
            request.headers_mut().entry("content-md5").or_insert(value);
        }
        self.0.execute(request).await
    }
}
