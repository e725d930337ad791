//! `palisade storage convert` stores the log of a stopped node with another engine.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Subcommand;
use palisade_proto::compat::wide;
use palisade_server::{EngineKind, change_engine};
use serde_json::json;

use crate::args::Globals;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// The commands that only the earlier release has shown in its help.
#[derive(Debug, Subcommand)]
pub(crate) enum EarlierCommand {
    /// Modify a stopped node's data directory
    #[command(subcommand, hide = true)]
    Storage(StorageCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// Convert the log to another storage engine
    #[command(
        after_help = "Exit codes: 0 converted or unchanged, 1 the log is in use, damaged or not writable, 5 there is no log."
    )]
    Convert {
        /// Data directory of the node
        #[arg(long, env = "PALISADE_DATA_DIR")]
        data_dir: PathBuf,
        /// New storage engine: segments or sled
        #[arg(long)]
        to: EngineKind,
    },
}

pub(crate) fn run(globals: &Globals, command: &EarlierCommand) -> Result<Exit, Failure> {
    let EarlierCommand::Storage(StorageCommand::Convert { data_dir, to }) = command;
    let path = data_dir.display();
    let Some((from, entries)) = change_engine(data_dir, *to)? else {
        return Err(Failure::new(Exit::NOT_FOUND, anyhow!("{path} has no log")));
    };
    let to_text = |_| match from == *to {
        true => format!("the log in {path} already uses {to}"),
        false => format!("converted the log in {path} from {from} to {to}: {entries} entries"),
    };
    let to_json = || json!({ "from": from.as_str(), "to": to.as_str(), "converted": from != *to, "entries": wide(entries) });
    Output::new(globals).report("palisade.storage.convert/1", to_text, to_json)?;
    Ok(Exit::OK)
}
