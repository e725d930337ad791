//! `palisade key`: creates and rotates the cluster key.

mod rotation;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use clap::builder::{OsStringValueParser, TypedValueParser};
use palisade_core::ids::ClusterId;
use palisade_host::Host;
use palisade_server::ClusterKey;

use crate::args::Globals;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::files;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create the key of a new cluster; copy the file to each node
    New {
        /// File to create, for example cluster.key, or - for stdout
        file: PathBuf,
        /// Create the key for this existing cluster, which has no key or has lost it [default: a new ID]
        #[arg(long)]
        cluster_id: Option<ClusterId>,
        /// If the file exists, keep it instead of failing
        #[arg(long, conflicts_with = "cluster_id")]
        if_missing: bool,
    },
    /// Replace the key of a running cluster; run this three times, once for each step
    Rotate {
        /// Key file to change; copy it to each node after each step
        #[arg(value_parser = OsStringValueParser::new().try_map(files::lasting))]
        file: PathBuf,
        /// Take the step without asking the cluster, even if it locks out nodes or clients
        #[arg(long)]
        force: bool,
    },
    /// Show the nodes and access tokens that need an old key; exit with 1 if any do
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
        KeyCommand::New { file, cluster_id, .. } => create(file, *cluster_id),
        KeyCommand::Rotate { file, force: false } => rotation::rotate(globals, file).await,
        KeyCommand::Rotate { file, force: true } => rotation::force(globals, file),
        KeyCommand::Status { file } => rotation::status(globals, file).await,
    }
}

fn create(file: &Path, cluster_id: Option<ClusterId>) -> Result<Exit, Failure> {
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
