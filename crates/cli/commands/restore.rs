//! `palisade restore`: sends the items of backup files to a running cluster.
//!
//! An item is the cluster's settings, a lock-delay rule, a checkpoint, a job or a principal. [`Backups`] merges the files and sends
//! the items in batches, for `palisade init --restore` too.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use palisade_client::Client;
use palisade_core::command::{ClusterVersion, ItemName};
use palisade_core::ids::Slot;
use palisade_proto::convert::backup::first_batch;
use palisade_proto::v1;

use crate::args::Globals;
use crate::backups::merge::Merged;
use crate::backups::outcome::{Outcome, Target};
use crate::cluster::endpoints::connect;
use crate::display::confirm::confirm;
use crate::display::names::shown;
use crate::display::status_line::Progress;
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

/// `palisade restore`
#[derive(Debug, Args)]
#[command(after_help = "\
A backup contains settings, lock-delay rules, checkpoints, jobs and principals. The newest version of each item wins, so a restore \
keeps later changes and removals in the running cluster, and it is safe to rerun. A job that has already run gains the backup's \
job keys. A restore doesn't change fencing tokens or bring back sessions or locks.

Access tokens that were valid when the backup was taken become valid again, even if the lost cluster revoked them later. To \
restore a new cluster before it serves anybody, use `palisade init --restore`.

Exit codes: 0 restored, 1 a file was rejected or something was left out, 2 not confirmed, 3 no response in time, 4 not an admin.")]
pub(crate) struct RestoreArgs {
    /// Files written by `palisade backup`, in any order, or - for stdin
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Don't ask before restoring another cluster's backup
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(globals: &Globals, arguments: &RestoreArgs) -> Result<Exit, Failure> {
    let backups = Backups::read(&arguments.files)?;
    let outcome = backups.restore(&connect(globals).await?, arguments.yes).await?;
    // A closed pipe counts as a success, so its error must not hide that of the restore.
    let printed =
        Output::new(globals).report("palisade.restore/1", |_| outcome.to_text(), || outcome.to_json());
    if !outcome.is_whole() {
        return Err(Failure::new(
            Exit::NO,
            anyhow!("the restore is incomplete; fix the causes above, and rerun it"),
        ));
    }
    printed?;
    Ok(Exit::OK)
}

/// Backup files that have passed all checks that need no cluster.
pub(super) struct Backups {
    merged: Merged,
    headers: Vec<(PathBuf, v1::BackupHeader)>,
}

impl Backups {
    pub(super) fn read(files: &[PathBuf]) -> Result<Self, Failure> {
        let (mut merged, mut headers) = (Merged::default(), Vec::new());
        for path in files {
            headers.push((path.clone(), merged.add_file(path)?));
        }
        Ok(Self { merged, headers })
    }

    pub(super) fn last_token(&self) -> u64 {
        self.headers.iter().map(|(_, header)| header.last_token).max().unwrap_or_default()
    }

    /// Sends all items. `is_confirmed` allows the backups of other clusters without asking.
    pub(super) async fn restore(mut self, client: &Client, is_confirmed: bool) -> Result<Outcome, Failure> {
        // Request a backup only to read its header, which has the ID, the incarnation and the token base of the running cluster.
        let cluster = client.backup("").await?.header.unwrap_or_default();
        self.check_origins(&cluster, is_confirmed)?;
        let settings = client.settings().await?.settings.unwrap_or_default();
        let target = Target {
            token_base: cluster.token_base,
            version: settings.cluster_version.unwrap_or_default(),
            key_ids: client.status(true).await?.nodes.into_iter().flat_map(|node| node.key_ids).collect(),
        };
        let last_change = self.headers.iter().map(|(_, header)| header.last_command_at_us).max();
        let mut outcome = Outcome::new(view::ago(last_change.unwrap_or_default()));
        self.fit_jobs(&target, &mut outcome);
        let (items, lines) = self.merged.into_lines(&cluster.incarnation);
        let (mut progress, mut sent) = (Progress::new("restored"), 0);
        while sent < lines.len() {
            let batch = first_batch(&lines[sent..]);
            progress.show(sent as u64);
            let results = client.restore(batch).await;
            progress.hide();
            let results = results.inspect_err(|_| {
                say!("palisade: the restore stopped after {sent} of {} items; you can rerun it", lines.len());
            })?;
            for (item, result) in items[sent..].iter().zip(results) {
                outcome.add(item, &result, &target);
            }
            sent += batch.len();
        }
        Ok(outcome)
    }

    /// Names the jobs that are incomplete in the files, and leaves out the parts of jobs that the cluster can't restore.
    fn fit_jobs(&mut self, target: &Target, outcome: &mut Outcome) {
        let names: Vec<String> =
            self.merged.incomplete_jobs().iter().map(|lock| shown(lock.as_str())).collect();
        if !names.is_empty() {
            say!(
                "palisade: warning: the backup was taken below cluster version 7 or with an older CLI, so these jobs get only \
                 their last 32 keys. Older keys can run again, and each job lacks its schedule and --keep-keys until an \
                 invocation passes them, so it can't be reported late: {}",
                names.join(", ")
            );
        }
        if target.has_version(ClusterVersion::HAS_JOB_TIMELINES) {
            return;
        }
        for lock in self.merged.remove_jobs() {
            let message = format!(
                "could not restore the older keys, schedule and options of the job {}, because that needs cluster version 7; \
                 run `palisade admin upgrade`, and restore again",
                shown(lock.as_str())
            );
            outcome.leave_out(ItemName::Checkpoint(lock, Slot(0)), message);
        }
    }

    /// Checks that the files fit the running cluster.
    ///
    /// If a file comes from a cluster with another ID, the user must confirm. If it comes from another incarnation of this
    /// cluster, the running one must start its tokens above those in the file. Otherwise resources that have seen the old tokens
    /// would reject new holders, and two holders could get the same token.
    fn check_origins(&self, cluster: &v1::BackupHeader, is_confirmed: bool) -> Result<(), Failure> {
        for (path, file) in &self.headers {
            let path = path.display();
            if file.cluster_id != cluster.cluster_id && !is_confirmed {
                confirm(&format!(
                    "{path} is a backup of cluster {}, but this is cluster {}.",
                    file.cluster_id, cluster.cluster_id
                ))?;
            }
            let is_other_incarnation =
                file.cluster_id == cluster.cluster_id && file.incarnation != cluster.incarnation;
            if is_other_incarnation && file.last_token > cluster.token_base {
                let error = anyhow!(
                    "{path} has tokens up to {}, but those of the cluster start at {}, so tokens can repeat; check \
                     that your context has the endpoints of the new cluster, or create it again with `serve --tokens-above`",
                    file.last_token,
                    cluster.token_base
                );
                return Err(Failure::new(Exit::NO, error));
            }
        }
        Ok(())
    }
}
