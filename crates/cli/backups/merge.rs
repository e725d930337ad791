//! Picks the newest version of each item from several backups. If a restore sent the files one after another instead, an older file
//! could briefly restore an access token that a newer file revokes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::anyhow;
use palisade_core::command::{BackupItem, ItemName, ItemValue, JobPart};
use palisade_core::ids::{LockName, Slot, WallTime};
use palisade_core::runs::parse_record;
use palisade_proto::convert::backup::Line;
use palisade_proto::v1;

use super::file;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// An item and its line in the file.
type Saved = (BackupItem, String);

/// One version of an item. A checkpoint and its job always come from the same file, because keys move between them.
struct Version {
    saved: Saved,
    job: Vec<Saved>,
    /// The last token of the file.
    taken_at: u64,
    incarnation: String,
}

impl Version {
    fn rank(&self) -> (u64, bool, u64) {
        (self.saved.0.changed, !self.job.is_empty(), self.taken_at)
    }

    /// Returns the lock if the item is the record of a job.
    fn job_lock(&self) -> Option<&LockName> {
        let ItemValue::Checkpoint(lock, Slot(0), Some(checkpoint)) = &self.saved.0.value else { return None };
        let is_plain = |(item, _): &Saved| matches!(&item.value, ItemValue::Job(_, JobPart::State(state)) if state.is_plain);
        parse_record(checkpoint.data.as_bytes()).filter(|_| !self.job.iter().any(is_plain)).map(|_| lock)
    }
}

/// An item to restore, and what its result means.
pub(crate) struct Picked {
    pub(crate) item: BackupItem,
    /// The lock of the job that the item belongs to, if any.
    pub(crate) job: Option<LockName>,
    /// The item comes from a backup of the running incarnation.
    pub(crate) is_own: bool,
}

/// For each item, its newest version in each incarnation, the newest first.
#[derive(Default)]
pub(crate) struct Merged(BTreeMap<ItemName, Vec<Version>>);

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
            let job = jobs.remove(&(saved.0.name(), saved.0.changed)).unwrap_or_default();
            self.add(Version {
                saved,
                job,
                taken_at: header.last_token,
                incarnation: header.incarnation.clone(),
            });
        }
        if let Some((name, _)) = jobs.keys().next() {
            let error = anyhow!("cannot use {}: it has a job without {name}", path.display());
            return Err(Failure::new(Exit::NO, error));
        }
        Ok(header)
    }

    fn add(&mut self, version: Version) {
        // Most items have one version, and a backup can have millions.
        let versions = self.0.entry(version.saved.0.name()).or_insert_with(|| Vec::with_capacity(1));
        match versions.iter_mut().find(|other| other.incarnation == version.incarnation) {
            Some(other) if other.rank() < version.rank() => *other = version,
            Some(_) => {}
            None => versions.push(version),
        }
        versions.sort_by_key(|version| Reverse(version.rank()));
    }

    /// Keeps only the checkpoints of jobs, for a cluster that can't restore more. Returns the jobs that have lost a part.
    pub(crate) fn remove_jobs(&mut self) -> Vec<LockName> {
        let mut locks = Vec::new();
        for version in self.0.values_mut().flatten().filter(|version| !version.job.is_empty()) {
            locks.extend(version.job_lock().cloned());
            version.job.clear();
        }
        locks
    }

    /// Returns the locks whose checkpoints are lists of keys without the rest of a job.
    pub(crate) fn incomplete_jobs(&self) -> Vec<&LockName> {
        let newest = self.0.values().filter_map(|versions| versions.first());
        newest.filter(|version| version.job.is_empty()).filter_map(Version::job_lock).collect()
    }

    /// Returns the items and their lines in the order in which to restore them into this incarnation. Principals come last.
    pub(crate) fn into_lines(self, incarnation: &str) -> (Vec<Picked>, Vec<String>) {
        let lines = |version: Version| {
            let job = version.job_lock().cloned();
            let is_own = version.incarnation == incarnation;
            let saved = [version.saved].into_iter().chain(version.job);
            saved.map(move |(item, line)| (Picked { item, job: job.clone(), is_own }, line))
        };
        self.0.into_values().flat_map(to_restore).flat_map(lines).unzip()
    }
}

/// Returns the newest version. For a job, those of earlier incarnations follow, so that the cluster merges their keys. The job may
/// have started anew in an incarnation into which nobody had restored it.
fn to_restore(mut versions: Vec<Version>) -> Vec<Version> {
    versions.dedup_by_key(|version| version.saved.0.changed);
    let jobs = versions.iter().take_while(|version| version.job_lock().is_some()).count();
    versions.truncate(jobs.max(1));
    versions
}
