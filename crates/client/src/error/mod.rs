//! The errors of this client. Each kind of operation has its own type, and each variant says whether the operation took effect.
//!
//! Every operation returns `Refused` if no node accepts the client's context (its endpoints, certificate authority and access
//! token). The field `name` is then `UNAUTHENTICATED`, `PERMISSION_DENIED` or [`TLS_FAILED`]. In this case the operation may
//! still have taken effect, if the client had already sent it on an earlier connection.

mod acquire;
mod holding;

use palisade_core::reply::{EndReason, HolderView};
use palisade_core::token::Token;

pub use self::acquire::{AcquireError, DeadlockStep, RequestedLocks};
pub use self::holding::{HoldError, ReleaseError};

/// The name in a `Refused` error if a certificate is wrong, or if only one side uses TLS. Unlike most error names, it comes
/// from the client and not from the cluster.
pub const TLS_FAILED: &str = "TLS_FAILED";
/// The result of [`AcquireError::name`] if the cluster didn't respond in time.
pub const UNAVAILABLE: &str = "UNAVAILABLE";

/// Whether an operation that failed took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect {
    /// The operation changed nothing, or its changes are undone.
    No,
    /// The client doesn't know, because the cluster didn't respond in time. Some operations continue in the background, for
    /// example releases. Their errors say so.
    Unknown,
}

/// The reason why a session or a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LostReason {
    /// The cluster ended the session or the hold for this reason.
    Ended(EndReason),
    /// The local lease of a lock from [`Client::lock`](crate::Client::lock) has ended, because no keepalive succeeded in time.
    /// A session from `Client::open_session` is only suspended in this situation.
    LeaseEnded,
    /// The cluster doesn't know the session.
    Unknown,
    /// The cluster rejected the session key, the secret with which this client proves that it owns the session.
    KeyRefused,
    /// A resource rejected the token, because it has accepted a newer one or knows a higher token floor.
    Rejected {
        /// The lowest token that the resource still accepts.
        lowest_accepted: Token,
    },
    /// The client was closed, so it no longer keeps the session alive.
    ClientClosed,
}

impl LostReason {
    /// Returns whether a session was lost because the lease or the maximum hold time of its only lock has ended.
    pub(crate) fn is_local_deadline(self) -> bool {
        matches!(self, Self::LeaseEnded | Self::Ended(EndReason::Overdue))
    }
}

impl std::fmt::Display for LostReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ended(ended) => f.write_str(ended.words()),
            Self::LeaseEnded => f.write_str("not renewed in time"),
            Self::Unknown => f.write_str("unknown to the cluster"),
            Self::KeyRefused => f.write_str("refused by the cluster, because the key does not match"),
            Self::Rejected { lowest_accepted } => {
                write!(f, "rejected by a resource, which only accepts token {lowest_accepted} or higher")
            }
            Self::ClientClosed => f.write_str("no longer kept alive, because the client was closed"),
        }
    }
}

/// The reason why no session was opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The effect is unknown, because the cluster didn't respond in time. If it opens the session later, that session expires
    /// within a minute.
    #[error(
        "could not open a session in time; check the endpoints, and whether most nodes are running (last error: {last})"
    )]
    Unavailable {
        /// The last error of the connection or the cluster.
        last: String,
    },
    /// No effect: the cluster refused the request.
    #[error("could not open a session ({name}): {message}")]
    Refused {
        /// The stable name of the error. `docs/reference/errors.md` lists them.
        name: String,
        /// An explanation for people.
        message: String,
    },
    /// No effect: `Client::replace_session` could not use the state file. None is configured, an open session of this process
    /// already uses it, or it can't be read or written.
    #[error("could not use the state file{}: {message}", path_with_space(path.as_deref()))]
    StateFile {
        /// The path of the file, if reading or writing failed.
        path: Option<std::path::PathBuf>,
        /// An explanation for people.
        message: String,
    },
    /// No effect: the client was closed.
    #[error("the client is closed")]
    ClientClosed,
}

impl OpenError {
    /// Returns whether the session was opened.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Unavailable { .. } => Effect::Unknown,
            Self::Refused { .. } | Self::StateFile { .. } | Self::ClientClosed => Effect::No,
        }
    }
}

/// The error of all requests that have no error type of their own, for example a read, a keepalive, the close of a session, or
/// an admin's request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The effect is unknown, because the cluster didn't respond in time.
    #[error(
        "the cluster did not respond in time; check the endpoints, and whether most nodes are running (last error: {last})"
    )]
    Unavailable {
        /// The last error of the connection or the cluster.
        last: String,
    },
    /// No effect: the session was lost.
    #[error("the session is lost ({0}); open a new one")]
    SessionLost(LostReason),
    /// No effect: the cluster refused the request.
    ///
    /// There is one exception. The client repeats a request if its connection breaks before the response. The first attempt may
    /// then have taken effect, although the cluster refuses the second.
    #[error("the request failed ({name}): {message}")]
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

impl CallError {
    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            Self::Unavailable { .. } => Effect::Unknown,
            Self::SessionLost(_) | Self::Refused { .. } | Self::ClientClosed => Effect::No,
        }
    }
}

/// Returns the holder for an error message, for example ` by "worker-a" (session 7, token 40)`.
pub(crate) fn by(holder: Option<&HolderView>) -> String {
    match holder {
        Some(view) => {
            format!(" by {:?} (session {}, token {})", view.client, view.acquisition.session, view.token)
        }
        None => String::new(),
    }
}

/// Returns a space and the path for an error message, or an empty text without a path.
fn path_with_space(path: Option<&std::path::Path>) -> String {
    path.map_or_else(String::new, |path| format!(" {}", path.display()))
}

/// Returns the end reason for an error message, for example ` (expired)`.
pub(crate) fn in_parentheses(ended: Option<EndReason>) -> String {
    ended.map(|ended| format!(" ({})", ended.words())).unwrap_or_default()
}
