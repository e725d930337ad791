//! Collects what a restore has brought back, and decides whether it was whole.

use std::collections::{BTreeMap, BTreeSet};

use palisade_core::access::Account;
use palisade_core::command::{BackupItem, ClusterVersion, ItemName, ItemValue, JobPart};
use palisade_core::ids::{KeyId, LockName, Principal};
use palisade_proto::v1::{self, restore_result::Kind};
use serde::Serialize;
use serde_json::{Value, json};

use super::merge::Picked;
use crate::display::names::shown;
use crate::output::table;

/// The cluster that receives the items.
pub(crate) struct Target {
    pub(crate) token_base: u64,
    pub(crate) version: u32,
    /// The IDs of its cluster keys. Empty if it has none.
    pub(crate) key_ids: Vec<String>,
}

impl Target {
    pub(crate) fn has_version(&self, version: ClusterVersion) -> bool {
        self.version >= u32::from(version.0)
    }

    fn lacks_key(&self, key: &KeyId) -> bool {
        !self.key_ids.is_empty() && !self.key_ids.iter().any(|id| id == key.as_str())
    }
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

#[derive(Default)]
pub(crate) struct Outcome {
    counts: BTreeMap<&'static str, Counts>,
    /// The principals whose credentials work because of the backups.
    access_restored: Vec<String>,
    /// Why each item is missing or incomplete.
    left_out: BTreeMap<ItemName, String>,
    /// The jobs that the user has been told about, because a job has several items.
    kept_jobs: BTreeSet<LockName>,
    /// The age of the last change in the backups, such as `3 h`.
    age: String,
}

impl Outcome {
    pub(crate) fn new(age: String) -> Self {
        Self { age, ..Self::default() }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.left_out.is_empty()
    }

    /// Prints the first reason for each item.
    pub(crate) fn leave_out(&mut self, name: ItemName, message: String) {
        self.left_out.entry(name).or_insert_with(|| {
            say!("palisade: {message}");
            message
        });
    }

    /// Records the result for an item, and prints a message if the admin should check it.
    pub(crate) fn add(&mut self, picked: &Picked, result: &v1::RestoreResult, target: &Target) {
        let item = &picked.item;
        self.count(item, result.kind());
        match (result.kind(), &item.value) {
            (Kind::Refused | Kind::Unspecified, _) => {
                self.leave_out(item.name(), format!("could not restore {}: {}", item.name(), result.reason));
            }
            // The cluster had this principal before the backup was taken.
            (Kind::Unchanged, _) if picked.is_own => {}
            (Kind::Restored | Kind::Unchanged, ItemValue::Principal(name, Some(account))) => {
                self.add_access(name, account, target);
            }
            (Kind::Restored | Kind::Unchanged, _) => {}
            (Kind::NewerKept, ItemValue::Principal(name, account)) => {
                // The backup may revoke this principal's access, while the cluster's newer version still allows it.
                let is_revoked = account.as_ref().is_none_or(|account| account.credential.is_none());
                let warning = if is_revoked { ", although the backup revokes it" } else { "" };
                say!("palisade: kept the newer version of {name}{warning}; check it with `palisade access`");
            }
            (Kind::NewerKept, _) => self.add_kept_job(picked, target),
        }
    }

    fn count(&mut self, item: &BackupItem, result: Kind) {
        let kind = kind_of(item);
        // A job counts once, however many lines its keys need.
        let is_extra = matches!(item.value, ItemValue::Job(..)) && kind != "jobs";
        let counts = self.counts.entry(kind).or_default();
        match result {
            Kind::Restored | Kind::Unchanged | Kind::NewerKept if is_extra => {}
            Kind::Restored => counts.restored += 1,
            Kind::Unchanged => counts.unchanged += 1,
            Kind::NewerKept => counts.newer_kept += 1,
            Kind::Refused | Kind::Unspecified => counts.refused += 1,
        }
    }

    fn add_access(&mut self, name: &Principal, account: &Account, target: &Target) {
        let Some(credential) = &account.credential else { return };
        let cause = match &credential.key {
            Some(key) if target.lacks_key(key) => {
                format!("belongs to another cluster key ({key}); start the nodes with that key, or")
            }
            // The cluster drops such an access token, because it could issue the same generation itself.
            Some(_) if credential.generation > target.token_base => "is newer than this cluster;".to_owned(),
            Some(_) | None => return self.access_restored.push(name.to_string()),
        };
        let message = format!(
            "{name} is locked out, because its access token {cause} give its clients a new context: palisade access renew {name}"
        );
        self.leave_out(ItemName::Principal(name.clone()), message);
    }

    /// Tells a job that somebody has changed on purpose from one whose keys the cluster could not merge.
    fn add_kept_job(&mut self, picked: &Picked, target: &Target) {
        let Some(lock) = &picked.job else { return };
        if !self.kept_jobs.insert(lock.clone()) {
            return;
        }
        let job = shown(lock.as_str());
        let cause = match picked.is_own {
            false if !target.has_version(ClusterVersion::HAS_EPOCHS) => {
                "that needs cluster version 8; run `palisade admin upgrade`, and restore again"
            }
            // The cluster takes such a version for one of its own.
            false if picked.item.changed > target.token_base => {
                "they are newer than this cluster; restore into a new cluster instead"
            }
            true | false => {
                say!(
                    "palisade: kept the job {job} as it is, because it was changed or deleted after the backup"
                );
                return;
            }
        };
        self.leave_out(
            picked.item.name(),
            format!("could not merge the keys of the job {job}, because {cause}"),
        );
    }

    pub(crate) fn to_text(&self) -> String {
        let rows = self.counts.iter().map(|(kind, Counts { restored, unchanged, newer_kept, refused })| {
            std::iter::once(kind.replace('_', " "))
                .chain([restored, unchanged, newer_kept, refused].map(u64::to_string))
        });
        let mut lines = vec![table(&["ITEMS", "RESTORED", "UNCHANGED", "NEWER KEPT", "REFUSED"], rows)];
        // An old backup revives access that was revoked since, so the admin must see who gets it.
        if !self.access_restored.is_empty() {
            lines.push(format!(
                "These principals have access again, as in a backup whose last change is {} old: {}",
                self.age,
                self.access_restored.join(", ")
            ));
        }
        lines.push(
            "Sessions and locks are not restored. Their holders acquire again and get higher tokens."
                .to_owned(),
        );
        lines.join("\n")
    }

    pub(crate) fn to_json(&self) -> Value {
        let left_out: Vec<&String> = self.left_out.values().collect();
        json!({ "items": self.counts, "access_restored": self.access_restored, "left_out": left_out })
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
