//! Gives the fuzz targets in `tests/fuzz` access to the parsers of requests. It isn't part of the API.

use axum::response::IntoResponse;
use palisade_proto::v1;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::input::Input;
use super::kubernetes::Status;
use super::kubernetes::body::{self, Format, WantedLease};
use super::kubernetes::patch::{Patch, PatchType};

/// Reads the body of a `POST` request.
pub fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, v1::Error> {
    Input::Json(body).read()
}

/// Reads the query of a `GET` request.
pub fn query<T: DeserializeOwned>(text: &str) -> Result<T, v1::Error> {
    Input::Query(text).read()
}

/// The values that a node takes from the body of a Lease.
#[derive(Debug, PartialEq, Eq)]
pub struct Lease {
    pub lock: String,
    pub version: String,
    pub identity: String,
    pub seconds: i32,
}

/// Reads a Lease in JSON that is written to `namespace`. The error is the HTTP status.
pub fn json_lease(namespace: &str, bytes: &[u8]) -> Result<Lease, u16> {
    lease(Format::Json, namespace, bytes)
}

/// Does the same as [`json_lease`] for Kubernetes' protobuf.
pub fn protobuf_lease(namespace: &str, bytes: &[u8]) -> Result<Lease, u16> {
    lease(Format::Protobuf, namespace, bytes)
}

/// Applies a patch of an unknown writer to the Lease `current`. The error is the HTTP status.
pub fn patched_lease(namespace: &str, current: &Value, media_type: &str, bytes: &[u8]) -> Result<Lease, u16> {
    let patch =
        PatchType::of(media_type).and_then(|patch_type| Patch::decode(patch_type, bytes)).map_err(code)?;
    values(namespace, &patch.apply(current, |_| false).map_err(code)?)
}

fn lease(format: Format, namespace: &str, bytes: &[u8]) -> Result<Lease, u16> {
    values(namespace, &body::decode(format, bytes).map_err(code)?)
}

fn code(status: Status) -> u16 {
    status.into_response().status().as_u16()
}

fn values(namespace: &str, wanted: &WantedLease) -> Result<Lease, u16> {
    Ok(Lease {
        lock: wanted.name_in(namespace, None).map_err(code)?.lock(),
        version: wanted.version().to_owned(),
        identity: wanted.identity().to_owned(),
        seconds: wanted.seconds(),
    })
}
