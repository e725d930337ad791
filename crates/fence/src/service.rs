//! A tower layer for HTTP and gRPC services that verifies the sequencer (the signed proof of a grant) of each request.
//!
//! It puts a [`VerifiedSequencer`] into the extensions of the request. The handler gets it from there and passes it to its
//! [`Fence`](crate::fence::Fence), which compares the token. [`http_response`] and [`grpc_response`] turn an error of the fence into
//! a response.
//!
#![cfg_attr(not(doctest), doc = include_str!("service.md"))]

mod rpc;

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use tower_layer::Layer;
use tower_service::Service;

use crate::error::FenceError;
use crate::stats::{Decision, FenceStats};
use crate::verifier::{VerifiedSequencer, Verifier};

pub use self::rpc::{RpcSequenced, RpcSequencerLayer};

/// The HTTP header or gRPC metadata key that contains the sequencer.
pub const SEQUENCER_HEADER: HeaderName = HeaderName::from_static("palisade-sequencer");

/// The protocol of a service. `A` is the type of its response bodies.
pub trait Protocol<A> {
    /// Returns the response to a rejected request.
    fn reject(error: &FenceError) -> Response<A>;
}

/// HTTP. Errors are a status code and a problem document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http {}

/// gRPC. Errors are a status in the headers, with an empty body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grpc {}

impl<A: From<Vec<u8>>> Protocol<A> for Http {
    fn reject(error: &FenceError) -> Response<A> {
        http_response(error)
    }
}

impl<A: Default> Protocol<A> for Grpc {
    fn reject(error: &FenceError) -> Response<A> {
        grpc_response(error)
    }
}

/// Verifies the sequencers of requests: offline with [`http`](Self::http) and [`grpc`](Self::grpc), or by asking the cluster with
/// [`http_rpc`](Self::http_rpc) and [`grpc_rpc`](Self::grpc_rpc).
pub struct SequencerLayer<P> {
    verifier: Arc<Verifier>,
    unfenced_reads: bool,
    on_unknown_key: Arc<UnknownKeyHook>,
    stats: Arc<FenceStats>,
    protocol: PhantomData<fn() -> P>,
}

type UnknownKeyHook = dyn Fn(&str) + Send + Sync;

impl SequencerLayer<Http> {
    /// Creates the layer of an HTTP service.
    pub fn http(verifier: Arc<Verifier>) -> Self {
        Self::new(verifier)
    }
}

impl SequencerLayer<Grpc> {
    /// Creates the layer of a gRPC service.
    pub fn grpc(verifier: Arc<Verifier>) -> Self {
        Self::new(verifier)
    }
}

impl<P> SequencerLayer<P> {
    fn new(verifier: Arc<Verifier>) -> Self {
        Self {
            verifier,
            unfenced_reads: false,
            on_unknown_key: Arc::new(|_| ()),
            stats: Arc::default(),
            protocol: PhantomData,
        }
    }

    /// Accepts requests that read (`GET`, `HEAD`, `OPTIONS`) without a sequencer. If they have one, it is verified.
    /// This has no effect in gRPC, where all requests are `POST`.
    #[must_use]
    pub fn allow_unfenced_reads(mut self) -> Self {
        self.unfenced_reads = true;
        self
    }

    /// Calls `fetch` with the key ID whenever a sequencer names an unknown signing key. `fetch` should get the cluster's keys
    /// and pass them to [`Verifier::replace_keys`]. It should limit how often it does so, and it must not block.
    #[must_use]
    pub fn on_unknown_key(mut self, fetch: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.on_unknown_key = Arc::new(fetch);
        self
    }

    /// Makes the layer count rejected requests in `stats`. Pass the statistics of your fence to have all counts in one place.
    #[must_use]
    pub fn with_stats(mut self, stats: Arc<FenceStats>) -> Self {
        self.stats = stats;
        self
    }

    /// Verifies the sequencer of a request. Returns `None` if the request has none and may read without it.
    fn verify<B>(&self, request: &mut Request<B>) -> Result<Option<VerifiedSequencer>, FenceError> {
        let Some(text) = sequencer_of(request, self.unfenced_reads)? else { return Ok(None) };
        let verified = self.verifier.verify(text);
        if let Err(FenceError::UnknownKey { kid }) = &verified {
            (self.on_unknown_key)(kid);
        }
        verified.map(Some)
    }
}

/// Returns the request's only sequencer, or `None` if it has none and may read without one. Also marks the header as sensitive,
/// which hides it from the request's `Debug` output.
fn sequencer_of<B>(request: &mut Request<B>, unfenced_reads: bool) -> Result<Option<&str>, FenceError> {
    let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    // With two sequencers, it would be unclear which of them the request relies on.
    if request.headers().get_all(SEQUENCER_HEADER).iter().count() > 1 {
        return Err(FenceError::Malformed("the request has more than one".to_owned()));
    }
    let Some(value) = request.headers_mut().get_mut(SEQUENCER_HEADER) else {
        return if reads && unfenced_reads { Ok(None) } else { Err(FenceError::NoSequencer) };
    };
    if value.is_empty() {
        return Err(FenceError::Malformed("it is empty".to_owned()));
    }
    value.set_sensitive(true);
    value.to_str().map(Some).map_err(|_| FenceError::Malformed("it contains invalid characters".to_owned()))
}

