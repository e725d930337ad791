//! Reads the Lease in the body of a write, as JSON or as Kubernetes' protobuf. Only the fields that matter are declared.

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use prost::Message;
use serde::Deserialize;

use super::Status;
use super::lease::{LeaseName, VERSION};
use crate::api::{Api, input};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// An [`Envelope`] follows these bytes.
const PROTOBUF_MAGIC: &[u8] = b"k8s\0";

#[derive(Clone, Copy)]
pub(in crate::api) enum Format {
    Json,
    Protobuf,
}

#[derive(Message)]
struct Envelope {
    #[prost(message, optional, tag = "1")]
    kind: Option<Kind>,
    #[prost(message, optional, tag = "2")]
    lease: Option<WantedLease>,
}

#[derive(Deserialize, Message)]
#[serde(rename_all = "camelCase")]
struct Kind {
    #[prost(string, optional, tag = "1")]
    api_version: Option<String>,
    #[prost(string, optional, tag = "2")]
    kind: Option<String>,
}

/// A Lease as its writer wants it to be.
#[derive(Deserialize, Message)]
pub(in crate::api) struct WantedLease {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
    #[prost(message, optional, tag = "2")]
    spec: Option<Spec>,
}

#[derive(Deserialize, Message)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(string, optional, tag = "3")]
    namespace: Option<String>,
    #[prost(string, optional, tag = "6")]
    resource_version: Option<String>,
}

#[derive(Deserialize, Message)]
#[serde(rename_all = "camelCase")]
struct Spec {
    #[prost(string, optional, tag = "1")]
    holder_identity: Option<String>,
    #[prost(int32, optional, tag = "2")]
    lease_duration_seconds: Option<i32>,
}

impl WantedLease {
    /// Returns the name of the Lease, which must agree with the path of the request.
    pub(in crate::api) fn name_in(&self, namespace: &str, name: Option<&str>) -> Result<LeaseName, Status> {
        let metadata =
            self.metadata.as_ref().ok_or_else(|| Status::bad_request("the Lease has no metadata"))?;
        if name.is_some_and(|name| name != metadata.name())
            || !["", namespace].contains(&metadata.namespace())
        {
            return Err(Status::bad_request(
                "the name or the namespace of the Lease differs from that in the path",
            ));
        }
        LeaseName::new(namespace, metadata.name())
    }

    pub(in crate::api) fn version(&self) -> &str {
        self.metadata.as_ref().map_or("", Metadata::resource_version)
    }

    /// Returns an empty text if the writer releases the Lease.
    pub(in crate::api) fn identity(&self) -> &str {
        self.spec.as_ref().map_or("", Spec::holder_identity)
    }

    pub(super) fn has_identity_field(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.holder_identity.is_some())
    }

    pub(in crate::api) fn seconds(&self) -> i32 {
        self.spec.as_ref().map_or(0, Spec::lease_duration_seconds)
    }
}

pub(super) async fn read(api: &Api, headers: &HeaderMap, body: Body) -> Result<WantedLease, Status> {
    let format = match input::media_type(headers).to_ascii_lowercase().as_str() {
        "application/json" => Format::Json,
        PROTOBUF => Format::Protobuf,
        // Python's client sends no content type. A foreign web page could do so too, but it can't add an access token.
        "" if headers.contains_key(header::AUTHORIZATION) => Format::Json,
        _ => {
            let message = format!("the header Content-Type must be application/json or {PROTOBUF}");
            return Err(Status::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
    };
    decode(format, &input::read_body(api, headers, body).await?)
}

pub(in crate::api) fn decode(format: Format, bytes: &[u8]) -> Result<WantedLease, Status> {
    let decoded = match format {
        Format::Json => from_json(bytes),
        Format::Protobuf => from_protobuf(bytes),
    };
    let (kind, lease) =
        decoded.map_err(|why| Status::bad_request(format!("the body is not a Lease: {why}")))?;
    if !["", "Lease"].contains(&kind.kind()) || !["", VERSION].contains(&kind.api_version()) {
        return Err(Status::bad_request(format!(
            "the body must have the kind Lease and the apiVersion {VERSION}"
        )));
    }
    Ok(lease)
}

fn from_json(bytes: &[u8]) -> Result<(Kind, WantedLease), String> {
    let json = input::Input::Json(bytes);
    json.read().and_then(|kind| Ok((kind, json.read()?))).map_err(|error| error.message)
}

fn from_protobuf(bytes: &[u8]) -> Result<(Kind, WantedLease), String> {
    let message = bytes.strip_prefix(PROTOBUF_MAGIC).ok_or("it doesn't begin with k8s")?;
    let Envelope { kind, lease } = Envelope::decode(message).map_err(|error| error.to_string())?;
    Ok((kind.unwrap_or_default(), lease.ok_or("its envelope is empty")?))
}
