//! Sends one HTTP/1.1 request and reads its response.

use std::pin::pin;

use http::header::{CONNECTION, CONTENT_LENGTH, HOST};
use http::{HeaderMap, HeaderValue, Method, Request};
use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use palisade_host::{Net, TcpNet};
use tonic::body::Body;

use super::body::{Pause, body};
use super::{RESPONSE_BYTES_MAX, Response, Status, Url};

pub(super) fn request(
    url: &Url,
    method: &Method,
    path: &str,
    mut headers: HeaderMap,
    text: String,
    pause: Option<Pause>,
) -> anyhow::Result<Request<Body>> {
    headers.insert(HOST, url.host.clone());
    if pause.is_some() {
        headers.insert(CONTENT_LENGTH, text.len().into());
        // Otherwise Go's server would hold back the response of a handler that ignores the body until the body has ended.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    let mut request = Request::new(body(text.into(), pause));
    *request.method_mut() = method.clone();
    *request.uri_mut() = format!("{}{path}", url.prefix).parse()?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Sends a request on a new connection.
pub(super) async fn exchange(address: &str, request: Request<Body>) -> anyhow::Result<Response> {
    let stream = TcpNet.connect(address).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut response = pin!(async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body =
            Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
        let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        Ok(Response { status: Status::Http(head.status), body })
    });
    tokio::select! {
        response = &mut response => response,
        // hyper only does I/O while `connection` is polled. That future can finish first, because many services close the
        // connection right after they respond. The response is then still buffered, so read it.
        closed = connection => match response.await {
            Err(error) => Err(closed.err().map_or(error, anyhow::Error::from)),
            response => response,
        },
    }
}
