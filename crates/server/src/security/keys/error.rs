//! The errors of key files and certificates.

use std::io;
use std::path::PathBuf;

use palisade_core::ids::ClusterId;
use palisade_host::tls::TlsError;

/// The reason why a key or a certificate can't be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("could not read {path}: {source}{}", read_advice(source))]
    Read { path: PathBuf, source: io::Error },
    #[error("could not write {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{0} exists already; to replace the key of a cluster, run: palisade key rotate {0}")]
    Exists(PathBuf),
    #[error(
        "every user of this machine can access {path}, because its mode is {mode:04o}; run: chmod 0600 {path}"
    )]
    Exposed { path: PathBuf, mode: u32 },
    #[error("{path} is not a valid cluster key, because {why}; copy the file again from another node")]
    Malformed { path: PathBuf, why: &'static str },
    #[error(
        "the key belongs to the cluster with the ID {key}, but this node to {node}; use the key of this cluster. If the \
         cluster never had one, run: palisade key new --cluster-id {node} FILE"
    )]
    OtherCluster { key: ClusterId, node: ClusterId },
    #[error(
        "the file is from before a completed key rotation, and would lock out all clients; copy the current one from another node"
    )]
    Retired,
    #[error("{directory}: {source}")]
    Directory { directory: PathBuf, source: TlsError },
    #[error("could not issue a certificate: {0}")]
    Issue(#[from] rcgen::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{option}: {error}")]
    InOption { option: &'static str, error: Box<Self> },
}

impl KeyError {
    /// Names the option of `palisade serve` that leads to the faulty file.
    pub(crate) fn in_option(self, option: &'static str) -> Self {
        Self::InOption { option, error: Box::new(self) }
    }
}

fn read_advice(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            format!(
                "; this process runs as user {user}, so make that user the file's owner, and let it enter the directory"
            )
        }
        io::ErrorKind::NotADirectory => "; a part of this path must be a directory, but is a file".to_owned(),
        io::ErrorKind::IsADirectory => {
            "; pass the path of a file (Docker mounts an empty directory in place of a missing file)"
                .to_owned()
        }
        _ => String::new(),
    }
}
