//! Converts refusals to the errors that clients get. A `Refusal` is the reason why the lock table, the replicated state
//! machine, didn't carry out a command. Each error text says what happened and what to do.

use std::fmt::Write;

use palisade_core::reply::{Deadlock, DeadlockStep, EndReason, HolderView, Refusal};

use super::bad_argument::{advice, bad_argument, name_of};
use super::error::ErrorName;
use super::{access, common};
use crate::v1;

/// Converts a refusal to an error with a stable name, a message for people, and the details as fields.
pub fn refusal(refusal: &Refusal) -> v1::Error {
    match refusal {
        Refusal::SessionUnknown => session_unknown(),
        Refusal::SessionEnded { ended, superseded } => {
            with_successor(session_ended(*ended), superseded.as_deref())
        }
        Refusal::KeyInUse => ErrorName::KeyInUse
            .error("another principal has opened a session with this key; choose a new random key"),
        Refusal::RequestTooOld { first_incomplete } => ErrorName::RequestTooOld.error(format!(
            "the request number is below {first_incomplete}, so its result is no longer remembered; \
             use a new number"
        )),
        Refusal::AlreadyEnded { ended, superseded } => {
            with_successor(already_ended(*ended), superseded.as_deref())
        }
        Refusal::BadArgument(what) => bad_argument(*what),
        Refusal::Held { holder, waiting } => v1::Error {
            holder: Some(common::holder(holder)),
            waiting: *waiting,
            ..ErrorName::LockHeld.error(format!(
                "the lock is held by {} (waiting: {waiting})",
                describe_holder(holder)
            ))
        },
        Refusal::Queue { waiting } => v1::Error {
            waiting: *waiting,
            ..ErrorName::LockHasWaiters.error(format!(
                "others are already waiting for the lock ({waiting})"
            ))
        },
        Refusal::InLockDelay { began, delay, ended } => v1::Error {
            lock_delay_ms: delay.0,
            ..ErrorName::InLockDelay.error(format!(
                "the holder with token {ended} lost the lock without releasing it, so nobody can acquire it \
                 for {} (since log index {began})",
                common::duration(*delay)
            ))
        },
        Refusal::CapacityMismatch { current, requested } => v1::Error {
            limit: u64::from(*current),
            ..ErrorName::CapacityMismatch.error(format!(
                "the lock is in use with capacity {current}, but the request has capacity {requested}; \
                 use the same capacity"
            ))
        },
        Refusal::NotHeld { superseded } => {
            let error = ErrorName::NotHeld.error(
                "this acquisition does not hold the lock under this token; stop the work that needs the lock",
            );
            with_successor(error, superseded.as_deref())
        }
        Refusal::LimitReached { limit, max } => v1::Error {
            limit: *max,
            ..ErrorName::LimitReached.error(format!(
                "the limit of {max} {} has been reached; {}",
                name_of(*limit),
                advice(*limit)
            ))
        },
        Refusal::WouldDeadlock(cycle) => deadlock(cycle),
        Refusal::LockDelayOutOfRange { prefix, least, most } => v1::Error {
            limit: most.0,
            ..ErrorName::LockDelayOutOfRange.error(format!(
                "the lock-delay must be between {} and {} for locks with the prefix {:?}",
                common::duration(*least),
                common::duration(*most),
                prefix.as_str()
            ))
        },
        Refusal::TooManySlots { capacity, slots } => v1::Error {
            limit: u64::from(*capacity),
            ..ErrorName::CapacityMismatch.error(format!(
                "an admin has set the capacity to {capacity}, but the request needs {slots} slots; \
                 request fewer slots"
            ))
        },
        Refusal::NotInUse => ErrorName::NotInUse.error(
            "the lock is not in use, so it has no capacity to change; set the capacity in the next acquire request",
        ),
        Refusal::Version { present, newest } => v1::Error {
            limit: newest.0.into(),
            ..ErrorName::InvalidClusterVersion.error(format!(
                "the cluster version must be between {} and {}, because it can't be lowered and this node \
                 must support it; there is no version 2",
                present.0, newest.0
            ))
        },
        Refusal::Unauthenticated => access::unauthenticated(),
        Refusal::Denied(denial) => access::denied(denial),
        Refusal::PrincipalUnknown(name) => ErrorName::PrincipalUnknown
            .error(format!("there is no principal {name}; `palisade access` lists all of them")),
        Refusal::PrincipalExists(name) => ErrorName::PrincipalExists
            .error(format!("{name} exists already; `palisade access renew {name}` issues a new access token")),
        Refusal::NotBootstrapped => not_bootstrapped(),
    }
}

