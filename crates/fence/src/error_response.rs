//! Defines how a service reports each [`FenceError`]: name, HTTP status and gRPC code.
//!
//! `docs/fence/test-a-service.md` lists the same mapping, and a test compares the two.

use palisade_core::rejections::Reason;
use serde_json::{Map, Value, json};

use crate::error::FenceError;

/// The response of a service to a [`FenceError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorResponse {
    /// The name of the error, for example `STALE`. Clients can rely on it.
    pub name: &'static str,
    /// The HTTP status.
    pub http: u16,
    /// The gRPC status code.
    pub grpc: i32,
    /// The reason under which the fence statistics count the error. It is unused for `Stale`, which has its own counter.
    pub reason: Reason,
}

// The status codes of gRPC. They are defined here, so that this crate needs no gRPC library.
const UNKNOWN: i32 = 2;
const INVALID_ARGUMENT: i32 = 3;
const PERMISSION_DENIED: i32 = 7;
const FAILED_PRECONDITION: i32 = 9;
const ABORTED: i32 = 10;
const INTERNAL: i32 = 13;
const UNAVAILABLE: i32 = 14;
const UNAUTHENTICATED: i32 = 16;

impl FenceError {
    /// Returns how a service reports this error.
    pub fn response(&self) -> ErrorResponse {
        let (name, http, grpc, reason) = match self {
            Self::Stale { .. } => ("STALE", 412, FAILED_PRECONDITION, Reason::Undecided),
            Self::HoldEnded { .. } => ("STALE", 412, FAILED_PRECONDITION, Reason::NotHolding),
            Self::NotHolding(_) => ("NOT_HOLDING", 412, FAILED_PRECONDITION, Reason::NotHolding),
            Self::NoSequencer => ("SEQUENCER_REQUIRED", 428, FAILED_PRECONDITION, Reason::NoSequencer),
            Self::Malformed(_) => ("MALFORMED", 400, INVALID_ARGUMENT, Reason::Malformed),
            Self::Forged => ("INVALID_SIGNATURE", 401, UNAUTHENTICATED, Reason::Forged),
            Self::UnknownKey { .. } => ("UNKNOWN_KEY", 401, UNAUTHENTICATED, Reason::UnknownKey),
            Self::WrongPurpose { .. } => ("WRONG_PURPOSE", 401, UNAUTHENTICATED, Reason::WrongPurpose),
            Self::WrongCluster { .. } => ("WRONG_CLUSTER", 403, PERMISSION_DENIED, Reason::WrongCluster),
            Self::WrongLock { .. } => ("WRONG_LOCK", 403, PERMISSION_DENIED, Reason::WrongLock),
            Self::WrongSlot { .. } => ("WRONG_SLOT", 403, PERMISSION_DENIED, Reason::WrongSlot),
            Self::WrongMode { .. } => ("WRONG_MODE", 403, PERMISSION_DENIED, Reason::WrongMode),
            Self::Contended { .. } => ("CONTENDED", 409, ABORTED, Reason::Undecided),
            Self::NoFloor { .. } => ("NO_FLOOR", 503, UNAVAILABLE, Reason::Undecided),
            Self::Busy { .. } => ("BUSY", 503, UNAVAILABLE, Reason::Undecided),
            Self::NoMarks { .. }
            | Self::NotClaimed
            | Self::MarksExist { .. }
            | Self::Damaged { .. }
            | Self::Unfit { .. }
            | Self::CheckFailed(_)
            | Self::Poisoned => ("CANNOT_DECIDE", 500, INTERNAL, Reason::Undecided),
            Self::Storage { .. } => ("OUTCOME_UNKNOWN", 500, UNKNOWN, Reason::Undecided),
            Self::Effect(_) => ("WRITE_FAILED", 500, INTERNAL, Reason::Undecided),
        };
        ErrorResponse { name, http, grpc, reason }
    }

    /// Returns a problem document (RFC 9457) for HTTP callers. It leaves out internal details.
    pub fn problem(&self) -> Value {
        let ErrorResponse { name, http, .. } = self.response();
        let mut problem = Map::new();
        let kind = name.to_lowercase().replace('_', "-");
        problem.insert("type".to_owned(), format!("urn:palisade:{kind}").into());
        problem.insert("title".to_owned(), name.into());
        problem.insert("status".to_owned(), http.into());
        problem.insert("detail".to_owned(), self.public_message().into());
        if let Self::Stale { lock, slot, presented, .. } | Self::HoldEnded { lock, slot, presented } = self {
            problem.insert("lock".to_owned(), lock.as_str().into());
            problem.insert("slot".to_owned(), slot.0.into());
            problem.insert("presented".to_owned(), json!(presented));
        }
        if let Self::Stale { lowest_accepted, .. } = self {
            problem.insert("lowest_accepted".to_owned(), json!(lowest_accepted));
        }
        Value::Object(problem)
    }

    /// Returns the message for a caller, without internal details such as paths.
    pub(crate) fn public_message(&self) -> String {
        match self.response().name {
            _ if matches!(self, Self::CheckFailed(_)) => {
                "could not check the sequencer; retry the request later".to_owned()
            }
            "CANNOT_DECIDE" => {
                "the resource cannot check tokens at the moment; its admin has to repair it".to_owned()
            }
            "OUTCOME_UNKNOWN" => {
                "the write may have taken effect; read the data, then retry the write with the same token"
                    .to_owned()
            }
            "BUSY" => "another process has locked the resource; try again later".to_owned(),
            "WRITE_FAILED" => "the write failed".to_owned(),
            _ => self.to_string(),
        }
    }
}
