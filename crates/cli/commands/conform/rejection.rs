//! The status codes with which a service must reject a write, as described in docs/fence/test-a-service.md.

use tonic::Code;

use super::advice;
use super::subject::{Outcome, failed, failed_with};
use super::wire::{Protocol, Response, Status, code_name};

/// The status codes that are correct for one kind of rejection. The service may return any of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rejection {
    http: &'static [u16],
    grpc: &'static [Code],
}

impl Rejection {
    pub(super) const STALE: Self = Self { http: &[412], grpc: &[Code::FailedPrecondition] };
    pub(super) const MISSING: Self = Self { http: &[428], grpc: &[Code::FailedPrecondition] };
    pub(super) const MALFORMED: Self = Self { http: &[400], grpc: &[Code::InvalidArgument] };
    pub(super) const INVALID_SIGNATURE: Self = Self { http: &[401], grpc: &[Code::Unauthenticated] };
    pub(super) const WRONG_LOCK: Self = Self { http: &[403], grpc: &[Code::PermissionDenied] };
    pub(super) const WRONG_MODE: Self = Self::WRONG_LOCK;
    /// Both the signing key and the cluster ID are wrong. The service may check either first, so both codes are correct.
    pub(super) const OTHER_CLUSTER: Self =
        Self { http: &[401, 403], grpc: &[Code::Unauthenticated, Code::PermissionDenied] };
    /// When several holders write concurrently, a write can be stale, conflict with another write, or find the resource busy.
    pub(super) const RACE: Self =
        Self { http: &[412, 409, 503], grpc: &[Code::FailedPrecondition, Code::Aborted, Code::Unavailable] };
    /// A newer holder has ended the transaction of a write, perhaps during its commit.
    pub(super) const ENDED: Self = Self { http: &[500], grpc: &[Code::Internal, Code::Unknown] };

    pub(super) fn matches(self, status: Status) -> bool {
        match status {
            Status::Http(status) => self.http.contains(&status.as_u16()),
            Status::Grpc(code) => self.grpc.contains(&code),
        }
    }

    /// Fails unless the response is this rejection. `what` describes the write.
    pub(super) fn check(self, what: &str, response: &Response) -> Outcome {
        let status = response.status;
        if self.matches(status) {
            return Ok(());
        }
        let expected = self.names(status.protocol());
        if status.is_success() {
            return Err(failed(format!(
                "{what} was accepted ({status}), but must be rejected with {expected}"
            )));
        }
        let advice = match self {
            Self::MALFORMED if Self::INVALID_SIGNATURE.matches(status) => advice::FORM_FIRST,
            _ => advice::of_other_status(status),
        };
        Err(failed_with(advice, format!("{what} was rejected with {status} instead of {expected}")))
    }

    fn names(self, protocol: Protocol) -> String {
        let names: Vec<String> = match protocol {
            Protocol::Http => self.http.iter().map(u16::to_string).collect(),
            Protocol::Grpc => self.grpc.iter().map(|code| code_name(*code)).collect(),
        };
        names.join(" or ")
    }
}
