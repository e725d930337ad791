//! Remembers what must outlast the runs and the record of a job: its last results, and its older keys (docs/internals/spec.md,
//! section 10). A job stays here for as long as its checkpoint, so the limit of the checkpoints bounds their number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{LockName, WallTime};
use crate::job_details::JobDetails;
use crate::job_timeline::JobTimeline;
use crate::recurring::{at_other_hours, can_recur, lacks_year, may_be_date};
use crate::runs::Run;

/// Maximum number of older keys of one job: more than a year of hourly runs.
const KEYS_PER_JOB_MAX: usize = 10_000;
/// Maximum number of older keys of all jobs. They use 8 MB.
const KEYS_MAX: u64 = 500_000;
/// A key that can recur is forgotten after this time. The number of a minute returns 28 min after it has left a record of 32.
const RECURRING_KEPT_US: u64 = 15 * 60 * 1_000_000;

/// The last results of a job.
#[derive(Clone, Copy, Debug)]
pub struct JobSummary<'a> {
    pub lock: &'a LockName,
    /// The last run that has ended and wasn't skipped.
    pub last_run: Option<&'a Run>,
    pub last_success: Option<&'a Run>,
}

impl JobSummary<'_> {
    pub fn has_failed(&self) -> bool {
        self.last_run.is_some_and(|run| !run.is_success())
    }
}

/// A lock whose checkpoint is a list of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    /// The list has changed in a way in which no record does, so it is a user's own checkpoint.
    pub(crate) is_plain: bool,
    pub(crate) last_run: Option<Run>,
    /// The last run that has recorded its key, even if it was cut short.
    pub(crate) last_success: Option<Run>,
    /// The keys that have left the record, the oldest first.
    pub(crate) older_keys: VecDeque<OlderKey>,
    /// `None` until the job starts in cluster version 6. Stored apart from the fields above (`table/stored.rs`).
    #[serde(skip)]
    pub(crate) details: Option<JobDetails>,
    /// The same for cluster version 7.
    #[serde(skip)]
    pub(crate) timeline: Option<JobTimeline>,
}

/// A key that has left the record of its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OlderKey {
    pub hash: u64,
    pub left_at: WallTime,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Jobs {
    by_lock: BTreeMap<LockName, Arc<Job>>,
    /// The jobs that have older keys, by their number.
    by_key_count: BTreeSet<(u64, LockName)>,
    key_count: u64,
}

/// The time by which older keys age.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyClock {
    /// In cluster version 5: the highest time in any entry. It stands still after a leader's clock was ahead.
    Highest(WallTime),
    /// The time of the entry that is being applied.
    OfEntry(WallTime),
    /// Like `OfEntry`, for a job whose keys such as `202701` are dates.
    ExceptDates(WallTime),
}

impl KeyClock {
    pub(crate) fn now(self) -> WallTime {
        let (Self::Highest(now) | Self::OfEntry(now) | Self::ExceptDates(now)) = self;
        now
    }

    fn has_expired(self, key: &str, left_at: WallTime) -> bool {
        match self {
            Self::Highest(now) => lacks_year(key) && now.0.saturating_sub(left_at.0) >= RECURRING_KEPT_US,
            // If the key has left in the future, that clock was wrong. The key must not stay until then.
            Self::OfEntry(now) => can_recur(key) && now.0.abs_diff(left_at.0) >= RECURRING_KEPT_US,
            Self::ExceptDates(now) => {
                !may_be_date(key, left_at) && Self::OfEntry(now).has_expired(key, left_at)
            }
        }
    }
}

impl Jobs {
    pub(crate) fn get(&self, lock: &LockName) -> Option<&Job> {
        self.by_lock.get(lock).map(Arc::as_ref)
    }

    pub(crate) fn details(&self, lock: &LockName) -> Option<&JobDetails> {
        self.get(lock)?.details.as_ref()
    }

