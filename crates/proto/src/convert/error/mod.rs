//! The errors that clients get (docs/internals/spec.md, section 12).
//!
//! [`ErrorName`] lists their names, `table.rs` has their codes and explanations, and `details.rs` converts
//! them to gRPC statuses.

use tonic::Code;

mod bad_argument;
mod details;
mod name;
mod table;

pub use self::bad_argument::BadArgument;
pub use self::details::{error_of, status_of};
pub use self::name::ErrorName;
pub use self::table::Row;

use crate::v1;

impl From<BadArgument> for v1::Error {
    fn from(bad: BadArgument) -> Self {
        Self { limit: bad.limit, ..ErrorName::BadArgument.error(bad.text) }
    }
}

impl ErrorName {
    /// Creates an error with this name and a message for people.
    pub fn error(self, message: impl Into<String>) -> v1::Error {
        v1::Error { name: self.as_str().to_owned(), message: message.into(), ..v1::Error::default() }
    }
}

/// Returns the gRPC code and the HTTP status of an error name. For unknown names of later versions these are
/// `Unknown` and 500.
pub fn error_code(name: &str) -> (Code, u16) {
    match ErrorName::parse(name) {
        Some(known) => (known.row().code, known.row().http),
        None => (Code::Unknown, 500),
    }
}

/// Returns the details of an error as pairs of a name and a text, for the metadata of `google.rpc.ErrorInfo`. Details
/// that are 0 or empty are left out.
pub fn facts(error: &v1::Error) -> Vec<(&'static str, String)> {
    let holder = error.holder.as_ref();
    let numbers = [
        ("holder_session", holder.map_or(0, |holder| holder.session)),
        ("holder_number", holder.map_or(0, |holder| holder.number)),
        ("holder_token", holder.map_or(0, |holder| holder.token)),
        ("superseded_by", error.superseded_by),
        ("waiting", error.waiting.into()),
        ("retry_after_ms", error.retry_after_ms),
        ("limit", error.limit),
        ("lock_delay_ms", error.lock_delay_ms),
    ];
    let texts = [
        ("holder_client", holder.map_or_else(String::new, |holder| holder.client.clone())),
        ("ended", super::common::ended_word(error.ended).unwrap_or_default().to_owned()),
        ("deadlock", deadlock(&error.deadlock)),
    ];
    let numbers = numbers.into_iter().filter(|(_, number)| *number > 0);
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    numbers.map(|(name, number)| (name, number.to_string())).chain(texts).collect()
}

/// Describes a deadlock: each task waits for the next one, and the last for the first.
fn deadlock(steps: &[v1::DeadlockStep]) -> String {
    let waits = steps.iter().map(|step| format!("{:?} waits for {:?}", step.task, step.lock));
    waits.collect::<Vec<_>>().join(", ")
}

/// Returns the error of a node that isn't the leader. `leader` is the leader's client address, if it is known.
pub fn not_leader(leader: Option<&str>) -> v1::Error {
    ErrorName::NotLeader.error(match leader {
        Some(address) => {
            format!("this node is not the leader; send the request to {address} (nothing has changed)")
        }
        None => "this node is not the leader and can't reach one; try again later (nothing has changed)"
            .to_owned(),
    })
}

/// Returns the error of a node that knows no leader with a majority.
pub fn no_quorum(retry_after_ms: u64) -> v1::Error {
    v1::Error {
        retry_after_ms,
        ..ErrorName::NoQuorum
            .error("the cluster has no leader with a majority; try again later (nothing has changed)")
    }
}

/// Returns the error for a request that may have been committed, or may be committed later (docs/internals/spec.md, section 6).
pub fn outcome_unknown() -> v1::Error {
    ErrorName::OutcomeUnknown.error(
        "it is unknown whether the request took effect; retry it with the same number to get its result",
    )
}

/// Returns the error of a node that has too much work to accept the request now.
pub fn overloaded(retry_after_ms: u64) -> v1::Error {
    v1::Error {
        retry_after_ms,
        ..ErrorName::Overloaded.error("the node is overloaded; try again later (nothing has changed)")
    }
}

/// Returns the error for a session key that is missing or wrong, or for a session of another principal.
pub fn unauthenticated(message: impl Into<String>) -> v1::Error {
    ErrorName::Unauthenticated.error(message)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn error_names_are_unique_and_can_be_parsed() {
        let names: BTreeSet<_> = ErrorName::ALL.iter().map(|name| name.as_str()).collect();
        assert_eq!(names.len(), ErrorName::ALL.len());
        for name in ErrorName::ALL {
            assert_eq!(ErrorName::parse(name.as_str()), Some(name));
            let (code, http) = error_code(name.as_str());
            assert_ne!(code, Code::Ok);
            assert!((400..600).contains(&http));
        }
        assert_eq!(error_code("OF_A_LATER_VERSION"), (Code::Unknown, 500));
    }
}
