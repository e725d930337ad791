//! The errors of a holder's requests about its own lock: releases, metadata, checkpoints and progress reports.

use palisade_core::reply::{EndReason, HolderView};

use super::{CallError, Effect, LostReason, by, in_parentheses};

/// The reason why a release failed.
///
/// "No effect" means that this request certainly changed nothing on the cluster. `effect()` returns the same information.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// No effect: the hold had already ended.
    #[error("the lock was already lost{}{}", in_parentheses(*.ended), now_held_by(.superseded_by.as_deref()))]
    NotHeld {
        /// The reason why the hold ended. `None` if the cluster doesn't remember it.
        ended: Option<EndReason>,
        /// The current holder. `None` if the lock is free, or if the cluster named nobody.
        superseded_by: Option<Box<HolderView>>,
    },
    /// No effect: the session had ended, and the hold with it.
    #[error("the lock was already lost with its session ({0})")]
    SessionLost(LostReason),
    /// The effect is unknown, because the cluster didn't respond in time, or before the client was closed. The client
    /// repeats the release until it gets a response, or the session or the client ends.
    #[error(
        "the cluster did not respond to the release in time, so its outcome is unknown; the client retries it unless it is closed"
    )]
    Unavailable,
    /// No effect: the cluster refused the request for another reason.
    #[error("the cluster refused the request ({name}): {message}")]
    Refused {
        /// The stable name of the error. `docs/reference/errors.md` lists them.
        name: String,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the client was closed. Its sessions and locks end as well.
    #[error("the client is closed")]
    ClientClosed,
}

impl From<CallError> for ReleaseError {
    /// Converts an error that the client itself reports. `wire::release_error` converts the responses of the cluster.
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unavailable { .. } => Self::Unavailable,
            CallError::SessionLost(LostReason::Ended(ended @ EndReason::Overdue)) => {
                Self::NotHeld { ended: Some(ended), superseded_by: None }
            }
            CallError::SessionLost(reason) => Self::SessionLost(reason),
            CallError::Refused { name, message } => Self::Refused { name, message },
            CallError::ClientClosed => Self::ClientClosed,
        }
    }
}

impl ReleaseError {
    /// Adds the reason why the hold ended, if the lock guard knows it and the cluster named none.
    pub(crate) fn with_reason(self, known: Option<LostReason>) -> Self {
        match (self, known) {
            (Self::NotHeld { ended: None, superseded_by }, Some(LostReason::Ended(ended))) => {
                Self::NotHeld { ended: Some(ended), superseded_by }
            }
            (error, _) => error,
        }
    }

    /// Returns whether this request released the lock.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Unavailable => Effect::Unknown,
            Self::NotHeld { .. } | Self::SessionLost(_) | Self::Refused { .. } | Self::ClientClosed => {
                Effect::No
            }
        }
    }
}

/// The reason why a request to store metadata, a checkpoint or a progress report failed.
///
/// "No effect" means that this request certainly changed nothing on the cluster. `effect()` returns the same information.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HoldError {
    /// No effect: the hold had already ended.
    #[error("the lock is lost{}{}; stop the work and acquire it again", in_parentheses(*.ended), now_held_by(.superseded_by.as_deref()))]
    NotHeld {
        /// The reason why the hold ended. `None` if the cluster doesn't remember it.
        ended: Option<EndReason>,
        /// The current holder. `None` if the lock is free, or if the cluster named nobody.
        superseded_by: Option<Box<HolderView>>,
    },
    /// No effect: the session had ended, and the hold with it.
    #[error("the session is lost ({0}); stop the work and open a new session")]
    SessionLost(LostReason),
    /// The effect is unknown, because the cluster didn't respond in time. You can safely send the request again.
    #[error("the cluster did not respond in time; try again (last error: {last})")]
    Unavailable {
        /// The last error of the connection or the cluster.
        last: String,
    },
    /// No effect: the cluster refused the request for another reason.
    #[error("the cluster refused the request ({name}): {message}")]
    Refused {
        /// The stable name of the error. `docs/reference/errors.md` lists them.
        name: String,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the client was closed.
    #[error("the client is closed")]
    ClientClosed,
}

impl From<CallError> for HoldError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unavailable { last } => Self::Unavailable { last },
            CallError::SessionLost(LostReason::Ended(ended @ EndReason::Overdue)) => {
                Self::NotHeld { ended: Some(ended), superseded_by: None }
            }
            CallError::SessionLost(reason) => Self::SessionLost(reason),
            CallError::Refused { name, message } => Self::Refused { name, message },
            CallError::ClientClosed => Self::ClientClosed,
        }
    }
}

impl HoldError {
    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Unavailable { .. } => Effect::Unknown,
            Self::NotHeld { .. } | Self::SessionLost(_) | Self::Refused { .. } | Self::ClientClosed => {
                Effect::No
            }
        }
    }
}

fn now_held_by(holder: Option<&HolderView>) -> String {
    holder.map_or_else(String::new, |holder| format!(", and is now held{}", by(Some(holder))))
}
