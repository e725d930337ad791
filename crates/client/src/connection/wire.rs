//! Converts the errors of the cluster to those of this client, and decides which requests to repeat.

use std::time::Duration;

use palisade_core::ids::{ClientName, LockName, TaskName};
use palisade_core::reply::{EndReason, HolderView};
use palisade_proto::convert::{ErrorName, common};
use palisade_proto::v1;

use crate::error::{AcquireError, CallError, DeadlockStep, LostReason, ReleaseError, RequestedLocks};

/// Sends a request that needs no session. `$operation` is the name of a variant in both the request and the response enum.
/// Returns the content of that response variant, or an error if the node sent another one.
macro_rules! call {
    ($client:expr, $operation:ident, $request:expr) => {
        match $client.send_request(palisade_proto::v1::request::Op::$operation($request)).await {
            Ok(palisade_proto::v1::response::Result::$operation(response)) => Ok(response),
            Ok(_) => Err(crate::connection::wire::unexpected()),
            Err(error) => Err(error),
        }
    };
}
pub(crate) use call;

/// What the client does after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    /// Send the request again. It keeps its request number, so that it takes effect only once. `after` is the shortest pause,
    /// if the cluster named one.
    Repeat { after: Option<Duration> },
    /// The session has ended.
    SessionEnded(LostReason),
    /// The node doesn't know that this stream owns the session. Send the session key (bind the session), and then repeat the
    /// request.
    NotBound,
    /// Return the error to the caller.
    Final,
}

pub(crate) fn classify(error: &v1::Error) -> ErrorClass {
    // A newer node can return error names that this client doesn't know. The client can't tell whether repeating the request
    // would help, so the caller gets the error.
    let Some(name) = ErrorName::parse(&error.name) else { return ErrorClass::Final };
    match name {
        ErrorName::NotLeader
        | ErrorName::NoQuorum
        | ErrorName::OutcomeUnknown
        | ErrorName::Overloaded
        | ErrorName::RateLimited
        | ErrorName::NotBootstrapped => ErrorClass::Repeat { after: retry_after(error) },
        ErrorName::SessionUnknown => ErrorClass::SessionEnded(LostReason::Unknown),
        ErrorName::SessionExpired => ErrorClass::SessionEnded(LostReason::Ended(EndReason::Expired)),
        ErrorName::SessionClosed => ErrorClass::SessionEnded(LostReason::Ended(EndReason::Closed)),
        ErrorName::SessionEnded => {
            let ended = common::ended_from(error.ended).unwrap_or(EndReason::Forgotten);
            ErrorClass::SessionEnded(LostReason::Ended(ended))
        }
        ErrorName::Unauthenticated => ErrorClass::NotBound,
        ErrorName::KeyInUse
        | ErrorName::PermissionDenied
        | ErrorName::PrincipalUnknown
        | ErrorName::PrincipalExists
        | ErrorName::RequestTooOld
        | ErrorName::AlreadyEnded
        | ErrorName::BadArgument
        | ErrorName::LockHeld
        | ErrorName::LockHasWaiters
        | ErrorName::InLockDelay
        | ErrorName::CapacityMismatch
        | ErrorName::NotHeld
        | ErrorName::LimitReached
        | ErrorName::WaitTimedOut
        | ErrorName::NodeBehind
        | ErrorName::WatchTooSlow
        | ErrorName::NoClusterKey
        | ErrorName::UnknownKey
        | ErrorName::InvalidSignature
        | ErrorName::TooLarge
        | ErrorName::UnknownCall
        | ErrorName::WouldDeadlock
        | ErrorName::LockDelayOutOfRange
        | ErrorName::NotInUse
        | ErrorName::NodeChangeRefused
        | ErrorName::InvalidClusterVersion
        | ErrorName::Overdue
        | ErrorName::LockBroken
        | ErrorName::Cancelled
        | ErrorName::Internal => ErrorClass::Final,
    }
}

pub(crate) fn is_outcome_unknown(error: &v1::Error) -> bool {
    ErrorName::parse(&error.name) == Some(ErrorName::OutcomeUnknown)
}

fn retry_after(error: &v1::Error) -> Option<Duration> {
    (error.retry_after_ms > 0).then(|| Duration::from_millis(error.retry_after_ms))
}

