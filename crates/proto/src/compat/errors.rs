//! Errors, with the names and HTTP statuses that they had.

use serde_json::{Value, json};

use super::{acquisition, each, ended, some, wide};
use crate::convert::{ErrorName, error_code};
use crate::v1;

/// The name of the error for a call that today's nodes can't carry out.
pub const REMOVED: &str = "REMOVED";

/// Today's name, the earlier name and the earlier status of each error that has changed.
const CHANGED: [(&str, &str, u16); 18] = [
    ("SESSION_UNKNOWN", "SESSION_UNKNOWN", 404),
    ("KEY_IN_USE", "SECRET_TAKEN", 403),
    ("REQUEST_TOO_OLD", "BELOW_MARK", 409),
    ("LOCK_HAS_WAITERS", "QUEUED_AHEAD", 409),
    ("IN_LOCK_DELAY", "LOCK_CLOSED", 409),
    ("CAPACITY_MISMATCH", "CAPACITY_DIFFERS", 409),
    ("LIMIT_REACHED", "LIMIT_REACHED", 429),
    ("NOT_BOOTSTRAPPED", "NOT_FOUNDED", 503),
    ("WAIT_TIMED_OUT", "WAIT_TIMED_OUT", 408),
    ("NOT_LEADER", "NOT_LEADER", 421),
    ("INVALID_SIGNATURE", "FORGED", 401),
    ("LOCK_DELAY_OUT_OF_RANGE", "DELAY_OUT_OF_BOUNDS", 400),
    ("INVALID_CLUSTER_VERSION", "VERSION_DIFFERS", 409),
    ("LOCK_BROKEN", "BROKEN", 410),
    ("UNKNOWN_CALL", "NO_SUCH_CALL", 404),
    ("INTERNAL", "DEFECT", 500),
    ("NO_CLUSTER_KEY", "NO_CLUSTER_KEY", 501),
    (REMOVED, REMOVED, 501),
];

/// Returns the earlier name and HTTP status of an error.
pub fn error_name(current: &str) -> (&str, u16) {
    let changed = CHANGED.iter().find(|(name, ..)| *name == current);
    changed.map_or((current, error_code(current).1), |(_, name, status)| (name, *status))
}

pub fn current_error_name(earlier: &str) -> Option<&'static str> {
    CHANGED.iter().find(|(_, name, _)| name.eq_ignore_ascii_case(earlier)).map(|(name, ..)| *name)
}

/// Returns a problem document (RFC 9457).
pub fn problem(error: &v1::Error) -> Value {
    let (name, status) = error_name(&error.name);
    let is_unknown =
        matches!(ErrorName::parse(&error.name), Some(ErrorName::OutcomeUnknown | ErrorName::Internal));
    let cycle = each(&error.deadlock, |step| {
        json!({
            "owner": step.task,
            "client": step.client,
            "acquisition": acquisition(step.session, step.number),
            "lock": step.lock,
        })
    });
    json!({
        "type": format!("urn:palisade:error:{name}"),
        "title": name,
        "status": status,
        "detail": error.message,
        "advice": crate::json::advice(error),
        "took_effect": if is_unknown { "unknown" } else { "no" },
        "holder": error.holder.as_ref().map(|holder| json!({
            "session": wide(holder.session),
            "number": wide(holder.number),
            "client": holder.client,
            "token": some(holder.token),
        })),
        "superseded_by": some(error.superseded_by),
        "ended": ended(error.ended),
        "waiting": (error.waiting > 0).then_some(error.waiting),
        "retry_after_ms": some(error.retry_after_ms),
        "limit": some(error.limit),
        "lock_delay_ms": some(error.lock_delay_ms),
        "cycle": (!error.deadlock.is_empty()).then_some(cycle),
    })
}
