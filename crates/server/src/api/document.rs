//! Builds the HTTP responses that have a JSON body.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// Room for a response with one grant.
const USUAL_BYTES: usize = 1_024;

pub(super) fn document(status: StatusCode, content_type: HeaderValue, document: &impl Serialize) -> Response {
    let mut text = Vec::with_capacity(USUAL_BYTES);
    if serde_json::to_writer(&mut text, document).is_err() {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    }
    text.push(b'\n');
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    // Forbid caching. Otherwise a browser could store on its disk what the console has read.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Adds the headers that tell a client how to authenticate, and when to try again. `retry_after_ms` is 0 if that is unknown.
pub(super) fn add_error_headers(mut response: Response, retry_after_ms: u64) -> Response {
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if retry_after_ms > 0 {
        response.headers_mut().insert(header::RETRY_AFTER, retry_after_ms.div_ceil(1_000).into());
    }
    response
}
