//! The commands of `palisade`, one module each, and the code that they share.
//!
//! A command's `run` function returns an `Exit` code or a `Failure`. The `From` implementations in this file choose the exit code
//! for each kind of error. `client` creates a client from the global options.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod backup;
mod backup_file;
mod backup_parser;
mod backup_queries;
pub(crate) mod bench;
pub(crate) mod bucket;
pub(crate) mod check;
mod client_errors;
mod columns;
pub(crate) mod completions;
pub(crate) mod config;
mod confirm;
pub(crate) mod conform;
mod console;
pub(crate) mod context;
mod cut_links;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod drill;
pub(crate) mod elect;
mod endpoints;
pub(crate) mod explain;
pub(crate) mod fence;
mod group;
pub(crate) mod history;
pub(crate) mod incidents;
pub(crate) mod jobs;
pub(crate) mod key;
mod key_rotation;
pub(crate) mod lock;
pub(crate) mod locks;
pub(crate) mod man;
mod names;
pub(crate) mod repeat;
pub(crate) mod restore;
mod run_locked;
mod runs;
pub(crate) mod serve;
pub(crate) mod sessions;
pub(crate) mod shards;
pub(crate) mod status;
mod status_line;
mod terminal;
pub(crate) mod top;
mod view;
pub(crate) mod watch;
pub(crate) mod who;
pub(crate) mod why;

use std::fmt;

use anyhow::Context;
use palisade_client::error::TLS_FAILED;
use palisade_client::{
    AcquireError, CallError, Client, ClientConfig, ConfigError, ContextError, Discovery, OpenError,
};
use palisade_core::ids::ClientName;
use palisade_proto::convert::ErrorName;
use palisade_server::{Failure as NodeFailure, KeyError, NodeError};

use crate::args::Globals;
use crate::bucket::BucketError;
use crate::exit::Exit;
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

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let exit = match &error {
            CallError::Unavailable { .. } | CallError::SessionLost(_) => Exit::UNAVAILABLE,
            CallError::Refused { name, .. } => exit_of(name),
            CallError::ClientClosed => Exit::DEFECT,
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
            OpenError::ClientClosed => Exit::DEFECT,
        };
        Self::new(exit, error)
    }
}

/// Returns the exit code for a failed acquire request of `bench`, `conform` or `drill`. `lock` and `elect` have their own codes.
fn exit_of_acquire(error: &AcquireError) -> Exit {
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
fn exit_of(name: &str) -> Exit {
    if name == TLS_FAILED {
        return Exit::USAGE;
    }
    ErrorName::parse(name).map_or(Exit::NO, |known| Exit::from_code(known.row().exit))
}

/// Returns the settings of a client. Others see `name` as the holder of its locks. The default is the host name and process ID.
fn client_config(globals: &Globals, name: Option<&str>) -> Result<ClientConfig, Failure> {
    let name = name.map_or_else(palisade_host::process_name, str::to_owned);
    let name =
        ClientName::new(&name).context("client name").map_err(|error| Failure::new(Exit::USAGE, error))?;
    let mut config = ClientConfig::from(globals.context()?);
    config.name = name;
    // Without `--endpoints`, the client also uses the other members that it learns of, and saves them next to the context.
    config.discovery = match globals.endpoints.len() {
        0 => Discovery::Saved,
        // The user has named a single node, so don't fall back to other members.
        1 => Discovery::Off,
        _ => Discovery::InMemory,
    };
    config.request_timeout = globals.timeout;
    Ok(config)
}

fn client(globals: &Globals) -> Result<Client, Failure> {
    Ok(Client::new(client_config(globals, None)?)?)
}
