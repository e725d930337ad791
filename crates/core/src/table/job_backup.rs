//! Backs up and restores what a job has besides its checkpoint, from cluster version 7 on. Runs are history, and aren't included.

use std::sync::Arc;

use serde_json::json;

use super::LockTable;
use super::jobs::RECORD_KEYS_MAX;
use crate::command::{BackupItem, ClusterVersion, ItemName, ItemValue, JobPart, JobState};
use crate::ids::{LockName, Slot, WallTime};
use crate::job_timeline::{EARLY_KEYS_MAX, JobTimeline};
use crate::jobs::OlderKey;
use crate::payload::{Checkpoint, Payload};
use crate::reply::{BadArgument, Refusal, RestoreResult};
use crate::runs::parse_record;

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

    /// Handles an item of which the table has a newer version. From cluster version 8 on, a job gains what keeps the backup's
    /// finished runs from repeating, because it may have run here before the restore.
    pub(super) fn merge_into_job(
        &mut self,
        item: &BackupItem,
        now: WallTime,
    ) -> Result<RestoreResult, Refusal> {
        let ItemName::Checkpoint(lock, Slot(0)) = item.name() else { return Ok(RestoreResult::NewerKept) };
        let Some(record) = self.record(&lock).filter(|_| self.can_merge(&lock, item)) else {
            return Ok(RestoreResult::NewerKept);
        };
        let has_changed = match &item.value {
            ItemValue::Checkpoint(_, _, Some(saved)) => {
                let Some(keys) = parse_record(saved.data.as_bytes()) else {
                    return Ok(RestoreResult::NewerKept);
                };
                self.merge_record(&lock, &record, keys, now)?
            }
            ItemValue::Job(_, JobPart::State(state)) if !state.is_plain => self.merge_job_state(&lock, state),
            ItemValue::Job(_, JobPart::OlderKeys(keys)) => {
                Arc::make_mut(&mut self.jobs).merge_keys(&lock, &record, keys)
            }
            ItemValue::Checkpoint(_, _, None)
            | ItemValue::Job(_, JobPart::State(_))
            | ItemValue::Settings(_)
            | ItemValue::DelayRule(_)
            | ItemValue::Principal(..) => return Ok(RestoreResult::NewerKept),
        };
        Ok(if has_changed { RestoreResult::Restored } else { RestoreResult::Unchanged })
    }

    fn can_merge(&self, lock: &LockName, item: &BackupItem) -> bool {
        // The job has been in that state in this incarnation, so whatever it lacks now was deleted or has expired.
        let is_own_past = item.changed > self.header.token_base.get()
            && item.changed < self.last_change(&item.name()).number
            && !self.was_skipped(item.changed);
        self.header.version >= ClusterVersion::HAS_EPOCHS && !is_own_past && !self.has_plain_list(lock)
    }

    /// Puts the keys that the job lacks before those of its record, and returns whether there were any. What doesn't fit becomes
    /// older keys. The checkpoint keeps its version, so a backup still can't replace it.
    fn merge_record(
        &mut self,
        lock: &LockName,
        record: &[String],
        saved: Vec<String>,
        now: WallTime,
    ) -> Result<bool, Refusal> {
        let missing = self.jobs.unknown_keys(lock, record, saved);
        // Until a run has ended, the checkpoint may be a user's own list, which must not change.
        let room =
            if self.job(lock).last_run.is_some() { RECORD_KEYS_MAX.saturating_sub(record.len()) } else { 0 };
        let with_keys_from = |first: usize| {
            let keys = [&missing[first..], record].concat();
            Some((first, Payload::new(json!(keys).to_string().as_bytes()).ok()?))
        };
        let mut older = &missing[..];
        if let Some((first, data)) =
            (missing.len().saturating_sub(room)..missing.len()).find_map(with_keys_from)
        {
            self.extend_record(lock, data)?;
            older = &missing[..first];
        }
        for key in older {
            Arc::make_mut(&mut self.jobs).keep_key(lock, key, now);
        }
        Ok(!missing.is_empty())
    }

    fn extend_record(&mut self, lock: &LockName, data: Payload) -> Result<(), Refusal> {
        let Some(old) = self.first_checkpoint(lock) else { return Ok(()) };
        let new = Checkpoint { data, ..old.clone() };
        let limits = self.slot_memory_limits();
        self.check_checkpoint_usage(&new.owner, lock, Slot(0), &new.data)?;
        self.slot_memories.check_room(lock, Slot(0), Some(&new), limits)?;
        let changed = self.last_change(&ItemName::Checkpoint(lock.clone(), Slot(0)));
        self.slot_memories.save_checkpoint(lock, Slot(0), Some(new), changed, limits);
        Ok(())
    }

    /// Adds what decides how long the merged keys count, and returns whether anything has changed. A newer schedule stays.
    fn merge_job_state(&mut self, lock: &LockName, state: &JobState) -> bool {
        let before = (self.job_details(lock), self.job_timeline(lock));
        let (mut details, mut timeline) = before.clone();
        details.options.schedule = details.options.schedule.or_else(|| state.schedule.clone());
        details.options.keeps_keys |= state.keeps_keys;
        timeline.has_times_of_day |= state.has_times_of_day;
        for key in state.early_keys.iter().rev() {
            if timeline.early_keys.len() < EARLY_KEYS_MAX && !timeline.early_keys.contains(key) {
                timeline.early_keys.insert(0, key.clone());
            }
        }
        let job = Arc::make_mut(&mut self.jobs).entry(lock);
        (job.details, job.timeline) = (Some(details.clone()), Some(timeline.clone()));
        (details, timeline) != before
    }
}