    pub(crate) fn timeline(&self, lock: &LockName) -> Option<&JobTimeline> {
        self.get(lock)?.timeline.as_ref()
    }

    pub(crate) fn locks(&self) -> impl Iterator<Item = &LockName> {
        self.by_lock.keys()
    }

    pub(crate) fn entry(&mut self, lock: &LockName) -> &mut Job {
        Arc::make_mut(self.by_lock.entry(lock.clone()).or_default())
    }

    pub(crate) fn remove(&mut self, lock: &LockName) {
        self.forget_keys(lock);
        self.by_lock.remove(lock);
    }

    pub(crate) fn forget_keys(&mut self, lock: &LockName) {
        self.change_keys(lock, VecDeque::clear);
    }

    /// Keeps a key that has left the record. At the limit, the job with the most keys loses its oldest.
    pub(crate) fn keep_key(&mut self, lock: &LockName, key: &str, now: WallTime) {
        self.keep(lock, OlderKey { hash: hash(key), left_at: now });
    }

    /// Adds the keys of a backup, and returns whether the job lacked any of them.
    pub(crate) fn restore_keys(&mut self, lock: &LockName, keys: &[OlderKey]) -> bool {
        let known: BTreeSet<u64> = self.entry(lock).older_keys.iter().map(|older| older.hash).collect();
        let missing: Vec<&OlderKey> = keys.iter().filter(|older| !known.contains(&older.hash)).collect();
        missing.iter().for_each(|older| self.keep(lock, **older));
        !missing.is_empty()
    }

    /// Returns the keys of a backup's record that the job has neither in its own `record` nor among its older keys.
    pub(crate) fn unknown_keys(
        &self,
        lock: &LockName,
        record: &[String],
        mut keys: Vec<String>,
    ) -> Vec<String> {
        let mut known = self.known_hashes(lock, record);
        keys.retain(|key| known.insert(hash(key)));
        keys
    }

    /// Adds the older keys of a backup to a job that has newer ones, and returns whether it has gained any. At a limit, the keys
    /// that left the record first are dropped, so that an old backup can't push out the job's latest keys.
    pub(crate) fn merge_keys(&mut self, lock: &LockName, record: &[String], keys: &[OlderKey]) -> bool {
        let mut known = self.known_hashes(lock, record);
        let mut merged: Vec<OlderKey> =
            keys.iter().copied().filter(|older| known.insert(older.hash)).collect();
        if merged.is_empty() {
            return false;
        }
        let before = self.entry(lock).older_keys.clone();
        merged.extend(&before);
        merged.sort_by_key(|older| older.left_at);
        self.forget_keys(lock);
        merged.into_iter().for_each(|older| self.keep(lock, older));
        self.entry(lock).older_keys != before
    }

    fn known_hashes(&self, lock: &LockName, record: &[String]) -> BTreeSet<u64> {
        let older = self.get(lock).into_iter().flat_map(|job| &job.older_keys).map(|older| older.hash);
        older.chain(record.iter().map(|key| hash(key))).collect()
    }

    /// Returns whether the job has an older key such as `192701` for the key `202701`. That shows times of day among the keys from
    /// before cluster version 7, of which only the hashes are known.
    pub(crate) fn has_key_at_other_hour(&self, lock: &LockName, key: &str, now: WallTime) -> bool {
        let wanted: BTreeSet<u64> = at_other_hours(key, now).iter().map(|other| hash(other)).collect();
        let is_wanted = |older: &OlderKey| wanted.contains(&older.hash);
        !wanted.is_empty() && self.get(lock).is_some_and(|job| job.older_keys.iter().any(is_wanted))
    }

    fn keep(&mut self, lock: &LockName, key: OlderKey) {
        self.change_keys(lock, |keys| {
            if keys.len() >= KEYS_PER_JOB_MAX {
                keys.pop_front();
            }
            keys.push_back(key);
        });
        if self.key_count > KEYS_MAX
            && let Some((_, longest)) = self.by_key_count.last().cloned()
        {
            self.change_keys(&longest, VecDeque::pop_front);
        }
    }

