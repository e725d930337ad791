//! `palisade key`: creates and rotates the cluster key.

pub(super) mod marker;
mod rotation;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use clap::builder::{OsStringValueParser, TypedValueParser};
use palisade_core::ids::ClusterId;
use palisade_host::Host;
use palisade_server::ClusterKey;

use crate::args::Globals;
use crate::args::files;
use crate::exit::Exit;
use crate::exit::failure::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create the key for a new cluster; copy the file to every node
    New {
        /// File to create, such as cluster.key, or - for stdout
        file: PathBuf,
        /// ID of an existing cluster that has no key or has lost it [default: a new ID]
        #[arg(long)]
        cluster_id: Option<ClusterId>,
        /// Keep an existing file instead of failing
        #[arg(long, conflicts_with = "cluster_id")]
        if_missing: bool,
        /// Also create this empty file with a new key, for `palisade init --marker`
        #[arg(long, value_name = "FILE")]
        marker: Option<PathBuf>,
    },
    /// Rotate a running cluster's key; run this three times, once per step
    Rotate {
        /// Key file to update; copy it to every node after each step
        #[arg(value_parser = OsStringValueParser::new().try_map(files::lasting))]
        file: PathBuf,
        /// Take the next step without checking the cluster, even if that locks out nodes or clients
        #[arg(long)]
        force: bool,
    },
    /// Show nodes and access tokens that still need an old key; exit with 1 if any do
    Status {
        /// Key file to compare with the keys that the cluster uses
        file: PathBuf,
    },
}

pub(crate) async fn run(globals: &Globals, command: &KeyCommand) -> Result<Exit, Failure> {
    match command {
        KeyCommand::New { file, if_missing: true, .. }
            if file.exists() && !files::is_standard_stream(file) =>
        {
            // Fail if the existing file isn't a valid key.
            ClusterKey::read(file)?;
            Ok(Exit::OK)
        }
        KeyCommand::New { file, cluster_id, marker, .. } => create(file, *cluster_id, marker.as_deref()),
        KeyCommand::Rotate { file, force: false } => rotation::rotate(globals, file).await,
        KeyCommand::Rotate { file, force: true } => rotation::force(globals, file),
        KeyCommand::Status { file } => rotation::status(globals, file).await,
    }
}

fn create(file: &Path, cluster_id: Option<ClusterId>, marker_file: Option<&Path>) -> Result<Exit, Failure> {
    // The marker comes first, so that a crash can't leave a key without it. An existing key may have a cluster, and gets none.
    if let Some(path) = marker_file
        && (files::is_standard_stream(file) || file.symlink_metadata().is_err())
    {
        marker::create(path)?;
    }
    let host = Host::system();
    let key =
        cluster_id.map_or_else(|| ClusterKey::generate(&host), |id| ClusterKey::generate_for(id, &host));
    if files::is_standard_stream(file) {
        let written = key.write_to(io::stdout().lock());
        return written
            .map(|()| Exit::OK)
            .map_err(|error| Failure::new(Exit::NO, anyhow::anyhow!("could not write the key: {error}")));
    }
    key.create(file)?;
    let (file, id) = (file.display(), key.key_ids().join(", "));
    writeln!(
        io::stdout(),
        "{file}: key {id}, mode 0600. Anyone who can read this file controls the cluster."
    )?;
    Ok(Exit::OK)
}
