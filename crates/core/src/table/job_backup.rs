//! Backs up and restores what a job has besides its checkpoint, from cluster version 7 on. Runs are history, and aren't included.

use std::sync::Arc;

use super::LockTable;
use crate::command::{BackupItem, ItemName, ItemValue, JobPart, JobState};
use crate::ids::{LockName, Slot};
use crate::job_timeline::JobTimeline;
use crate::jobs::OlderKey;
use crate::reply::{BadArgument, Refusal, RestoreResult};

impl JobPart {
    /// Maximum number of keys in one part, so that it fits into a log entry.
    pub const KEYS_MAX: usize = 2_000;
}

impl LockTable {
    /// Returns the items that follow this item in a backup. There are none unless it is a checkpoint with a list of keys.
    pub fn job_backup_items(&self, name: &ItemName) -> Vec<BackupItem> {
        let ItemName::Checkpoint(lock, Slot(0)) = name else { return Vec::new() };
        if !self.has_job_timelines() || self.record(lock).is_none() {
            return Vec::new();
        }
        let changed = self.last_change(name).number;
        let keys: Vec<OlderKey> =
            self.jobs.get(lock).iter().flat_map(|job| &job.older_keys).copied().collect();
        let keys = keys.chunks(JobPart::KEYS_MAX).map(|keys| JobPart::OlderKeys(keys.to_vec()));
        let parts = [JobPart::State(self.job_state(lock, changed))].into_iter().chain(keys);
        parts.map(|part| BackupItem { changed, value: ItemValue::Job(lock.clone(), part) }).collect()
    }

    fn job_state(&self, lock: &LockName, record_changed: u64) -> JobState {
        let details = self.job_details(lock);
        let JobTimeline { has_times_of_day, gaps, early_keys, changed } = self.job_timeline(lock);
        JobState {
            changed: changed.number.max(record_changed),
            is_plain: self.has_plain_list(lock),
            schedule: details.options.schedule,
            keeps_keys: details.options.keeps_keys,
            missed: details.missed,
            has_times_of_day,
            gaps,
            early_keys,
        }
    }

    /// Call this before a restore replaces a checkpoint. The job may have been deleted and recreated between two backups, so
    /// nothing from the older one may stay.
    pub(super) fn forget_restored_job(&mut self, lock: &LockName, slot: Slot) {
        if slot == Slot(0) && self.has_job_timelines() && self.jobs.get(lock).is_some() {
            Arc::make_mut(&mut self.jobs).remove(lock);
        }
    }

    /// Restores a part of a job whose checkpoint comes from the same backup.
    pub(super) fn restore_job(&mut self, lock: &LockName, part: &JobPart) -> Result<RestoreResult, Refusal> {
        if !self.has_job_timelines() || self.record(lock).is_none() {
            return Err(Refusal::BadArgument(BadArgument::JobWithoutRecord));
        }
        let has_changed = match part {
            JobPart::State(state) => self.restore_job_state(lock, state),
            JobPart::OlderKeys(keys) => Arc::make_mut(&mut self.jobs).restore_keys(lock, keys),
        };
        Ok(if has_changed { RestoreResult::Restored } else { RestoreResult::Unchanged })
    }

    /// Returns whether anything has changed. If an invocation came between the checkpoint and this part, its schedule stays, and
    /// the backup only adds what that invocation left out.
    fn restore_job_state(&mut self, lock: &LockName, state: &JobState) -> bool {
        let before = (self.job_details(lock), self.job_timeline(lock));
        let (mut details, mut timeline) = before.clone();
        let changed = self.restored_change(state.changed);
        let job = Arc::make_mut(&mut self.jobs).entry(lock);
        if changed > timeline.changed {
            job.is_plain = state.is_plain;
            details.options.schedule = None;
            details.missed = state.missed;
            timeline.gaps.clone_from(&state.gaps);
            timeline.changed = changed;
        }
        details.options.schedule = details.options.schedule.or_else(|| state.schedule.clone());
        details.options.keeps_keys |= state.keeps_keys;
        // These two change only with the checkpoint.
        timeline.has_times_of_day = state.has_times_of_day;
        timeline.early_keys.clone_from(&state.early_keys);
        (job.details, job.timeline) = (Some(details.clone()), Some(timeline.clone()));
        (details, timeline) != before
    }
}
