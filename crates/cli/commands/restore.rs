//! `palisade restore`: sends the items of backup files to a running cluster.
//!
//! An item is the cluster's settings, a lock-delay rule, a checkpoint, a job or a principal. The command merges the files, sends the
//! items in batches, and prints how many of each kind were restored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use palisade_client::Client;
use palisade_core::access::Account;
use palisade_core::command::{BackupItem, ClusterVersion, ItemName, ItemValue, JobPart};
use palisade_core::ids::KeyId;
use palisade_proto::convert::backup::first_batch;
use palisade_proto::v1::{self, restore_result::Kind};
use serde::Serialize;
use serde_json::json;

use crate::args::Globals;
use crate::backups::merge::Merged;
use crate::cluster::endpoints::connect;
use crate::display::confirm::confirm;
use crate::display::names::shown;
use crate::display::status_line::Progress;
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, table};

/// `palisade restore`
#[derive(Debug, Args)]
#[command(after_help = "\
A backup contains settings, lock-delay rules, checkpoints, jobs and principals. The newest version of each item wins, so a restore \
never undoes later changes or removals in the running cluster, and it is always safe to rerun. A restore doesn't change \
fencing tokens or bring back sessions or locks.

Access tokens that were valid when the backup was taken become valid again, even if the lost cluster revoked them later.

Exit codes: 0 restored, 1 a file or an item was rejected, 2 not confirmed, 3 no response in time, 4 not an admin.")]
pub(crate) struct RestoreArgs {
    /// Files written by `palisade backup`, in any order, or - for stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Don't ask before restoring another cluster's backup
    #[arg(short, long)]
    yes: bool,
}

/// For one kind of item, the number of items with each result.
#[derive(Default, Serialize)]
struct Counts {
    restored: u64,
    unchanged: u64,
    /// The cluster already had a newer version, and kept it.
    newer_kept: u64,
    refused: u64,
}

pub(crate) async fn run(globals: &Globals, arguments: &RestoreArgs) -> Result<Exit, Failure> {
    let mut merged = Merged::default();
    let headers = arguments.files.iter().map(|path| merged.add_file(path));
    let headers = headers.collect::<Result<Vec<_>, _>>()?;
    let client = connect(globals).await?;
    // Request a backup only to read its header, which has the ID, the incarnation and the token base of the running cluster.
    let cluster = client.backup("").await?.header.unwrap_or_default();
    for (path, header) in arguments.files.iter().zip(&headers) {
        arguments.check_origin(path, header, &cluster)?;
    }
    fit_jobs(&client, &mut merged).await?;
    let (items, lines) = merged.into_lines();
    // An old backup revives access that was revoked since, so the admin must see who gets it.
    let age = view::ago(headers.iter().map(|header| header.last_command_at_us).max().unwrap_or_default());
    let nodes = client.status(true).await?.nodes;
    let key_ids: Vec<String> = nodes.into_iter().flat_map(|node| node.key_ids).collect();
    let (mut counts, mut sent) = (BTreeMap::<_, Counts>::new(), 0);
    let mut progress = Progress::new("restored");
    while sent < lines.len() {
        let batch = first_batch(&lines[sent..]);
        progress.show(sent as u64);
        let results = client.restore(batch).await;
        progress.hide();
        let results = results.inspect_err(|_| {
            say!("palisade: the restore stopped after {sent} of {} items; you can rerun it", lines.len());
        })?;
        for (item, result) in items[sent..].iter().zip(results) {
            counts.entry(kind_of(item)).or_default().add(item, &result);
            describe_access(item, &result, &key_ids, &age);
        }
        sent += batch.len();
    }
    Output::new(globals).report("palisade.restore/1", |_| summary(&counts), || json!({ "items": counts }))?;
    Ok(if counts.values().any(|counts| counts.refused > 0) { Exit::NO } else { Exit::OK })
}

/// Says whether the access token of a restored principal works. `key_ids` are the keys of the running cluster.
fn describe_access(item: &BackupItem, result: &v1::RestoreResult, key_ids: &[String], age: &str) {
    let ItemValue::Principal(name, Some(Account { credential: Some(credential), .. })) = &item.value else {
        return;
    };
    let lacks = |key: &&KeyId| !key_ids.is_empty() && !key_ids.iter().any(|id| id == key.as_str());
    match (result.kind(), credential.key.as_ref().filter(lacks)) {
        (Kind::Restored | Kind::Unchanged, Some(key)) => say!(
            "palisade: warning: {name} is locked out, because its access token belongs to another cluster key ({key}). Start the \
             nodes with that key, or give its clients a new context: palisade access renew {name}"
        ),
        (Kind::Restored, None) => {
            say!("palisade: {name} has access again, as in a backup whose last change is {age} old")
        }
        _ => {}
    }
}

