//! `palisade backup`: saves the cluster, or the data of a stopped node, to a file.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use palisade_core::table::LockTable;
use palisade_proto::v1;
use palisade_server::{BackupSource, OpenError, read_stopped_node};
use serde_json::json;

use crate::args::Globals;
use crate::args::files::is_standard_stream;
use crate::backups::file::Writer;
use crate::cluster::endpoints::connect;
use crate::display::status_line::Progress;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

/// `palisade backup`
#[derive(Debug, Args)]
#[command(after_help = "\
A backup contains the settings, lock-delay rules, principals, checkpoints, jobs and lock history. It doesn't include sessions, \
keys or access tokens, so keep a separate copy of cluster.key.

Exit codes: 0 saved, 1 node still running or disk error, 2 wrong file or directory, 3 no response in time, 4 not an admin.")]
pub(crate) struct BackupArgs {
    /// File to write, or - for stdout
    file: PathBuf,
    /// Back up a stopped node's data directory; run as the node's user, with write access [default: ask the running cluster]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

pub(crate) async fn run(globals: &Globals, arguments: &BackupArgs) -> Result<Exit, Failure> {
    let (header, writer) = if let Some(directory) = &arguments.data_dir {
        let source = BackupSource::new(read_directory(directory)?);
        read_pages(&arguments.file, async |cursor| Ok(source.page(cursor).map_err(anyhow::Error::from)?))
            .await?
    } else {
        let client = connect(globals).await?;
        read_pages(&arguments.file, async |cursor| Ok(client.backup(cursor).await?)).await?
    };
    let (file, items, token) = (arguments.file.display(), writer.items, header.last_token);
    writer.finish(&header)?;
    let summary =
        format!("{items} items, last token {token}. The file has no sessions, keys or access tokens.");
    if is_standard_stream(&arguments.file) {
        if !globals.quiet {
            say!("palisade: {summary}");
        }
        return Ok(Exit::OK);
    }
    let to_text = |_| format!("{file}: {summary}");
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
/// Returns the header of the last page, and a writer with the lines of all pages. The cluster can change between two pages, so only the
/// last header is sure to have a `last_token` that is at least as high as every token in the lines.
async fn read_pages(
    file: &Path,
    read: impl AsyncFn(&str) -> Result<v1::BackupResponse, Failure>,
) -> Result<(v1::BackupHeader, Writer<'_>), Failure> {
    let (mut cursor, mut writer, mut incarnation) = (String::new(), Writer::new(file)?, None);
    let mut progress = Progress::new("saved");
    loop {
        let page = read(&cursor).await?;
        let header = page.header.unwrap_or_default();
        if *incarnation.get_or_insert_with(|| header.incarnation.clone()) != header.incarnation {
            return Err(Failure::new(
                Exit::NO,
                anyhow!("the cluster was bootstrapped again during the backup"),
            ));
        }
        page.lines.iter().try_for_each(|line| writer.add(line))?;
        progress.show(writer.items);
        if page.next.is_empty() {
            return Ok((header, writer));
        }
        cursor = page.next;
    }
}
