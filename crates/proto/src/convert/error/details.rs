//! Converts errors to gRPC statuses and back.
//!
//! The details of the status contain the whole error. They also contain `google.rpc.ErrorInfo` and
//! `RetryInfo`, which gRPC clients without knowledge of Palisade understand.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message;
use tonic::Status;
use tonic_types::pb::{RetryInfo, Status as RpcStatus};

use super::{error_code, facts};
use crate::v1;

/// `google.rpc.ErrorInfo`. The one in `tonic_types` writes its metadata in random order, with which a simulation couldn't be replayed.
#[derive(Clone, PartialEq, Message)]
struct ErrorInfo {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    domain: String,
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: BTreeMap<String, String>,
}

const ERROR_URL: &str = "type.googleapis.com/palisade.v1.Error";
const INFO_URL: &str = "type.googleapis.com/google.rpc.ErrorInfo";
const RETRY_URL: &str = "type.googleapis.com/google.rpc.RetryInfo";
/// The `domain` of every `ErrorInfo`. It says that the reasons are names of Palisade's errors.
const DOMAIN: &str = "palisade";

/// Converts an error to the status of a unary call.
pub fn status_of(error: &v1::Error) -> Status {
    let (code, _) = error_code(&error.name);
    let message = format!("{}: {}", error.name, error.message);
    let metadata = facts(error).into_iter().map(|(name, fact)| (name.to_owned(), fact)).collect();
    let info = ErrorInfo { reason: error.name.clone(), domain: DOMAIN.to_owned(), metadata };
    let mut details = vec![any(ERROR_URL, error), any(INFO_URL, &info)];
    if error.retry_after_ms > 0 {
        let retry_delay = Duration::from_millis(error.retry_after_ms).try_into().ok();
        details.push(any(RETRY_URL, &RetryInfo { retry_delay }));
    }
    let status = RpcStatus { code: code as i32, message: message.clone(), details };
    Status::with_details(code, message, status.encode_to_vec().into())
}

fn any(url: &str, message: &impl Message) -> prost_types::Any {
    prost_types::Any { type_url: url.to_owned(), value: message.encode_to_vec() }
}

/// Returns the error in a status, or `None` if [`status_of`] didn't create the status.
pub fn error_of(status: &Status) -> Option<v1::Error> {
    let details = RpcStatus::decode(status.details()).ok()?.details;
    let detail = details.into_iter().find(|detail| detail.type_url == ERROR_URL)?;
    v1::Error::decode(detail.value.as_slice()).ok()
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::super::{ErrorName, no_quorum};
    use super::*;

    fn detail<T: Message + Default>(status: &Status, url: &str) -> Option<T> {
        let details = RpcStatus::decode(status.details()).expect("details").details;
        let detail = details.into_iter().find(|detail| detail.type_url == url)?;
        T::decode(detail.value.as_slice()).ok()
    }

    #[test]
    fn error_can_be_read_from_the_grpc_status() {
        let error = v1::Error { superseded_by: 52, ..ErrorName::NotHeld.error("superseded by token 52") };
        let status = status_of(&error);
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(error_of(&status), Some(error));
        assert_eq!(error_of(&Status::unavailable("connection refused")), None);
    }

    #[test]
    fn status_has_error_info_and_retry_info() {
        let holder = v1::Holder {
            session: 7,
            number: 1,
            client: "worker-b".into(),
            token: 34,
            ..v1::Holder::default()
        };
        let error = v1::Error { holder: Some(holder), waiting: 2, ..ErrorName::LockHeld.error("held") };
        let info: ErrorInfo = detail(&status_of(&error), INFO_URL).expect("an ErrorInfo");
        assert_eq!((info.reason.as_str(), info.domain.as_str()), ("LOCK_HELD", "palisade"));
        assert_eq!(
            (info.metadata["holder_client"].as_str(), info.metadata["holder_token"].as_str()),
            ("worker-b", "34")
        );
        assert_eq!(detail::<RetryInfo>(&status_of(&error), RETRY_URL), None);
        let retry: RetryInfo = detail(&status_of(&no_quorum(1_200)), RETRY_URL).expect("a RetryInfo");
        assert_eq!(retry.retry_delay, Some(prost_types::Duration { seconds: 1, nanos: 200_000_000 }));
    }

    #[test]
    fn status_describes_the_deadlock() {
        let step = |task: &str, lock: &str| v1::DeadlockStep {
            task: task.to_owned(),
            lock: lock.to_owned(),
            ..v1::DeadlockStep::default()
        };
        let deadlock = vec![step("left", "a"), step("right", "b")];
        let error = v1::Error { deadlock, ..ErrorName::WouldDeadlock.error("a cycle") };
        let status = status_of(&error);
        assert_eq!(error_of(&status), Some(error));
        let info: ErrorInfo = detail(&status, INFO_URL).expect("an ErrorInfo");
        assert_eq!(info.metadata["deadlock"], r#""left" waits for "a", "right" waits for "b""#);
    }
}
