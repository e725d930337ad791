//! `palisade init`: creates the cluster on nodes that have empty data directories.
//!
//! With `--restore`, the cluster starts closed, so that it serves nobody until this command has loaded the backups and opens it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use palisade_client::{CallError, Client};
use palisade_host::Host;
use palisade_proto::v1::{self, init_response::State};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::key::marker;
use super::restore::Backups;
use crate::args::{Globals, duration};
use crate::cluster::client;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

const SCHEMA: &str = "palisade.init/1";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Nodes that have just been started need a moment, so a shorter wait isn't worth a message.
const SILENT_WAIT: Duration = Duration::from_secs(3);

/// `palisade init`
#[derive(Debug, Args)]
#[command(after_long_help = "\
Run this once, as the principal root, after starting all nodes in --members. If a cluster has lost its disks, don't create an empty \
one, which would grant locks that are still held and repeat finished jobs. Follow `palisade help lost-quorum` instead.

With --restore, the cluster serves nobody until the restore is whole. If it fails or is interrupted, run the same command again.

Exit codes: 0 created, 1 the cluster already exists or could not be created, or the restore is incomplete, 2 invalid arguments or \
not confirmed, 3 not done in time, 4 not an admin.")]
pub(crate) struct InitArgs {
    /// Load these backups before the cluster serves anybody; - is stdin
    #[arg(long, value_name = "FILE", num_args = 1..)]
    restore: Vec<PathBuf>,
    /// Don't ask before restoring another cluster's backup
    #[arg(short, long)]
    yes: bool,
    /// Start serving even if the restore leaves something out; the exit code is still 1
    #[arg(long, requires = "restore")]
    allow_partial: bool,
    /// Do nothing unless this file from `palisade key new --marker` exists, and remove it once the cluster exists
    #[arg(long, value_name = "FILE", conflicts_with = "restore")]
    marker: Option<PathBuf>,
    // This replaces the global option's default, because machines need time to start. Clap also puts the value into `Globals`.
    /// Give up if the nodes aren't ready within this time
    #[arg(long, value_parser = duration, default_value = "2m")]
    timeout: Duration,
}

pub(crate) async fn run(globals: &Globals, arguments: &InitArgs) -> Result<Exit, Failure> {
    if !arguments.restore.is_empty() {
        return create_from_backups(globals, arguments).await;
    }
    if let Some(path) = &arguments.marker {
        return create_if_marked(globals, arguments, path).await;
    }
    match create(globals, arguments, v1::InitRequest::default()).await? {
        Cluster::Created => report_creation(globals),
        Cluster::Existing => Err(already_exists("check it with `palisade status`")),
    }
}

async fn create_if_marked(globals: &Globals, arguments: &InitArgs, path: &Path) -> Result<Exit, Failure> {
    let is_marked = path.try_exists().with_context(|| format!("could not read {}", path.display()));
    if !is_marked.map_err(|error| Failure::new(Exit::USAGE, error))? {
        return report_no_change(globals, &format!("{} doesn't exist", path.display()));
    }
    let cluster = create(globals, arguments, v1::InitRequest::default()).await?;
    marker::remove(path)?;
    match cluster {
        Cluster::Created => report_creation(globals),
        Cluster::Existing => report_no_change(globals, "the cluster already exists"),
    }
}

