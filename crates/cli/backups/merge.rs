//! Picks the newest version of each item from several backups. If a restore sent the files one after another instead, an older file
//! could briefly restore an access token that a newer file revokes.

use std::collections::BTreeMap;
use std::path::Path;

use palisade_core::command::{BackupItem, ItemName, ItemValue};
use palisade_core::ids::{LockName, Slot, WallTime};
use palisade_core::runs::parse_record;
use palisade_proto::convert::backup::Line;
use palisade_proto::v1;

use super::file;
use crate::exit::failure::Failure;

/// An item and its line in the file.
type Saved = (BackupItem, String);

/// One version of an item. A checkpoint and its job always come from the same file, because keys move between them.
struct Version {
    saved: Saved,
    job: Vec<Saved>,
    /// The last token of the file.
    taken_at: u64,
}

impl Version {
    fn rank(&self) -> (u64, bool, u64) {
        (self.saved.0.changed, !self.job.is_empty(), self.taken_at)
    }
}

#[derive(Default)]
pub(crate) struct Merged(BTreeMap<ItemName, Version>);

impl Merged {
    /// Adds a file, and returns its header. Ended holds aren't restored, so they don't stay in memory.
    pub(crate) fn add_file(&mut self, path: &Path) -> Result<v1::BackupHeader, Failure> {
        let mut items = Vec::new();
        let mut jobs = BTreeMap::<(ItemName, u64), Vec<Saved>>::new();
        let header = file::read(path, |line: Line| {
            let Ok(Some(item)) = line.to_item(WallTime(0)) else { return };
            let is_job = matches!(item.value, ItemValue::Job(..));
            let list = if is_job { jobs.entry((item.name(), item.changed)).or_default() } else { &mut items };
            list.push((item, line.to_json()));
        })?;
        for saved in items {
            let name = saved.0.name();
            let job = jobs.remove(&(name.clone(), saved.0.changed)).unwrap_or_default();
            let version = Version { saved, job, taken_at: header.last_token };
            if self.0.get(&name).is_none_or(|other| other.rank() < version.rank()) {
                self.0.insert(name, version);
            }
        }
        Ok(header)
    }

    pub(crate) fn has_jobs(&self) -> bool {
        self.0.values().any(|version| !version.job.is_empty())
    }

    /// Keeps only the checkpoints of jobs, for a cluster that can't restore more.
    pub(crate) fn remove_jobs(&mut self) {
        self.0.values_mut().for_each(|version| version.job.clear());
    }

    /// Returns the locks whose checkpoints are lists of keys without the rest of a job.
    pub(crate) fn incomplete_jobs(&self) -> Vec<&LockName> {
        let alone = self.0.values().filter(|version| version.job.is_empty());
        alone
            .filter_map(|version| {
                let ItemValue::Checkpoint(lock, Slot(0), Some(checkpoint)) = &version.saved.0.value else {
                    return None;
                };
                parse_record(checkpoint.data.as_bytes()).map(|_| lock)
            })
            .collect()
    }

    /// Returns the items and their lines in the order in which to restore them. Principals come last.
    pub(crate) fn into_lines(self) -> (Vec<BackupItem>, Vec<String>) {
        self.0.into_values().flat_map(|version| [version.saved].into_iter().chain(version.job)).unzip()
    }
}
