//! Reports errors as the `Status` objects that Kubernetes clients expect.

use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use palisade_proto::convert::{ErrorName, error_code};
use palisade_proto::v1;
use serde_json::json;

use super::lease::{GROUP, LeaseName};
use crate::api::document::{JSON, add_error_headers, document};

/// The error of a request to Kubernetes' API.
#[derive(Debug)]
pub(in crate::api) struct Status {
    code: StatusCode,
    /// One of Kubernetes' names for errors.
    reason: &'static str,
    message: String,
    retry_after_ms: u64,
    /// The caller has held the Lease, and must stop its work.
    is_lost: bool,
}

impl Status {
    pub(super) fn new(code: StatusCode, message: impl Into<String>) -> Self {
        let reason = match code.as_u16() {
            400 => "BadRequest",
            401 => "Unauthorized",
            403 => "Forbidden",
            404 => "NotFound",
            405 => "MethodNotAllowed",
            409 => "Conflict",
            413 => "RequestEntityTooLarge",
            415 => "UnsupportedMediaType",
            422 => "Invalid",
            429 => "TooManyRequests",
            503 => "ServiceUnavailable",
            504 => "Timeout",
            _ => "InternalError",
        };
        Self { code, reason, message: message.into(), retry_after_ms: 0, is_lost: false }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, message)
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(super) fn no_lease(name: &LeaseName) -> Self {
        Self::not_found(format!("leases.{GROUP} {:?} not found", name.name))
    }

    pub(super) fn unsupported(what: &str) -> Self {
        let message = format!("Palisade doesn't support {what}; use get, list, create, update or patch");
        Self::new(StatusCode::METHOD_NOT_ALLOWED, message)
    }

    pub(super) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(super) fn exists(name: &LeaseName) -> Self {
        Self {
            reason: "AlreadyExists",
            ..Self::conflict(format!("leases.{GROUP} {:?} already exists", name.name))
        }
    }

    pub(super) fn lost(name: &LeaseName) -> Self {
        Self { is_lost: true, ..Self::conflict(format!("this process no longer holds {}", name.lock())) }
    }

    pub(super) fn is_conflict(&self) -> bool {
        self.code == StatusCode::CONFLICT
    }
}

impl From<v1::Error> for Status {
    fn from(error: v1::Error) -> Self {
        let code = match error_code(&error.name).1 {
            // Kubernetes refuses in this way if a quota is used up.
            _ if error.name == ErrorName::LimitReached.as_str() => StatusCode::FORBIDDEN,
            // For Kubernetes, 410 is about the version of a watch.
            410 => StatusCode::CONFLICT,
            code => StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        };
        Self {
            retry_after_ms: error.retry_after_ms,
            ..Self::new(code, format!("{}: {}", error.name, error.message))
        }
    }
}

impl IntoResponse for Status {
    fn into_response(self) -> Response {
        let status = json!({
            "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
            "code": self.code.as_u16(), "reason": self.reason, "message": self.message,
        });
        let mut response = add_error_headers(document(self.code, JSON, &status), self.retry_after_ms);
        if self.is_lost {
            response.headers_mut().insert("palisade-lost", HeaderValue::from_static("true"));
        }
        response
    }
}
