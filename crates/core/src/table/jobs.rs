//! Follows the records of jobs from cluster version 5 on, and lists the jobs. A *record* is the checkpoint with a job's last keys.

use std::sync::Arc;

use serde_json::json;

use super::LockTable;
use crate::command::{ClusterVersion, SetCheckpoint};
use crate::ids::{AcquisitionId, LockName, Principal, Slot, WallTime};
use crate::job_details::JobOptions;
use crate::jobs::JobSummary;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::payload::{Checkpoint, Payload};
use crate::runs::{Label, Outcome, Run, parse_record};

/// The clients keep this number of keys in a record.
pub(super) const RECORD_KEYS_MAX: usize = 32;
/// A client drops no key from a shorter record.
const FULL_RECORD_MIN: usize = 16;
/// A job that could not create its record is listed for this time, because there is no record to delete.
const UNRECORDED_LISTED_US: u64 = 24 * 3_600 * 1_000_000;

impl LockTable {
    /// Returns all jobs, in no particular order. One whose first run hasn't ended has no results.
    pub fn jobs(&self) -> impl Iterator<Item = JobSummary<'_>> {
        let only_in_runs = self.runs.locks().filter(|lock| self.jobs.get(lock).is_none());
        let only_in_runs = only_in_runs.map(|lock| self.job(lock)).filter(|job| {
            let is_recent =
                |run: &Run| self.header.wall_max.0.saturating_sub(run.hold.ended_at.0) < UNRECORDED_LISTED_US;
            let has_record =
                self.first_checkpoint(job.lock).is_some_and(|saved| saved.data.as_bytes().starts_with(b"["));
            has_record || (job.has_failed() && job.last_run.is_some_and(is_recent))
        });
        let is_job =
            |lock: &&LockName| self.jobs.get(lock).is_some_and(|job| !job.is_plain || job.last_run.is_some());
        self.jobs.locks().filter(is_job).map(|lock| self.job(lock)).chain(only_in_runs)
    }

    /// Returns the jobs of which only the keys are known, for example from an older backup. [`jobs`](Self::jobs) leaves them out, because
    /// this reads all checkpoints.
    pub fn jobs_without_runs(&self) -> impl Iterator<Item = JobSummary<'_>> {
        let saved = self
            .slot_memories
            .iter()
            .filter(|(_, slot, (_, memory))| *slot == Slot(0) && memory.checkpoint.is_some());
        let is_unknown =
            |lock: &&LockName| self.jobs.get(lock).is_none() && self.runs.of_lock(lock).next().is_none();
        let unknown = saved.map(|(lock, _, _)| lock).filter(is_unknown);
        unknown.filter(|lock| self.last_key(lock).is_some()).map(|lock| self.job(lock))
    }

    /// Returns the newest key in the record of a job.
    pub fn last_key(&self, lock: &LockName) -> Option<String> {
        self.record(lock).filter(|_| !self.has_plain_list(lock))?.pop()
    }

    /// Returns whether the checkpoint of a lock is a user's own list, although it looks like a record.
    pub fn has_plain_list(&self, lock: &LockName) -> bool {
        self.jobs.get(lock).is_some_and(|job| job.is_plain)
    }

    pub(super) fn remembers_jobs(&self) -> bool {
        self.header.version >= ClusterVersion::REMEMBERS_JOBS
    }

    /// Returns the last results of a lock's job. A lock without a job has none.
    pub fn job<'a>(&'a self, lock: &'a LockName) -> JobSummary<'a> {
        // Earlier releases store a run that was cut short as a success, and all nodes must store the same. So only readers skip it.
        let stored = self.stored_summary(lock);
        let last_success = match stored.last_success {
            Some(run) if !run.is_success() => self.runs.of_lock(lock).find(|run| run.is_success()),
            other => other,
        };
        JobSummary { last_success, ..stored }
    }

    fn stored_summary<'a>(&'a self, lock: &'a LockName) -> JobSummary<'a> {
        if let Some(job) = self.jobs.get(lock).filter(|job| job.last_run.is_some()) {
            return JobSummary {
                lock,
                last_run: job.last_run.as_ref(),
                last_success: job.last_success.as_ref(),
            };
        }
        let last_run = self.runs.of_lock(lock).find(|run| run.outcome != Outcome::Skipped);
        JobSummary {
            lock,
            last_run,
            last_success: self.runs.of_lock(lock).find(|run| run.outcome == Outcome::Done),
        }
    }

    pub(super) fn first_checkpoint(&self, lock: &LockName) -> Option<&Checkpoint> {
        self.slot_memories.get(lock, Slot(0))?.checkpoint.as_ref()
    }

    pub(super) fn record(&self, lock: &LockName) -> Option<Vec<String>> {
        parse_record(self.first_checkpoint(lock)?.data.as_bytes())
    }

    /// Makes a run the last result of its job.
    pub(super) fn remember_result(&mut self, run: &Run) {
        let lock = &run.hold.lock;
        if !self.remembers_jobs() || self.record(lock).is_none() {
            return;
        }
        self.change_details(lock, |details| details.count(run));
        let before = self.stored_summary(lock);
        let last_run = if run.outcome == Outcome::Skipped { before.last_run } else { Some(run) }.cloned();
        let last_success =
            if run.outcome == Outcome::Done { Some(run) } else { before.last_success }.cloned();
        let job = Arc::make_mut(&mut self.jobs).entry(lock);
        job.is_plain = false;
        job.last_run = last_run;
        job.last_success = last_success;
    }

    /// Call this before a checkpoint is saved or deleted. `saved_by` has the holder and the time of the entry, or is
    /// `None` in a restore.
    pub(super) fn follow_record(
        &mut self,
        lock: &LockName,
        slot: Slot,
        new: Option<&Checkpoint>,
        saved_by: Option<(AcquisitionId, WallTime)>,
    ) {
        if slot != Slot(0) || !self.remembers_jobs() {
            return;
        }
        let old = self.record(lock);
        let Some(new) = new.and_then(|new| parse_record(new.data.as_bytes())) else {
            if old.is_some() {
                Arc::make_mut(&mut self.jobs).remove(lock);
                Arc::make_mut(&mut self.runs).forget(lock);
            }
            return;
        };
        let Some((holder, wall)) = saved_by.filter(|_| old.as_ref() != Some(&new)) else { return };
        let is_record =
            self.has_label(holder) || (!self.has_plain_list(lock) && is_next_record(old.as_deref(), &new));
        let now = self.key_clock(wall).now();
        let jobs = Arc::make_mut(&mut self.jobs);
        jobs.entry(lock).is_plain = !is_record;
        if !is_record {
            return jobs.forget_keys(lock);
        }
        for key in old.iter().flatten().take(RECORD_KEYS_MAX).take_while(|key| !new.contains(key)) {
            jobs.keep_key(lock, key, now);
        }
        let (_, options) = JobOptions::split(self.metadata_of(holder));
        let schedule = options.as_ref().and_then(|options| options.schedule.as_ref());
        self.change_timeline(lock, |timeline| {
            timeline.record(&old.unwrap_or_default(), &new, schedule, wall)
        });
        // At the grant of its first start, the job had no record yet.
        if let Some(options) = options {
            self.take_options(lock, options, wall);
        }
    }

    /// Returns a job's new record without its oldest keys, if it has no room to grow. The job has run by now, so a refusal would
    /// make each machine repeat it. The newest key always stays, even if that exceeds a limit.
    pub(super) fn shorten_record(&self, set: &SetCheckpoint, owner: &Principal) -> Option<Payload> {
        if set.slot != Slot(0) || !self.remembers_jobs() || !self.has_label(set.acquisition) {
            return None;
        }
        let old = self.first_checkpoint(&set.lock).filter(|old| old.owner == *owner)?;
        let new = Checkpoint { data: set.checkpoint.clone(), ..old.clone() };
        let room = self.slot_memories.check_room(&set.lock, set.slot, Some(&new), self.slot_memory_limits());
        room.and_then(|()| self.check_checkpoint_usage(owner, &set.lock, set.slot, &new.data)).err()?;
        let keys = parse_record(new.data.as_bytes()).filter(|keys| keys.len() <= RECORD_KEYS_MAX)?;
        let text = |first: usize| json!(keys[first..]).to_string();
        let last = keys.len().checked_sub(1)?;
        let first = (0..last).find(|first| text(*first).len() as u64 <= old.data.size()).unwrap_or(last);
        Payload::new(text(first).as_bytes()).ok()
    }

    fn has_label(&self, id: AcquisitionId) -> bool {
        Label::split(self.metadata_of(id)).1.is_some()
    }

    fn metadata_of(&self, id: AcquisitionId) -> &[u8] {
        self.full_acquisition(id).map_or(&[], |acquisition| acquisition.options.metadata.as_bytes())
    }

    /// Call this when a lock is granted alone, with the metadata of its new holder.
    pub(super) fn begin_run(&mut self, lock: &LockName, metadata: &[u8], wall: WallTime) {
        let (_, Some(label)) = Label::split(metadata) else { return };
        if let (_, Some(options)) = JobOptions::split(metadata)
            && self.record(lock).is_some()
        {
            self.take_options(lock, options, wall);
        }
        self.recall_key(lock, label.key, wall);
    }

    /// Puts the key of a new holder back into the record, if it has left it. So each client skips the run, without knowing of
    /// older keys.
    fn recall_key(&mut self, lock: &LockName, key: &str, wall: WallTime) {
        let clock = self.clock_of_key(lock, key, wall);
        if self.jobs.get(lock).is_none() || !Arc::make_mut(&mut self.jobs).take_key(lock, key, clock) {
            return;
        }
        let Some(mut keys) = self.record(lock).filter(|keys| keys.iter().all(|done| done != key)) else {
            return;
        };
        let Some(memory) = self.slot_memories.get(lock, Slot(0)).cloned() else { return };
        let count = keys.len();
        keys.insert(0, key.to_owned());
        while keys.len() > 2 && (keys.len() > count || json!(keys).to_string().len() > PAYLOAD_BYTES_MAX) {
            Arc::make_mut(&mut self.jobs).keep_key(lock, &keys.remove(1), clock.now());
        }
        let Ok(data) = Payload::new(json!(keys).to_string().as_bytes()) else { return };
        let checkpoint = memory.checkpoint.map(|checkpoint| Checkpoint { data, ..checkpoint });
        let limits = self.slot_memory_limits();
        self.slot_memories.save_checkpoint(lock, Slot(0), checkpoint, memory.checkpoint_changed, limits);
    }
}

/// Returns whether a list changes as a record does: it begins empty, gains one key at a time, and loses keys only when it is full.
fn is_next_record(old: Option<&[String]>, new: &[String]) -> bool {
    match (old, new.split_last()) {
        (None, added) => added.is_none(),
        (Some(old), Some((_, kept))) => old == kept || (kept.len() >= FULL_RECORD_MIN && old.ends_with(kept)),
        (Some(_), None) => false,
    }
}
