//! `palisade restore`: sends the items of backup files to a running cluster.
//!
//! An item is the cluster's settings, a lock-delay rule, a checkpoint or a principal. The command merges the files, sends the
//! items in batches, and prints how many of each kind were restored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::Args;
use palisade_core::command::{BackupItem, ItemName, ItemValue};
use palisade_core::ids::WallTime;
use palisade_proto::convert::backup::{Line, first_batch};
use palisade_proto::v1::{self, restore_result::Kind};
use serde::Serialize;
use serde_json::json;

use crate::args::Globals;
use crate::backups::file;
use crate::cluster::endpoints::connect;
use crate::display::confirm::confirm;
use crate::display::status_line::Progress;
use crate::display::view;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Output, table};

/// `palisade restore`
#[derive(Debug, Args)]
#[command(after_help = "\
A backup contains settings, lock-delay rules, checkpoints and principals. The newest version of each item wins, so a restore \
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
    // Merge the files. If they were sent one after another instead, an older file could briefly restore an access token that a
    // newer file revokes. Ended holds aren't restored, so they don't stay in memory.
    let mut newest = BTreeMap::<ItemName, (BackupItem, String)>::new();
    let mut keep_if_newer = |line: Line| {
        if let Ok(Some(item)) = line.to_item(WallTime(0))
            && newest.get(&item.name()).is_none_or(|(other, _)| other.changed < item.changed)
        {
            newest.insert(item.name(), (item, line.to_json()));
        }
    };
    let headers = arguments.files.iter().map(|path| file::read(path, &mut keep_if_newer));
    let headers = headers.collect::<Result<Vec<_>, _>>()?;
    let client = connect(globals).await?;
    // Request a backup only to read its header, which has the ID, the incarnation and the token base of the running cluster.
    let cluster = client.backup("").await?.header.unwrap_or_default();
    for (path, header) in arguments.files.iter().zip(&headers) {
        arguments.check_origin(path, header, &cluster)?;
    }
    // In this order, principals come last.
    let (items, lines): (Vec<BackupItem>, Vec<String>) = newest.into_values().unzip();
    // An old backup revives access that was revoked since, so the admin must see who gets it.
    let age = view::ago(headers.iter().map(|header| header.last_command_at_us).max().unwrap_or_default());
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
            if let ItemValue::Principal(name, Some(account)) = &item.value
                && account.credential.is_some()
                && result.kind() == Kind::Restored
            {
                say!("palisade: {name} has access again, as in a backup whose last change is {age} old");
            }
        }
        sent += batch.len();
    }
    Output::new(globals).report("palisade.restore/1", |_| summary(&counts), || json!({ "items": counts }))?;
    Ok(if counts.values().any(|counts| counts.refused > 0) { Exit::NO } else { Exit::OK })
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
        ItemName::Settings => "settings",
        ItemName::DelayRule(_) => "delay_rules",
        ItemName::Checkpoint(..) => "checkpoints",
        ItemName::Principal(_) => "principals",
    }
}

impl Counts {
    /// Counts the result for an item, and prints a message if the admin should check it.
    fn add(&mut self, item: &BackupItem, result: &v1::RestoreResult) {
        match result.kind() {
            Kind::Restored => self.restored += 1,
            Kind::Unchanged => self.unchanged += 1,
            Kind::NewerKept => {
                self.newer_kept += 1;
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
