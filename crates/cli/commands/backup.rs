//! `palisade backup`: saves the cluster, or the data of a stopped node, to a file.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use palisade_core::table::LockTable;
use palisade_proto::v1;
use palisade_server::{OpenError, backup_page, read_stopped_node};
use serde_json::json;

use super::endpoints::connect;
use super::{Failure, backup_file};
use crate::args::Globals;
use crate::exit::Exit;
use crate::output::Output;

/// `palisade backup`
#[derive(Debug, Args)]
#[command(after_help = "\
The file has the settings, lock-delay rules, principals, checkpoints and ended holds. It has no sessions, no keys and no \
access tokens, so keep a copy of cluster.key, too.

Examples:
  palisade backup palisade-$(date +%F).jsonl
  palisade backup --data-dir /var/lib/palisade saved.jsonl

Exit codes: 0 saved, 1 node still running or disk error, 2 wrong file or directory, 3 no response in time, 4 not an admin.")]
pub(crate) struct BackupArgs {
    /// File to write
    file: PathBuf,
    /// Read the data directory of a stopped node, as its user; needs write access [default: ask the running cluster]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

pub(crate) async fn run(globals: &Globals, arguments: &BackupArgs) -> Result<Exit, Failure> {
    let (header, lines) = if let Some(directory) = &arguments.data_dir {
        let table = read_directory(directory)?;
        read_pages(async |cursor| Ok(backup_page(&table, cursor).map_err(anyhow::Error::from)?)).await?
    } else {
        let client = connect(globals).await?;
        read_pages(async |cursor| Ok(client.backup(cursor).await?)).await?
    };
    backup_file::write(&arguments.file, &header, &lines)?;
    let (file, items, token) = (arguments.file.display(), lines.len(), header.last_token);
    let to_text = |_| {
        format!("{file}: {items} items, last token {token}. The file has no sessions, keys or access tokens.")
    };
    Output::new(globals).report(
        "palisade.backup/1",
        to_text,
        || json!({ "items": items, "header": header }),
    )?;
    Ok(Exit::OK)
}

fn read_directory(directory: &Path) -> Result<LockTable, Failure> {
    let path = directory.display();
    // Opening the log can create files. If another user such as root created them, the node might not be able to open them.
    if let Ok(owner) = directory.join("log").metadata().map(|log| log.uid())
        && owner != rustix::process::geteuid().as_raw()
    {
        let error = anyhow!("{path} belongs to user {owner}; run this command as that user, or on a copy");
        return Err(Failure::new(Exit::USAGE, error));
    }
    match read_stopped_node(directory) {
        Ok(Some(table)) => Ok(table),
        Ok(None) => Err(Failure::new(Exit::USAGE, anyhow!("{path} has no data of a cluster"))),
        Err(OpenError::InUse { .. }) => Err(Failure::new(
            Exit::NO,
            anyhow!("{path} is in use by a running node; stop it, or leave out --data-dir"),
        )),
        Err(error) => Err(Failure::new(Exit::NO, error)),
    }
}

/// Reads a backup page by page. `read` returns the page at a cursor, which is empty for the first page.
///
/// Returns the header of the last page, and the lines of all pages. The cluster can change between two pages, so only the
/// last header is sure to have a `last_token` that is at least as high as every token in the lines.
async fn read_pages(
    read: impl AsyncFn(&str) -> Result<v1::BackupResponse, Failure>,
) -> Result<(v1::BackupHeader, Vec<String>), Failure> {
    let (mut cursor, mut lines, mut incarnation) = (String::new(), Vec::new(), None);
    loop {
        let page = read(&cursor).await?;
        let header = page.header.unwrap_or_default();
        if *incarnation.get_or_insert_with(|| header.incarnation.clone()) != header.incarnation {
            return Err(Failure::new(
                Exit::NO,
                anyhow!("the cluster was bootstrapped again during the backup"),
            ));
        }
        lines.extend(page.lines);
        if page.next.is_empty() {
            return Ok((header, lines));
        }
        cursor = page.next;
    }
}
