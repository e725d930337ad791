//! The errors that prevent a node from starting.

use std::io;
use std::path::PathBuf;

use palisade_raft::{EngineKind, OpenError};

use crate::config::ConfigError;
use crate::security::keys::KeyError;

/// The reason why a node didn't start.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Storage(#[from] OpenError),
    #[error("{path}: {source}{}", directory_advice(source), path = path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("could not listen on {address}: {source}{}", listen_advice(source))]
    Listen { address: String, source: io::Error },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Replica(#[from] palisade_raft::StartError),
    #[error(
        "{path} belongs to node {recorded} of cluster {cluster}; start the node with this name and cluster, or choose \
         another directory",
        path = path.display()
    )]
    OtherNode { path: PathBuf, recorded: String, cluster: String },
    #[error(
        "{path} contains {found:?}, which no node has created; choose an empty or new directory",
        path = path.display()
    )]
    ForeignDirectory { path: PathBuf, found: std::ffi::OsString },
    /// `--storage` names another engine than the one that wrote the log.
    #[error(
        "{path} was created with --storage {found}, and it can't be changed to {asked} later; remove the option",
        path = path.display()
    )]
    OtherEngine { path: PathBuf, found: EngineKind, asked: EngineKind },
    /// An earlier run stopped because its lock table differed from those of other nodes. `error` is the message that
    /// it saved in the data directory.
    #[error("{path} cannot be used after this error: {error}", path = path.display())]
    StateDiffered { path: PathBuf, error: String },
    /// A bug: gRPC reflection can't use the descriptors of the protocol.
    #[error("could not read the descriptors of the protocol: {0}")]
    Descriptors(String),
}

fn directory_advice(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            format!(
                "; this process runs as user {user}, so create the data directory and make that user its owner"
            )
        }
        io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => {
            "; --data-dir must name a directory, not a file".to_owned()
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "; choose a writable --data-dir (the systemd unit allows only /var/lib/palisade)".to_owned()
        }
        _ => String::new(),
    }
}

fn listen_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; stop the process that uses it, or give each node and each kind of port its own address"
        }
        io::ErrorKind::AddrNotAvailable => {
            "; this machine doesn't have that IP address, so listen on one that it has. Behind NAT, put the outer address in \
             --advertise or --peer-advertise"
        }
        io::ErrorKind::PermissionDenied => "; ports below 1024 need privileges, so choose a higher one",
        _ => "",
    }
}

impl NodeError {
    /// Returns whether the data directory needs a newer program.
    pub fn is_too_old(&self) -> bool {
        let (Self::Storage(error) | Self::Replica(palisade_raft::StartError::Open(error))) = self else {
            return false;
        };
        matches!(error, OpenError::TooOld(_) | OpenError::Newer { .. })
    }

    /// Returns whether the data directory or an address is still in use. A later attempt can succeed with the same
    /// configuration.
    pub(crate) fn is_in_use(&self) -> bool {
        match self {
            Self::Storage(error) => matches!(error, OpenError::InUse { .. }),
            Self::Listen { source, .. } => source.kind() == io::ErrorKind::AddrInUse,
            _ => false,
        }
    }
}
