//! Tells gRPC callers that have mixed up a node's ports. With derived certificates, the TLS handshake already does that.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use palisade_host::mismatch::{NOT_A_CLIENT_PORT, NOT_A_PEER_PORT};
use tonic::Status;

const PEER_CALLS: &str = "/palisade.raft.v1.";
const CLIENT_CALLS: &str = "/palisade.v1.";
const METRICS_PORT: &str = "it is a metrics port; clients need the node's --listen (7170 by default), and nodes its --peer-listen (7171 by default)";

/// Returns the response if this is the call of a node.
pub(crate) fn at_client_port(request: &Request) -> Option<Response> {
    request.uri().path().starts_with(PEER_CALLS).then(|| refuse(NOT_A_PEER_PORT))
}

pub(crate) async fn at_metrics_port(request: Request, next: Next) -> Response {
    let is_grpc = [PEER_CALLS, CLIENT_CALLS].iter().any(|calls| request.uri().path().starts_with(calls));
    if is_grpc { refuse(METRICS_PORT) } else { next.run(request).await }
}

/// Answers the calls that no service of the peer port takes. One can also come from a node of a later release.
pub(crate) async fn at_peer_port(request: Request) -> Response {
    refuse(if request.uri().path().starts_with(PEER_CALLS) { "" } else { NOT_A_CLIENT_PORT })
}

fn refuse(why: &str) -> Response {
    Status::unimplemented(why).into_http()
}
