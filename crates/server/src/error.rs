//! Creates the errors that this node returns to clients. `palisade_proto::convert` has the table of all error names and codes.

use std::time::Duration;

use palisade_core::ids::Principal;
use palisade_proto::convert::{self, BadArgument, ErrorName};
use palisade_proto::v1;
use tonic::Status;

/// Clients may retry after this time in milliseconds if there is no leader. It is about half the time of an election.
const NO_QUORUM_RETRY_MS: u64 = 200;
/// Clients may retry after this time in milliseconds if this node is overloaded.
const OVERLOADED_RETRY_MS: u64 = 50;

/// There is no leader, or it can't reach a majority.
pub(crate) fn no_quorum() -> v1::Error {
    convert::error::no_quorum(NO_QUORUM_RETRY_MS)
}

/// This node doesn't lead. The request had no effect.
pub(crate) fn not_leader() -> v1::Error {
    convert::error::not_leader(None)
}

/// The proposal may or may not be in the log.
pub(crate) fn outcome_unknown() -> v1::Error {
    convert::error::outcome_unknown()
}

/// The reason why a leadership check failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotConfirmed {
    NotLeader,
    /// No majority responded in time. This node may still lead, so repeating the request can succeed.
    NoQuorum,
}

/// This node could not confirm that it still leads.
pub(crate) fn not_confirmed(why: NotConfirmed) -> v1::Error {
    match why {
        NotConfirmed::NotLeader => not_leader(),
        NotConfirmed::NoQuorum => no_quorum(),
    }
}

/// This node can't handle the request now. The request had no effect.
pub(crate) fn overloaded() -> v1::Error {
    convert::error::overloaded(OVERLOADED_RETRY_MS)
}

/// A principal has used up its share of a limit of this node. `what` names what is counted. The request had no effect.
pub(crate) fn share_used(principal: &Principal, max: usize, what: &str) -> v1::Error {
    let message = format!("{principal} has reached its limit of {max} {what} at this node; try again later");
    v1::Error { message, limit: u64::try_from(max).unwrap_or(u64::MAX), ..overloaded() }
}

/// The response is too large to pass through a follower. The request may have taken effect.
pub(crate) fn too_large_to_relay(bytes: usize) -> v1::Error {
    let message = format!("the response has {bytes} bytes, which a follower cannot relay; ask the leader");
    v1::Error { message, ..outcome_unknown() }
}

/// This node hasn't applied a log entry that the request needs.
pub(crate) fn behind() -> v1::Error {
    ErrorName::NodeBehind
        .error("this node hasn't applied the requested log position yet; try again, or use another node")
}

/// The client of a watch reads its messages too slowly.
pub(crate) fn too_slow() -> v1::Error {
    ErrorName::WatchTooSlow.error(
        "this watch was closed because its client reads too slowly; continue from the last position that you received, \
         and read faster or watch fewer locks",
    )
}

pub(crate) fn watches_full(max: usize) -> v1::Error {
    let text =
        format!("the limit of {max} watches and floor watches at this node is reached; use another node");
    v1::Error { limit: u64::try_from(max).unwrap_or(u64::MAX), ..ErrorName::LimitReached.error(text) }
}

/// A client sends too many requests. `what` names what is counted. The request had no effect.
pub(crate) fn rate_limited(limit: u64, what: &str, wait: Duration) -> v1::Error {
    let retry_after_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
    let text = format!("this node accepts {limit} {what} per second from one client; try again later");
    v1::Error { limit, retry_after_ms, ..ErrorName::RateLimited.error(text) }
}

pub(crate) fn too_large(max: usize) -> v1::Error {
    let limit = u64::try_from(max).unwrap_or(u64::MAX);
    v1::Error { limit, ..ErrorName::TooLarge.error(format!("the body must have at most {max} bytes")) }
}

pub(crate) fn unknown_call(text: String) -> v1::Error {
    ErrorName::UnknownCall.error(text)
}

pub(crate) fn other_cluster() -> v1::Error {
    ErrorName::NoQuorum.error(
        "this node isn't part of the cluster that the header Palisade-Token-Base names; ask another node",
    )
}

/// A bug in this node.
pub(crate) fn internal(text: &str) -> v1::Error {
    ErrorName::Internal.error(text)
}

/// The caller didn't present the session key, or the session belongs to another principal.
pub(crate) fn unauthenticated(message: &str) -> v1::Error {
    convert::error::unauthenticated(message)
}

pub(crate) fn bad_argument(message: impl Into<String>) -> v1::Error {
    BadArgument::new(message).into()
}

pub(crate) fn not_held(message: &str) -> v1::Error {
    ErrorName::NotHeld.error(message)
}

pub(crate) fn no_cluster_key() -> v1::Error {
    ErrorName::NoClusterKey.error(
        "this cluster can't sign sequencers or floors, because it runs without a key; create one with \
         `palisade key new`, and start all nodes with --key",
    )
}

/// Returns the response to a request that failed. Its `index` is 0, because no log entry is known for the request.
pub(crate) fn response(tag: u64, session: u64, error: v1::Error) -> v1::Response {
    let result = Some(v1::response::Result::Error(error));
    v1::Response { tag, session, index: 0, renewed: false, result }
}

/// Converts an error to a gRPC status. The details of the status contain the whole error.
pub(crate) fn status(error: &v1::Error) -> Status {
    convert::error::status_of(error)
}