impl<P> Clone for SequencerLayer<P> {
    fn clone(&self) -> Self {
        Self {
            verifier: Arc::clone(&self.verifier),
            unfenced_reads: self.unfenced_reads,
            on_unknown_key: Arc::clone(&self.on_unknown_key),
            stats: Arc::clone(&self.stats),
            protocol: PhantomData,
        }
    }
}

impl<P> fmt::Debug for SequencerLayer<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SequencerLayer").field("unfenced_reads", &self.unfenced_reads).finish_non_exhaustive()
    }
}

impl<S, P> Layer<S> for SequencerLayer<P> {
    type Service = Sequenced<S, P>;

    fn layer(&self, inner: S) -> Sequenced<S, P> {
        Sequenced { inner, layer: self.clone() }
    }
}

/// A service behind a [`SequencerLayer`].
pub struct Sequenced<S, P> {
    inner: S,
    layer: SequencerLayer<P>,
}

impl<S: Clone, P> Clone for Sequenced<S, P> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), layer: self.layer.clone() }
    }
}

impl<S: fmt::Debug, P> fmt::Debug for Sequenced<S, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sequenced").field("inner", &self.inner).finish_non_exhaustive()
    }
}

impl<S, P, B, A> Service<Request<B>> for Sequenced<S, P>
where
    S: Service<Request<B>, Response = Response<A>>,
    P: Protocol<A>,
{
    type Response = Response<A>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Future, A>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        match self.layer.verify(&mut request) {
            Ok(verified) => {
                if let Some(verified) = verified {
                    request.extensions_mut().insert(verified);
                }
                ResponseFuture::Inner(Box::pin(self.inner.call(request)))
            }
            Err(error) => {
                // Lock and client are unknown, because the sequencer is invalid or missing.
                self.layer.stats.count(None, None, Decision::Other(error.response().reason));
                ResponseFuture::Rejected(Some(P::reject(&error)))
            }
        }
    }
}

/// The future of a response: that of the inner service, or a rejection.
#[derive(Debug)]
#[non_exhaustive]
pub enum ResponseFuture<F, A> {
    /// The request was passed to the inner service.
    Inner(Pin<Box<F>>),
    /// The request was rejected. `None` after the response was returned.
    Rejected(Option<Response<A>>),
}

// Moving this value is safe after it was polled, because the inner future is pinned in its own box.
impl<F, A> Unpin for ResponseFuture<F, A> {}

impl<F, E, A> Future for ResponseFuture<F, A>
where
    F: Future<Output = Result<Response<A>, E>>,
{
    type Output = Result<Response<A>, E>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Inner(inner) => inner.as_mut().poll(context),
            Self::Rejected(response) => {
                response.take().map_or(Poll::Pending, |response| Poll::Ready(Ok(response)))
            }
        }
    }
}

/// Returns the HTTP response to an error of a fence: a status code and a problem document (RFC 9457).
pub fn http_response<A: From<Vec<u8>>>(error: &FenceError) -> Response<A> {
    let problem = error.problem();
    let mut response = Response::new(A::from(problem.to_string().into_bytes()));
    *response.status_mut() =
        StatusCode::from_u16(error.response().http).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    if error.response().http == StatusCode::UNAUTHORIZED.as_u16() {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Palisade-Sequencer"));
    }
    response
}

/// Returns the gRPC response to an error of a fence. If the token was stale, the metadata contains the stale token and the
/// lowest accepted token.
pub fn grpc_response<A: Default>(error: &FenceError) -> Response<A> {
    let mut response = Response::new(A::default());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    for (name, value) in grpc_metadata(error) {
        headers.insert(name, value);
    }
    response
}

/// Returns the headers of a gRPC error: status, message, the name of the error, and both tokens if one was stale.
fn grpc_metadata(error: &FenceError) -> Vec<(HeaderName, HeaderValue)> {
    let mut metadata = vec![
        (HeaderName::from_static("grpc-status"), error.response().grpc.into()),
        (HeaderName::from_static("palisade-error"), HeaderValue::from_static(error.response().name)),
    ];
    if let Ok(message) = HeaderValue::from_str(&percent_encoded(&error.public_message())) {
        metadata.push((HeaderName::from_static("grpc-message"), message));
    }
    if let FenceError::Stale { presented, .. } | FenceError::HoldEnded { presented, .. } = error {
        metadata.push((HeaderName::from_static("palisade-presented"), presented.get().into()));
    }
    if let FenceError::Stale { lowest_accepted, .. } = error {
        metadata.push((HeaderName::from_static("palisade-lowest-accepted"), lowest_accepted.get().into()));
    }
    metadata
}

/// Encodes a message for the header `grpc-message`.
fn percent_encoded(message: &str) -> String {
    utf8_percent_encode(message, const { &CONTROLS.add(b'%') }).to_string()
}