pub fn not_bootstrapped() -> v1::Error {
    ErrorName::NotBootstrapped
        .error("the cluster serves nobody until an admin's `palisade init` has finished")
}

pub fn session_unknown() -> v1::Error {
    ErrorName::SessionUnknown
        .error("the cluster has no such session; open a new one and acquire the lock again")
}

/// Returns the error for a session that has ended.
pub fn session_ended(ended: EndReason) -> v1::Error {
    let (name, message) = match ended {
        EndReason::Expired => (
            ErrorName::SessionExpired,
            "the session expired, because no keepalive arrived for its whole TTL; stop the work, open a new \
             session and acquire the lock again"
                .to_owned(),
        ),
        EndReason::Closed => (
            ErrorName::SessionClosed,
            "the session was closed; open a new one and acquire the lock again".to_owned(),
        ),
        EndReason::Released
        | EndReason::Cancelled
        | EndReason::ByAdmin
        | EndReason::Broken
        | EndReason::Overdue
        | EndReason::TimedOut
        | EndReason::Refused
        | EndReason::Forgotten
        | EndReason::Deadlocked => (
            ErrorName::SessionEnded,
            format!(
                "the session has ended ({}); stop the work, open a new session and acquire the lock again",
                ended.words()
            ),
        ),
    };
    v1::Error { ended: common::ended(ended).into(), ..name.error(message) }
}

/// Describes a deadlock with the names of its tasks, clients and locks.
fn deadlock(cycle: &Deadlock) -> v1::Error {
    let mut message = String::from("the request would cause a deadlock: ");
    for (at, step) in cycle.steps.iter().enumerate() {
        let next = &cycle.steps[(at + 1) % cycle.steps.len()];
        let comma = if at == 0 { "" } else { ", " };
        // Writing to a string can't fail.
        let _ = write!(
            message,
            "{comma}{} waits for {}, which is held or requested earlier by {}",
            describe_task(step),
            step.lock,
            describe_task(next)
        );
    }
    message.push_str(
        "; release your locks, then acquire all of them in one request or always in the same order",
    );
    let steps = cycle.steps.iter().map(|step| v1::DeadlockStep {
        task: step.task.as_str().to_owned(),
        client: step.client.as_str().to_owned(),
        session: step.acquisition.session.0,
        number: step.acquisition.number.0,
        lock: step.lock.as_str().to_owned(),
    });
    v1::Error { deadlock: steps.collect(), ..ErrorName::WouldDeadlock.error(message) }
}

fn describe_task(step: &DeadlockStep) -> String {
    match step.client.as_str() {
        "" => format!("{:?}", step.task.as_str()),
        client => format!("{:?} of {client:?}", step.task.as_str()),
    }
}

/// Returns the error for a wait that ended without a grant. `cycle` is the deadlock, if the wait ended
/// because of one.
pub fn wait_ended(ended: EndReason, cycle: Option<&Deadlock>) -> v1::Error {
    match ended {
        EndReason::Deadlocked => {
            let error = cycle.map_or_else(|| already_ended(ended), deadlock);
            v1::Error { ended: common::ended(ended).into(), ..error }
        }
        EndReason::TimedOut => v1::Error {
            ended: common::ended(ended).into(),
            ..ErrorName::WaitTimedOut
                .error("the lock was not granted within the requested time; try again, or wait longer")
        },
        EndReason::Expired | EndReason::Closed | EndReason::ByAdmin => session_ended(ended),
        EndReason::Released
        | EndReason::Cancelled
        | EndReason::Broken
        | EndReason::Overdue
        | EndReason::Refused
        | EndReason::Forgotten => already_ended(ended),
    }
}

/// Returns the error for a request about an acquisition that has ended, for example a repeated acquire request.
fn already_ended(ended: EndReason) -> v1::Error {
    let name = match ended {
        EndReason::TimedOut => return wait_ended(ended, None),
        EndReason::Overdue => ErrorName::Overdue,
        EndReason::Broken => ErrorName::LockBroken,
        EndReason::Cancelled => ErrorName::Cancelled,
        EndReason::Deadlocked => ErrorName::WouldDeadlock,
        EndReason::Released
        | EndReason::Closed
        | EndReason::Expired
        | EndReason::ByAdmin
        | EndReason::Refused
        | EndReason::Forgotten => ErrorName::AlreadyEnded,
    };
    // After a break, the advice is to ask the admin first.
    let remedy =
        if ended == EndReason::Broken { "" } else { "; acquire the lock again with a new request number" };
    v1::Error {
        ended: common::ended(ended).into(),
        ..name.error(format!("this acquisition has ended ({}){remedy}", ended.words()))
    }
}