/// Leaves out the parts of jobs that the cluster can't restore, and names each job that won't be complete.
async fn fit_jobs(client: &Client, merged: &mut Merged) -> Result<(), Failure> {
    let mut cause = "the backup was taken below cluster version 7 or with an older CLI";
    let needed = u32::from(ClusterVersion::HAS_JOB_TIMELINES.0);
    if merged.has_jobs() && client.status(false).await?.cluster_version < needed {
        merged.remove_jobs();
        cause = "the cluster version is below 7";
    }
    let names: Vec<String> = merged.incomplete_jobs().iter().map(|lock| shown(lock.as_str())).collect();
    if !names.is_empty() {
        say!(
            "palisade: warning: {cause}, so these jobs get only their last 32 keys. Older keys can run again, and each job lacks \
             its schedule and --keep-keys until an invocation passes them, so it can't be reported late: {}",
            names.join(", ")
        );
    }
    Ok(())
}

impl RestoreArgs {
    /// Checks that a backup file fits the running cluster.
    ///
    /// If the file comes from a cluster with another ID, the user must confirm. If it comes from another incarnation of this
    /// cluster, the running one must start its tokens above those in the file. Otherwise resources that have seen the old tokens
    /// would reject new holders, and two holders could get the same token.
    fn check_origin(
        &self,
        path: &Path,
        file: &v1::BackupHeader,
        cluster: &v1::BackupHeader,
    ) -> Result<(), Failure> {
        let path = path.display();
        if file.cluster_id != cluster.cluster_id && !self.yes {
            return confirm(&format!(
                "{path} is a backup of cluster {}, but this is cluster {}.",
                file.cluster_id, cluster.cluster_id
            ));
        }
        let is_other_incarnation =
            file.cluster_id == cluster.cluster_id && file.incarnation != cluster.incarnation;
        if is_other_incarnation && file.last_token > cluster.token_base {
            let error = anyhow!(
                "{path} has tokens up to {}, but those of the cluster start at {}, so tokens can repeat; check \
                 that your context has the endpoints of the new cluster, or bootstrap again with `serve --tokens-above`",
                file.last_token,
                cluster.token_base
            );
            return Err(Failure::new(Exit::NO, error));
        }
        Ok(())
    }
}

fn kind_of(item: &BackupItem) -> &'static str {
    match item.name() {
        _ if item.is_removal() => "removals",
        _ if matches!(&item.value, ItemValue::Job(_, JobPart::State(state)) if !state.is_plain) => "jobs",
        ItemName::Settings => "settings",
        ItemName::DelayRule(_) => "delay_rules",
        ItemName::Checkpoint(..) => "checkpoints",
        ItemName::Principal(_) => "principals",
    }
}

impl Counts {
    /// Counts the result for an item, and prints a message if the admin should check it.
    fn add(&mut self, item: &BackupItem, result: &v1::RestoreResult) {
        // A job counts once, however many lines its keys need.
        let is_extra = matches!(item.value, ItemValue::Job(..)) && kind_of(item) != "jobs";
        match result.kind() {
            Kind::Restored | Kind::Unchanged | Kind::NewerKept if is_extra => {}
            Kind::Restored => self.restored += 1,
            Kind::Unchanged => self.unchanged += 1,
            Kind::NewerKept => {
                self.newer_kept += 1;
                if let ItemValue::Job(lock, _) = &item.value {
                    say!(
                        "palisade: kept the newer version of the job {}, so keys that only the backup has can run again",
                        shown(lock.as_str())
                    );
                }
                // The backup may revoke this principal's access, while the cluster's newer version still allows it.
                if let ItemValue::Principal(name, account) = &item.value {
                    let is_revoked = account.as_ref().is_none_or(|account| account.credential.is_none());
                    let warning = if is_revoked { ", although the backup revokes it" } else { "" };
                    say!(
                        "palisade: kept the newer version of {name}{warning}; check it with `palisade access`"
                    );
                }
            }
            Kind::Refused | Kind::Unspecified => {
                self.refused += 1;
                say!("palisade: could not restore {}: {}", item.name(), result.reason);
            }
        }
    }
}

fn summary(counts: &BTreeMap<&str, Counts>) -> String {
    let rows = counts.iter().map(|(kind, Counts { restored, unchanged, newer_kept, refused })| {
        std::iter::once(kind.replace('_', " "))
            .chain([restored, unchanged, newer_kept, refused].map(u64::to_string))
    });
    let table = table(&["ITEMS", "RESTORED", "UNCHANGED", "NEWER KEPT", "REFUSED"], rows);
    format!(
        "{table}\nSessions and locks are not restored. Their holders acquire again and get higher tokens."
    )
}
