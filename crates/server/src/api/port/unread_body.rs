//! Tells an HTTP/1 client that its connection ends, if the node answers before it has read the body of the request.
//!
//! hyper closes such a connection without saying so. A client or a load balancer would send its next request into it. And a
//! client that is still sending would get a reset instead of the response, so the connection lingers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, Version, header};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use palisade_host::ConnectionControl;

/// Knows whether the body of an HTTP/1 request has been read to its end.
pub(super) struct BodyWatch(Arc<AtomicBool>);

impl BodyWatch {
    /// Returns `None` if the request has no body, or if its connection survives an unread one.
    pub(super) fn start(request: &mut Request) -> Option<Self> {
        let headers = request.headers();
        let has_body = || {
            headers.contains_key(header::TRANSFER_ENCODING)
                || headers.get(header::CONTENT_LENGTH).is_some_and(|length| length != "0")
        };
        if request.version() >= Version::HTTP_2 || !has_body() {
            return None;
        }
        let was_read = Arc::new(AtomicBool::new(false));
        let at_end = Arc::clone(&was_read);
        let end = stream::poll_fn(move |_| {
            at_end.store(true, Ordering::Relaxed);
            Poll::Ready(None)
        });
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = Body::from_stream(body.into_data_stream().chain(end));
        Some(Self(was_read))
    }

    pub(super) fn announce_close_if_unread(self, response: &mut Response, connection: &ConnectionControl) {
        if !self.0.load(Ordering::Relaxed) {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            connection.linger();
        }
    }
}