/// Adds to an error the newer holder that has the caller's lock now, if there is one.
fn with_successor(error: v1::Error, successor: Option<&HolderView>) -> v1::Error {
    let Some(holder) = successor else { return error };
    v1::Error {
        message: format!("{}; the lock is now held by {}", error.message, describe_holder(holder)),
        superseded_by: holder.token.get(),
        holder: Some(common::holder(holder)),
        ..error
    }
}

fn describe_holder(holder: &HolderView) -> String {
    let client = match holder.client.as_str() {
        "" => "an unnamed client".to_owned(),
        name => format!("{name:?}"),
    };
    let since = common::wall_time(holder.granted_at);
    format!("{client} (session {}) with token {} since {since}", holder.acquisition.session, holder.token)
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{AcquisitionId, ClientName, Millis, RequestNumber, SessionId, WallTime};
    use palisade_core::mode::Mode;
    use palisade_core::reply::{BadArgument, LimitName};
    use palisade_core::token::Token;

    use super::*;

    fn successor() -> Box<HolderView> {
        Box::new(HolderView {
            acquisition: AcquisitionId { session: SessionId(40), number: RequestNumber(1) },
            client: ClientName::new("billing-3").expect("a valid name"),
            mode: Mode::Exclusive,
            token: Token::new(52).expect("a valid token"),
            grant_index: 52,
            granted_at: WallTime(1_709_251_199_000_000),
        })
    }

    #[test]
    fn error_of_a_late_release_names_the_holder() {
        let error = refusal(&Refusal::NotHeld { superseded: Some(successor()) });
        assert_eq!(error.name, "NOT_HELD");
        assert_eq!(error.superseded_by, 52);
        assert_eq!(error.holder.map(|holder| holder.client), Some("billing-3".to_owned()));
        assert!(error.message.contains("token 52 since 2024-02-29T23:59:59Z"), "{}", error.message);
    }

    #[test]
    fn lock_held_error_names_holder_and_waiters() {
        let error = refusal(&Refusal::Held { holder: successor(), waiting: 3 });
        assert_eq!((error.name.as_str(), error.waiting, error.superseded_by), ("LOCK_HELD", 3, 0));
        assert!(error.holder.is_some());
    }

    #[test]
    fn error_in_lock_delay_names_delay_and_token() {
        let ended = Token::new(34).expect("a valid token");
        let error = refusal(&Refusal::InLockDelay { began: 40, delay: Millis(15_000), ended });
        assert_eq!((error.name.as_str(), error.lock_delay_ms), ("IN_LOCK_DELAY", 15_000));
        assert!(error.message.contains("token 34"), "{}", error.message);
    }

    #[test]
    fn session_errors_depend_on_the_end_reason() {
        for (ended, name) in [
            (EndReason::Expired, "SESSION_EXPIRED"),
            (EndReason::Closed, "SESSION_CLOSED"),
            (EndReason::ByAdmin, "SESSION_ENDED"),
        ] {
            let error = refusal(&Refusal::SessionEnded { ended, superseded: None });
            assert_eq!(error.name, name);
            assert_eq!(common::ended_from(error.ended), Some(ended));
        }
        let late =
            refusal(&Refusal::SessionEnded { ended: EndReason::Expired, superseded: Some(successor()) });
        assert_eq!(late.superseded_by, 52);
    }

    #[test]
    fn wait_errors_depend_on_the_end_reason() {
        assert_eq!(wait_ended(EndReason::TimedOut, None).name, "WAIT_TIMED_OUT");
        assert_eq!(wait_ended(EndReason::Cancelled, None).name, "CANCELLED");
        assert_eq!(wait_ended(EndReason::Expired, None).name, "SESSION_EXPIRED");
        let repeat = refusal(&Refusal::AlreadyEnded { ended: EndReason::TimedOut, superseded: None });
        assert_eq!(repeat.name, "WAIT_TIMED_OUT");
    }

    #[test]
    fn limit_errors_have_the_value_of_the_limit() {
        let error = refusal(&Refusal::LimitReached { limit: LimitName::WaitersPerLock, max: 10_000 });
        assert_eq!((error.name.as_str(), error.limit), ("LIMIT_REACHED", 10_000));
        let error = refusal(&Refusal::BadArgument(BadArgument::LockDelay));
        assert_eq!((error.name.as_str(), error.limit), ("BAD_ARGUMENT", 60_000));
    }
}
