//! Applies the checks of `node_state/authorize.rs` to the requests on a client stream.

use palisade_core::ids::RequestNumber;
use palisade_core::rights::Rights;
use palisade_proto::convert::access::unauthenticated;
use palisade_proto::v1::{self, request::Op};

use super::bind::hash_key;
use super::{Call, ClientStream};
use crate::error;
use crate::security::access::Access;

impl ClientStream {
    /// Returns the error for a request whose credential is no longer valid.
    ///
    /// A unary call gets `UNAUTHENTICATED`. On a stream, each request gets the temporary error `OVERLOADED` instead, and
    /// the whole stream is about to end with `UNAUTHENTICATED`. So the client keeps its sessions, and can repeat the requests
    /// on a new stream with a renewed access token.
    pub(super) fn revoked_error(&self) -> v1::Error {
        if self.kind.is_unary() { unauthenticated() } else { error::overloaded() }
    }
}

impl Call<'_> {
    /// Returns the caller's rights at the time of its request. Reads use them to omit the locks that the caller may not
    /// observe.
    pub(super) fn rights(&self) -> Rights {
        self.coordinator.state.rights_of(&self.stream.caller)
    }

    /// Fails if the credential of the caller is no longer valid, or if it lacks a right for the request.
    pub(super) fn check_access(
        &self,
        op: &Op,
        operation: &str,
        access: &Access<'_>,
    ) -> Result<(), v1::Error> {
        let (state, caller) = (&self.coordinator.state, &self.stream.caller);
        match state.denial(caller, access) {
            Ok(None) => Ok(()),
            Ok(Some(_)) if self.is_repeated_acquire(op) => Ok(()),
            Err(_) if !state.accepts(caller) => Err(self.stream.revoked_error()),
            Ok(Some(_)) | Err(_) => state.allow(caller, operation, access),
        }
    }

    /// Returns whether a request repeats an acquire request that still waits or holds. The caller may have lost its right since
    /// the first attempt. The retry is allowed anyway, because otherwise the client could hold a lock without knowing it.
    fn is_repeated_acquire(&self, op: &Op) -> bool {
        let Op::Acquire(request) = op else { return false };
        self.coordinator.state.replica.read(|table| {
            let id = hash_key(&request.key).map_or(Some(self.session), |key| table.session_of_key(&key));
            id.and_then(|id| table.session(id)).is_some_and(|session| {
                session.principal == self.stream.caller.principal
                    && session.acquisitions.contains(RequestNumber(request.number))
            })
        })
    }
}
