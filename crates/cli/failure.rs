//! The error of a command. The `From` implementations choose the exit code for each kind of error.

use std::fmt;

use palisade_client::error::TLS_FAILED;
use palisade_client::{AcquireError, CallError, ConfigError, ContextError, OpenError};
use palisade_proto::convert::ErrorName;
use palisade_server::{Failure as NodeFailure, KeyError, NodeError};

use crate::bucket::BucketError;
use crate::exit::Exit;
use crate::job::FenceError;
use crate::postgres::DatabaseError;

/// An error of a command, with the exit code that it leads to.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    error: anyhow::Error,
}

impl Failure {
    pub(crate) fn new(exit: Exit, error: impl Into<anyhow::Error>) -> Self {
        Self { exit, error: error.into() }
    }

    /// Widens the advice of a denied acquire request to all locks with this prefix. The cluster can only name the one lock that it
    /// has seen, so a command that uses several would be denied again.
    pub(crate) fn needing_locks_under(self, prefix: &str) -> Self {
        let text = self.to_string();
        match text.rfind(&format!("'acquire {prefix}")).filter(|_| text.contains("palisade access allow ")) {
            Some(at) => Self::new(self.exit, anyhow::anyhow!("{}'acquire {prefix}*'", &text[..at])),
            None if text.contains("may not acquire any lock") => Self::new(
                self.exit,
                anyhow::anyhow!("{text}\n  This command needs the permission: acquire {prefix}*"),
            ),
            None => self,
        }
    }

    /// Returns whether nobody reads the output any longer, for example because `head` has ended.
    pub(crate) fn is_closed_pipe(&self) -> bool {
        let error = self.error.downcast_ref::<std::io::Error>();
        error.is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Many errors already contain the text of their cause, which must not appear twice.
        let mut text = String::new();
        for cause in self.error.chain().map(ToString::to_string) {
            if !text.contains(&cause) {
                text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
            }
        }
        f.write_str(&text)
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::new(Exit::DEFECT, error)
    }
}

/// Errors of files, pipes and processes are often temporary, so the exit code says that another try may succeed.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Exit::UNAVAILABLE, error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::new(Exit::USAGE, error)
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::new(Exit::USAGE, error)
    }
}

impl From<ContextError> for Failure {
    fn from(error: ContextError) -> Self {
        Self::new(Exit::USAGE, error)
    }
}

impl From<DatabaseError> for Failure {
    fn from(error: DatabaseError) -> Self {
        Self::new(error.exit, error)
    }
}

impl From<BucketError> for Failure {
    fn from(error: BucketError) -> Self {
        Self::new(error.exit, error)
    }
}

impl From<FenceError> for Failure {
    fn from(error: FenceError) -> Self {
        match error {
            FenceError::Cluster(error) => error.into(),
            FenceError::Database(error) => error.into(),
            FenceError::Bucket(error) => error.into(),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let exit = match &error {
            CallError::Unavailable { .. } | CallError::SessionLost(_) => Exit::UNAVAILABLE,
            CallError::Refused { name, .. } => exit_of(name),
            _ => Exit::DEFECT,
        };
        Self::new(exit, error)
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        let exit = match &error {
            OpenError::Unavailable { .. } => Exit::UNAVAILABLE,
            OpenError::Refused { name, .. } => exit_of(name),
            OpenError::StateFile { .. } => Exit::FAILED,
            _ => Exit::DEFECT,
        };
        Self::new(exit, error)
    }
}

/// Returns the exit code for a failed acquire request of `bench`, `conform` or `drill`. `lock` and `elect` have their own codes.
pub(crate) fn exit_of_acquire(error: &AcquireError) -> Exit {
    match error {
        AcquireError::BadArgument { .. } => Exit::USAGE,
        AcquireError::PermissionDenied { .. } => exit_of(ErrorName::PermissionDenied.as_str()),
        AcquireError::Refused { name, .. } => exit_of(name),
        _ => Exit::UNAVAILABLE,
    }
}

/// The node could not start. `USAGE` tells a supervisor such as systemd that restarting is useless until an admin has acted.
impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        let exit = match &error {
            _ if error.is_too_old() => Exit::USAGE,
            NodeError::Config(_)
            | NodeError::Storage(palisade_server::OpenError::EarlierRelease { .. })
            | NodeError::Key(_)
            | NodeError::ForeignDirectory { .. }
            | NodeError::StateDiffered { .. }
            | NodeError::OtherNode { .. }
            | NodeError::OtherEngine { .. } => Exit::USAGE,
            NodeError::Listen { .. } => Exit::UNAVAILABLE,
            NodeError::Storage(_) | NodeError::Io { .. } | NodeError::Replica(_) => Exit::NO,
            NodeError::Descriptors(_) => Exit::DEFECT,
        };
        Self::new(exit, error)
    }
}

/// The node was running and stopped itself. `USAGE` again means that an admin must act before a restart can succeed.
impl From<NodeFailure> for Failure {
    fn from(failure: NodeFailure) -> Self {
        let needs_admin = matches!(
            failure,
            NodeFailure::Join(_) | NodeFailure::StateDiffers(_) | NodeFailure::NoCommonState(_)
        );
        let exit = if needs_admin || failure.is_too_old() { Exit::USAGE } else { Exit::NO };
        Self::new(exit, failure)
    }
}

/// Returns the exit code for the name of an API error, such as `LOCK_HELD`. A newer node can send a name that this program
/// doesn't know; the result is then `NO`.
pub(crate) fn exit_of(name: &str) -> Exit {
    if name == TLS_FAILED {
        return Exit::USAGE;
    }
    ErrorName::parse(name).map_or(Exit::NO, |known| Exit::from_code(known.row().exit))
}