    /// Removes an older key, and returns whether it counts as done.
    pub(crate) fn take_key(&mut self, lock: &LockName, key: &str, clock: KeyClock) -> bool {
        let wanted = hash(key);
        let position =
            self.get(lock).and_then(|job| job.older_keys.iter().rposition(|older| older.hash == wanted));
        let taken = position.and_then(|position| self.change_keys(lock, |keys| keys.remove(position)));
        let keeps_keys = self.details(lock).is_some_and(|details| details.options.keeps_keys);
        taken.is_some_and(|older| keeps_keys || !clock.has_expired(key, older.left_at))
    }

    fn change_keys<T>(&mut self, lock: &LockName, change: impl FnOnce(&mut VecDeque<OlderKey>) -> T) -> T {
        let keys = &mut self.entry(lock).older_keys;
        let before = keys.len() as u64;
        let result = change(keys);
        let after = keys.len() as u64;
        keys.shrink_to(2 * keys.len());
        self.key_count = (self.key_count + after).saturating_sub(before);
        self.by_key_count.remove(&(before, lock.clone()));
        if after > 0 {
            self.by_key_count.insert((after, lock.clone()));
        }
        result
    }
}

/// FNV-1a with 64 bits. The hashes are stored, so this must never change.
fn hash(key: &str) -> u64 {
    key.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_without_a_year_expire() {
        let (mut jobs, lock) = (Jobs::default(), LockName::new("job").unwrap());
        let mut is_kept = |key, age| {
            jobs.keep_key(&lock, key, WallTime(0));
            jobs.take_key(&lock, key, KeyClock::OfEntry(WallTime(age)))
        };
        for key in ["02:30", "2030", "20:30:00", "Mon-14", "52", "12-31"] {
            assert!(is_kept(key, RECURRING_KEPT_US - 1) && !is_kept(key, RECURRING_KEPT_US), "{key}");
        }
        for key in ["2027-01", "2027-W05", "20270131", "1999-12-31", "31.01.2027", "1798761600"] {
            assert!(is_kept(key, u64::MAX), "{key}");
        }
    }

    #[test]
    fn merged_keys_push_out_no_newer_ones() {
        let (mut jobs, lock) = (Jobs::default(), LockName::new("job").unwrap());
        (1..KEYS_PER_JOB_MAX).for_each(|key| jobs.keep_key(&lock, &key.to_string(), WallTime(9)));
        let saved = ["oldest", "older"].map(|key| OlderKey { hash: hash(key), left_at: WallTime(1) });
        assert_eq!([(); 2].map(|()| jobs.merge_keys(&lock, &[], &saved)), [true, false]);
        let kept =
            ["oldest", "older", "1"].map(|key| jobs.take_key(&lock, key, KeyClock::OfEntry(WallTime(9))));
        assert_eq!(kept, [false, true, true]);
    }

    #[test]
    fn the_jobs_with_the_most_keys_lose_their_oldest() {
        let (mut jobs, now) = (Jobs::default(), WallTime(0));
        let clock = KeyClock::OfEntry(now);
        let lock = |number: u64| LockName::new(&format!("job/{number}")).unwrap();
        jobs.keep_key(&lock(0), "rare", now);
        for busy in (1..=51).map(lock) {
            (0..=KEYS_PER_JOB_MAX).for_each(|key| jobs.keep_key(&busy, &key.to_string(), now));
            assert!(!jobs.take_key(&busy, "0", clock));
        }
        assert_eq!(jobs.by_lock.values().map(|job| job.older_keys.len() as u64).sum::<u64>(), KEYS_MAX);
        assert!(jobs.take_key(&lock(0), "rare", clock) && jobs.take_key(&lock(1), "500", clock));
    }
}
