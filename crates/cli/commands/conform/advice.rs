//! Advice for failures that have another cause than the mistake that their scenario looks for.

use tonic::Code;

use super::wire::Status;

pub(super) const NO_RESPONSE: &str = "The service closed the connection, or took longer than --timeout, so read its log. Check that \
    the URL has the right protocol. A service with a short listen backlog may need a lower --racers.";
pub(super) const FORM_FIRST: &str = "Return 400 or INVALID_ARGUMENT unless there is one sequencer with three base64url parts, the \
    last of 86 characters. Test that before you verify it, because the cluster reports any other text as `invalid_signature`.";
pub(super) const READ: &str = "--read must name a request that needs no sequencer, and that returns all stored writes with their \
    IDs, oldest first.";
pub(super) const NOT_STORED: &str = "Respond only after the write is stored. Check that --read returns all writes rather than one \
    page, and that {id} is in a part of --body that the service stores.";
pub(super) const STORED_ANYWAY: &str =
    "Verify the sequencer and compare the token before you write, and roll back after a rejection.";
pub(super) const ORDER: &str = "Compare the token, raise the high-water mark and write in one transaction. If the service does \
    that, check that --read returns the writes oldest first.";
pub(super) const RESTART: &str = "The command of --restart must stop the service, start it in the background at the same address, \
    and exit with 0.";
pub(super) const SHARED_CLAIM: &str = "Let shared holders claim, because a reader must stop earlier writers too. Require exclusive \
    mode only for writes, and leave `mode` out when you check the sequencer of a claim.";

pub(super) const OTHER_STATUS: &str = "The service rejects this request, but with another status. Return the expected one, because callers \
    decide by the status whether to retry or to stop. If it verifies by RPC, it must respond to each `result.state`. \
    A status of 500 can also be a crash, so read the service's log.";
const ROUTE: &str = "The service doesn't know this request. Check the URL, --write and --claim.";
const BODY: &str = "The service refuses the form of the request. Pass a --body that it accepts, and headers such as Content-Type \
    with --header.";
const FAILURE: &str = "The service failed or is overloaded, so read its log. Check that it can reach its store, and the cluster if \
    it verifies by RPC.";
const NO_SEQUENCER: &str =
    "The service doesn't see the Palisade-Sequencer header. Check its spelling, and that proxies pass it on.";
const UNTRUSTED: &str = "The service must use the cluster of this command's context. If it verifies by RPC, read the state from \
    `result.state`. If it has its own authentication, pass a credential with --header.";
pub(super) const FORBIDDEN: &str = "The service must expect the lock of --lock, and slot 0. If it verifies by RPC, read the state from \
    `result.state`. If it has its own authorization, pass a credential with --header.";
const NOT_STALE: &str = "Accept a token that equals the high-water mark. Marks from another cluster can exceed all tokens of this \
    one, so start with empty data. If the service verifies by RPC, read the state from `result.state`.";

/// Explains why the current holder was rejected.
pub(super) fn of_valid_request(status: Status) -> &'static str {
    match status {
        Status::Http(status) => match status.as_u16() {
            300..=399 | 404 | 405 | 501 => ROUTE,
            400 | 411 | 413 | 415 | 422 => BODY,
            401 => UNTRUSTED,
            403 => FORBIDDEN,
            409 | 412 => NOT_STALE,
            428 => NO_SEQUENCER,
            _ => FAILURE,
        },
        Status::Grpc(Code::Unimplemented | Code::NotFound) => ROUTE,
        Status::Grpc(Code::InvalidArgument) => BODY,
        Status::Grpc(Code::Unauthenticated) => UNTRUSTED,
        Status::Grpc(Code::PermissionDenied) => FORBIDDEN,
        Status::Grpc(Code::FailedPrecondition | Code::Aborted) => NOT_STALE,
        Status::Grpc(_) => FAILURE,
    }
}

/// Explains why a request that must be rejected got another status than the expected one.
pub(super) fn of_other_status(status: Status) -> &'static str {
    if of_valid_request(status) == ROUTE { ROUTE } else { OTHER_STATUS }
}