/// Returns whether the cluster keeps no record that it refused the request with this error.
///
/// For most results, the cluster remembers the request number, so a duplicate of the request has no effect. After these errors,
/// it treats a delayed duplicate as a new request, and may grant the lock although the caller got an error. So the client has
/// to cancel an acquire request that it has sent more than once.
pub(crate) fn is_forgotten(error: &v1::Error) -> bool {
    matches!(ErrorName::parse(&error.name), Some(ErrorName::LimitReached | ErrorName::PermissionDenied))
}

fn holder(error: &v1::Error) -> Option<Box<HolderView>> {
    error.holder.as_ref().and_then(|holder| common::holder_from(holder).ok()).map(Box::new)
}

/// Returns why a hold has ended, and the current holder. `None` if the error means something else.
pub(crate) fn not_held(error: &v1::Error) -> Option<(Option<EndReason>, Option<Box<HolderView>>)> {
    let has_ended = matches!(
        ErrorName::parse(&error.name)?,
        ErrorName::NotHeld
            | ErrorName::AlreadyEnded
            | ErrorName::RequestTooOld
            | ErrorName::Overdue
            | ErrorName::LockBroken
            | ErrorName::Cancelled
            | ErrorName::SessionExpired
            | ErrorName::SessionEnded
            | ErrorName::SessionClosed
    );
    has_ended.then(|| (common::ended_from(error.ended), holder(error)))
}

/// Returns the tasks of a deadlock, without those that have invalid names.
fn deadlock(error: &v1::Error) -> Vec<DeadlockStep> {
    let step = |step: &v1::DeadlockStep| {
        Some(DeadlockStep {
            task: TaskName::new(&step.task).ok()?,
            client: ClientName::new(&step.client).ok()?,
            lock: LockName::new(&step.lock).ok()?,
        })
    };
    error.deadlock.iter().filter_map(step).collect()
}

pub(crate) fn acquire_error(lock: RequestedLocks, error: v1::Error) -> AcquireError {
    if let ErrorClass::SessionEnded(reason) = classify(&error) {
        return AcquireError::SessionLost(reason);
    }
    match ErrorName::parse(&error.name) {
        Some(ErrorName::LockHeld) => {
            AcquireError::Held { lock, holder: holder(&error), waiting: error.waiting }
        }
        Some(ErrorName::LockHasWaiters) => AcquireError::HasWaiters { lock, waiting: error.waiting },
        Some(ErrorName::InLockDelay) => AcquireError::InLockDelay {
            lock,
            lock_delay: Duration::from_millis(error.lock_delay_ms),
            retry_after: retry_after(&error),
        },
        Some(ErrorName::WaitTimedOut) => AcquireError::TimedOut { lock },
        Some(ErrorName::WouldDeadlock) => {
            AcquireError::WouldDeadlock { lock, deadlock: deadlock(&error), message: error.message }
        }
        Some(ErrorName::CapacityMismatch) => {
            AcquireError::CapacityMismatch { lock, capacity: error.limit, message: error.message }
        }
        Some(ErrorName::LockDelayOutOfRange) => {
            AcquireError::LockDelayOutOfRange { lock, message: error.message }
        }
        Some(
            ErrorName::AlreadyEnded
            | ErrorName::RequestTooOld
            | ErrorName::Overdue
            | ErrorName::LockBroken
            | ErrorName::Cancelled,
        ) => match common::ended_from(error.ended).unwrap_or(EndReason::Forgotten) {
            EndReason::TimedOut => AcquireError::TimedOut { lock },
            ended => AcquireError::Ended { lock, ended },
        },
        Some(ErrorName::LimitReached) => AcquireError::Limit { limit: error.limit, message: error.message },
        Some(ErrorName::PermissionDenied) => AcquireError::PermissionDenied { message: error.message },
        Some(ErrorName::BadArgument) => AcquireError::BadArgument { message: error.message },
        _ => AcquireError::Refused { name: error.name, message: error.message },
    }
}

pub(crate) fn release_error(error: v1::Error) -> ReleaseError {
    match not_held(&error) {
        Some((ended, superseded_by)) => ReleaseError::NotHeld { ended, superseded_by },
        None => ReleaseError::Refused { name: error.name, message: error.message },
    }
}

pub(crate) fn call_error(error: v1::Error) -> CallError {
    CallError::Refused { name: error.name, message: error.message }
}