async fn create_from_backups(globals: &Globals, arguments: &InitArgs) -> Result<Exit, Failure> {
    let backups = Backups::read(&arguments.restore)?;
    let request = v1::InitRequest { request_id: 0, restores: true, last_token: backups.last_token() };
    if create(globals, arguments, request).await? == Cluster::Existing {
        return Err(already_exists("to load backups into it, run `palisade restore`"));
    }
    let client = client(globals)?;
    let outcome = backups.restore(&client, arguments.yes).await.inspect_err(|_| {
        say!(
            "palisade: the cluster serves nobody until `palisade init --restore` succeeds; to start over, for example with \
             another cluster key, empty all data directories"
        );
    })?;
    let opens = outcome.is_whole() || arguments.allow_partial;
    if opens {
        client.finish_restore().await?;
        wait_until_granting(&client, arguments.timeout).await?;
    }
    let to_text = |_| format!("{}\n{}", outcome.to_text(), if opens { "Created the cluster." } else { "" });
    let to_json = || json!({ "created": opens, "restore": outcome.to_json() });
    let printed = Output::new(globals).report(SCHEMA, to_text, to_json);
    if outcome.is_whole() {
        printed?;
        return Ok(Exit::OK);
    }
    let consequence = match opens {
        true => "the cluster serves without the items above",
        false => {
            "the cluster serves nobody; fix the causes above and run this command again, or add --allow-partial. Another cluster \
             key needs empty data directories"
        }
    };
    Err(Failure::new(Exit::NO, anyhow!("the restore is incomplete, so {consequence}")))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cluster {
    /// The cluster grants locks or, for a restore, accepts its items.
    Created,
    Existing,
}

/// Gives the request an ID, and repeats it while the nodes are unreachable or wait for each other.
async fn create(
    globals: &Globals,
    arguments: &InitArgs,
    request: v1::InitRequest,
) -> Result<Cluster, Failure> {
    let client = client(globals)?;
    let request = v1::InitRequest { request_id: Host::system().entropy.number().max(1), ..request };
    let mut obstacle = "no node has responded".to_owned();
    let first_wait = SILENT_WAIT.min(arguments.timeout);
    if let Ok(result) = timeout(first_wait, poll(&client, request, &mut obstacle)).await {
        return result;
    }
    if !globals.quiet {
        say!("palisade: waiting for up to {}: {obstacle}", span(arguments.timeout));
    }
    let result = timeout(arguments.timeout - first_wait, poll(&client, request, &mut obstacle)).await;
    result.unwrap_or_else(|_| {
        let error = anyhow!("could not create the cluster within {}: {obstacle}", span(arguments.timeout));
        Err(Failure::new(Exit::UNAVAILABLE, error))
    })
}

/// Keeps the latest reason for waiting in `obstacle`.
async fn poll(client: &Client, request: v1::InitRequest, obstacle: &mut String) -> Result<Cluster, Failure> {
    loop {
        *obstacle = match client.init(request).await {
            Ok(response) => match response.state() {
                State::Ready | State::Restoring => return Ok(Cluster::Created),
                State::Exists => return Ok(Cluster::Existing),
                State::Refused | State::Unspecified => {
                    let error = anyhow!("could not create the cluster: {}", response.detail);
                    return Err(Failure::new(Exit::NO, error));
                }
                State::Waiting => response.detail,
            },
            Err(CallError::Unavailable { last }) => format!("could not reach any node ({last})"),
            Err(error) => return Err(error.into()),
        };
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_until_granting(client: &Client, limit: Duration) -> Result<(), Failure> {
    let is_granting =
        |status: v1::GetStatusResponse| status.serving && status.nodes.iter().any(|node| node.ready);
    let wait = async {
        while !client.status(false).await.is_ok_and(is_granting) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, wait).await.map_err(|_| {
        let error = anyhow!(
            "the restore has finished, but no node is ready after {}; run `palisade status`",
            span(limit)
        );
        Failure::new(Exit::UNAVAILABLE, error)
    })
}

fn already_exists(advice: &str) -> Failure {
    Failure::new(Exit::NO, anyhow!("the cluster already exists; {advice}"))
}

fn report_creation(globals: &Globals) -> Result<Exit, Failure> {
    Output::new(globals).report(
        SCHEMA,
        |_| "Created the cluster.".to_owned(),
        || json!({ "created": true }),
    )?;
    Ok(Exit::OK)
}

fn report_no_change(globals: &Globals, reason: &str) -> Result<Exit, Failure> {
    let to_text = |_| format!("Nothing to do, because {reason}.");
    Output::new(globals).report(SCHEMA, to_text, || json!({ "created": false }))?;
    Ok(Exit::OK)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    #[test]
    fn the_timeout_is_two_minutes_unless_it_is_given() {
        for (line, seconds) in
            [("init", 120), ("init --timeout 10s", 10), ("--timeout 5s init", 5), ("status", 10)]
        {
            let words = format!("palisade {line}").split(' ').map(OsString::from).collect();
            assert_eq!(crate::parse(words).unwrap().globals.timeout.as_secs(), seconds, "{line}");
        }
    }
}
