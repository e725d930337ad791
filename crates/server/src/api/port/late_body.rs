//! Reads the rest of a small HTTP/2 request body if the node has answered without it, for example to deny the request.
//!
//! Otherwise the stream would be reset after the response. HTTP/2 allows that, but curl 7.88 then reports a framing error instead of
//! the response.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::Version;
use futures_util::StreamExt;
use http_body::{Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;

const BYTES_MAX: u64 = 16 << 10;
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Leaves gRPC calls and other bodies of unknown length as they are.
pub(super) fn discard_when_dropped(request: &mut Request) {
    if request.version() == Version::HTTP_2
        && request.body().size_hint().exact().is_some_and(|size| (1..=BYTES_MAX).contains(&size))
    {
        *request.body_mut() = Body::new(LateBody(std::mem::take(request.body_mut())));
    }
}

struct LateBody(Body);

impl HttpBody for LateBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for LateBody {
    fn drop(&mut self) {
        if let Some(runtime) = Handle::try_current().ok().filter(|_| !self.0.is_end_stream()) {
            let mut rest = std::mem::take(&mut self.0).into_data_stream();
            runtime.spawn(timeout(WAIT_MAX, async move { while let Some(Ok(_)) = rest.next().await {} }));
        }
    }
}
