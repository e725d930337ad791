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
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use palisade_host::Remote;

pub(super) async fn announce_close(request: Request, next: Next) -> Response {
    let headers = request.headers();
    let has_body = || {
        headers.contains_key(header::TRANSFER_ENCODING)
            || headers.get(header::CONTENT_LENGTH).is_some_and(|length| length != "0")
    };
    if request.version() >= Version::HTTP_2 || !has_body() {
        return next.run(request).await;
    }
    let connection = request.extensions().get::<Remote>().map(|remote| remote.connection.clone());
    let was_read = Arc::new(AtomicBool::new(false));
    let at_end = Arc::clone(&was_read);
    let end = stream::poll_fn(move |_| {
        at_end.store(true, Ordering::Relaxed);
        Poll::Ready(None)
    });
    let mut response =
        next.run(request.map(|body| Body::from_stream(body.into_data_stream().chain(end)))).await;
    if !was_read.load(Ordering::Relaxed) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        connection.inspect(|connection| connection.linger());
    }
    response
}
