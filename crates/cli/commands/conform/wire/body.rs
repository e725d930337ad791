//! The body of a request, which can stop before its end.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{Full, StreamBody};
use hyper::body::Frame;
use tokio::sync::oneshot;
use tonic::body::Body;

/// Withholds the end of a body.
pub(crate) struct Pause {
    /// The body stops inside this text, so that a service can't store it yet. Without it, the body stops in the middle.
    pub(crate) within: String,
    /// The rest follows once the sender is used or dropped.
    pub(crate) until: oneshot::Receiver<()>,
}

pub(super) fn body(mut bytes: Bytes, pause: Option<Pause>) -> Body {
    let Some(Pause { within, until }) = pause else { return Body::new(Full::new(bytes)) };
    let found = bytes.windows(within.len()).position(|window| window == within.as_bytes());
    let start = bytes.split_to(found.map_or(bytes.len() / 2, |at| at + within.len() - 1));
    let end = stream::once(async move {
        let _ = until.await;
        bytes
    });
    let parts = stream::iter([start]).chain(end);
    Body::new(StreamBody::new(parts.map(|part| Ok::<_, Infallible>(Frame::data(part)))))
}