/// Returns the error for a response whose type doesn't match its request.
pub(crate) fn unexpected() -> CallError {
    CallError::Refused {
        name: "UNEXPECTED".to_owned(),
        message: "the response of the node does not fit the request; check that client and node have the same version"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> v1::Error {
        v1::Error { name: name.to_owned(), ..v1::Error::default() }
    }

    fn orders() -> RequestedLocks {
        RequestedLocks(vec![LockName::new("orders").expect("a name")])
    }

    #[test]
    fn a_deadlock_error_names_the_tasks_and_locks() {
        let step = |task: &str, lock: &str| v1::DeadlockStep {
            task: task.to_owned(),
            lock: lock.to_owned(),
            ..v1::DeadlockStep::default()
        };
        let error = v1::Error { deadlock: vec![step("a", "x"), step("b", "y")], ..named("WOULD_DEADLOCK") };
        let AcquireError::WouldDeadlock { deadlock, .. } = acquire_error(orders(), error) else {
            panic!("not a deadlock")
        };
        let steps: Vec<_> = deadlock.iter().map(|step| (step.task.as_str(), step.lock.as_str())).collect();
        assert_eq!(steps, [("a", "x"), ("b", "y")]);
    }

    #[test]
    fn an_overdue_hold_is_an_ended_acquisition() {
        let error = v1::Error { ended: v1::EndReason::Overdue.into(), ..named("OVERDUE") };
        let overdue = AcquireError::Ended { lock: orders(), ended: EndReason::Overdue };
        assert_eq!(acquire_error(orders(), error), overdue);
    }

    #[test]
    fn only_requests_without_a_final_result_are_repeated() {
        for name in
            ["NOT_LEADER", "NO_QUORUM", "OUTCOME_UNKNOWN", "OVERLOADED", "RATE_LIMITED", "NOT_BOOTSTRAPPED"]
        {
            assert_eq!(classify(&named(name)), ErrorClass::Repeat { after: None }, "{name}");
        }
        for name in ["LOCK_HELD", "NOT_HELD", "REQUEST_TOO_OLD", "ALREADY_ENDED", "LIMIT_REACHED"] {
            assert_eq!(classify(&named(name)), ErrorClass::Final, "{name}");
        }
    }

    /// A stream has no pages of proxies, and status 401 ends the whole stream. So this skips those cases.
    #[test]
    fn errors_are_classified_as_in_the_other_clients() {
        let vectors: serde_json::Value =
            serde_json::from_str(include_str!("../../../../clients/vectors.json")).expect("JSON");
        let cases = vectors["answers"]["cases"].as_array().expect("a list");
        for case in cases.iter().filter(|case| case["page"].is_null() && case["status"] != 401) {
            let name = case["title"].as_str().expect("a title");
            assert_eq!(case["status"], palisade_proto::convert::error_code(name).1, "{name}");
            let action = match (classify(&named(name)), acquire_error(orders(), named(name))) {
                (ErrorClass::Repeat { .. }, _) => "another node",
                (ErrorClass::SessionEnded(_), _) | (_, AcquireError::Ended { .. }) => "lost",
                (_, error) if error.is_timeout() => "timeout",
                _ if matches!(release_error(named(name)), ReleaseError::NotHeld { .. }) => "lost",
                _ => "error",
            };
            assert_eq!(action, case["do"], "{name}");
        }
    }

    #[test]
    fn an_ended_session_has_an_end_reason() {
        let error = v1::Error { ended: v1::EndReason::Admin.into(), ..named("SESSION_ENDED") };
        assert_eq!(classify(&error), ErrorClass::SessionEnded(LostReason::Ended(EndReason::ByAdmin)));
        assert_eq!(classify(&named("SESSION_UNKNOWN")), ErrorClass::SessionEnded(LostReason::Unknown));
    }

    #[test]
    fn a_holder_without_a_token_is_ignored() {
        let without_token = v1::Holder { session: 3, number: 1, ..v1::Holder::default() };
        let holder_of = |holder| match acquire_error(orders(), v1::Error { holder, ..named("LOCK_HELD") }) {
            AcquireError::Held { holder, .. } => holder.map(|holder| holder.token.get()),
            other => panic!("{other:?}"),
        };
        assert_eq!(holder_of(Some(without_token.clone())), None);
        assert_eq!(holder_of(Some(v1::Holder { token: 7, ..without_token })), Some(7));
    }

    #[test]
    fn a_wait_in_an_expired_session_fails_as_session_lost() {
        let lost = AcquireError::SessionLost(LostReason::Ended(EndReason::Expired));
        assert_eq!(acquire_error(orders(), named("SESSION_EXPIRED")), lost);
    }
}
