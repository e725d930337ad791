//! Statistics of the writes that resources have rejected and accepted (docs/internals/spec.md, section 8).
//!
//! Resources send reports with their counts (`rejections.rs`). A *sum* adds up all reported writes of one holder at one
//! resource.
//!
//! The leader adds each report to its own copy of [`Reports`]. From time to time, it copies the changed sums to the lock table
//! through the log. So the number of log entries doesn't depend on the number of reports. No decision depends on these sums.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{ClientName, LockName, ResourceName, WallTime};
use crate::limits::{ACCEPTED_SUMS_MAX, REJECTED_SUMS_MAX};
use crate::rejections::{Refused, RejectedBy, StaleHolder, Writer, Writes};
use crate::token::Token;

/// Maximum size of the changed sums that one command contains for each of the two lists, `rejected` and `accepted`.
/// Twice this size must fit into a log entry.
const CHANGES_BYTES_MAX: usize = 40 << 10;
/// Maximum size of a stored sum without its names.
const SUM_BYTES: usize = 128;

/// The latest sums. There are two lists, so that accepted writes can't push out the rejected ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reports {
    pub rejected: Sums<StaleHolder, Staleness>,
    pub accepted: Sums<Writer, ()>,
}

/// The sums that have changed in the leader's copy of [`Reports`], but not yet in the lock table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportChanges(Reports);

/// One sum for each holder `H` and resource, with details `D`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums<H: Ord, D> {
    by_lock: BTreeMap<LockName, BTreeMap<(H, ResourceName), Sum<D>>>,
    /// Counts the changes of all sums. The leader compares it with that of the lock table to find the sums that it
    /// still has to copy.
    revision: u64,
    /// The number of sums that were removed because of the limit.
    pub forgotten: u64,
    /// The time of the latest write in the removed sums, so the statistics are complete after this time. 0 if no sum
    /// was removed.
    pub known_since: WallTime,
}

/// The writes of one holder at one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sum<D> {
    pub writes: Writes,
    pub details: D,
    /// The value of `Sums::revision` at this sum's latest change. At the limit, the sum with the lowest revision is
    /// removed first. The times of the writes aren't used for this, because clocks can be wrong.
    pub revision: u64,
}

/// How far a stale holder was behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staleness {
    /// The lowest token that the resource would have accepted, according to its latest report.
    pub lowest_accepted: Token,
    /// Whether `lowest_accepted` was the high-water mark or the token floor.
    pub above: RejectedBy,
    /// The largest difference between the lowest accepted token and the holder's token.
    pub gap_max: u64,
}

impl Default for Reports {
    fn default() -> Self {
        Self { rejected: Sums::new(), accepted: Sums::new() }
    }
}

impl Reports {
    /// Adds rejected writes. Returns whether they are the first of this holder at this resource.
    pub fn add_rejected(&mut self, key: (StaleHolder, ResourceName), refused: Refused, at: WallTime) -> bool {
        let Refused { count, lowest_accepted, above } = refused;
        let earlier_gap = self.rejected.get(&key.0.lock, &key).map(|sum| sum.details.gap_max);
        let gap = lowest_accepted.get().saturating_sub(key.0.presented.get());
        let details = Staleness { lowest_accepted, above, gap_max: gap.max(earlier_gap.unwrap_or(0)) };
        self.rejected.add(key.0.lock.clone(), key, Writes { count, ..Writes::one(at) }, details);
        earlier_gap.is_none()
    }

    pub fn add_accepted(&mut self, key: (Writer, ResourceName), writes: Writes) {
        self.accepted.add(key.0.lock.clone(), key, writes, ());
    }

    /// Removes the least recently changed sums beyond the limits. Call it after each report.
    pub fn forget_oldest(&mut self) {
        self.rejected.forget_oldest(REJECTED_SUMS_MAX);
        self.accepted.forget_oldest(ACCEPTED_SUMS_MAX);
    }

    /// Returns the oldest changes that `stored` lacks, as many as fit into a command. `None` if it has all.
    pub fn changes_since(&self, stored: &Self) -> Option<ReportChanges> {
        let rejected = self.rejected.changes_since(&stored.rejected, |holder| holder.client.as_ref());
        let accepted = self.accepted.changes_since(&stored.accepted, |writer| writer.client.as_ref());
        let is_empty = rejected.by_lock.is_empty() && accepted.by_lock.is_empty();
        (!is_empty).then_some(ReportChanges(Self { rejected, accepted }))
    }

    pub(crate) fn apply(&mut self, ReportChanges(changes): &ReportChanges) {
        self.rejected.apply(&changes.rejected, REJECTED_SUMS_MAX);
        self.accepted.apply(&changes.accepted, ACCEPTED_SUMS_MAX);
    }
}

impl<H: Clone + Ord, D: Copy> Sums<H, D> {
    fn new() -> Self {
        Self { by_lock: BTreeMap::new(), revision: 0, forgotten: 0, known_since: WallTime(0) }
    }

    pub fn get(&self, lock: &LockName, key: &(H, ResourceName)) -> Option<&Sum<D>> {
        self.by_lock.get(lock)?.get(key)
    }

    pub fn of_lock(&self, lock: &LockName) -> impl Iterator<Item = (&(H, ResourceName), &Sum<D>)> {
        self.by_lock.get(lock).into_iter().flatten()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&(H, ResourceName), &Sum<D>)> {
        self.by_lock.values().flatten()
    }

    fn add(&mut self, lock: LockName, key: (H, ResourceName), writes: Writes, details: D) {
        self.revision += 1;
        let earlier = self.get(&lock, &key).map_or(Writes { count: 0, ..writes }, |sum| sum.writes);
        let sum = Sum { writes: earlier.plus(writes), details, revision: self.revision };
        self.by_lock.entry(lock).or_default().insert(key, sum);
    }

    fn forget_oldest(&mut self, max: usize) {
        let count: usize = self.by_lock.values().map(BTreeMap::len).sum();
        let Some(last_to_forget) = count.checked_sub(max + 1) else { return };
        let mut revisions: Vec<u64> = self.iter().map(|(_, sum)| sum.revision).collect();
        let newest_forgotten = *revisions.select_nth_unstable(last_to_forget).1;
        self.by_lock.retain(|_, sums| {
            sums.retain(|_, sum| {
                let is_kept = sum.revision > newest_forgotten;
                if !is_kept {
                    self.forgotten += 1;
                    self.known_since = self.known_since.max(sum.writes.last_at);
                }
                is_kept
            });
            !sums.is_empty()
        });
    }

    fn changes_since(&self, stored: &Self, client: fn(&H) -> Option<&ClientName>) -> Self {
        let all = self.by_lock.iter().flat_map(|(lock, sums)| sums.iter().map(move |sum| (lock, sum)));
        let mut changed: Vec<_> = all.filter(|(_, (_, sum))| sum.revision > stored.revision).collect();
        changed.sort_unstable_by_key(|(_, (_, sum))| sum.revision);
        let mut changes = Self { forgotten: self.forgotten, known_since: self.known_since, ..Self::new() };
        let mut bytes = 0;
        for (lock, (key, sum)) in changed {
            // The lock name is stored in `by_lock`, and again in the holder.
            let names =
                [lock.as_str(), lock.as_str(), key.1.as_str(), client(&key.0).map_or("", ClientName::as_str)];
            bytes += SUM_BYTES + names.map(str::len).iter().sum::<usize>();
            if bytes > CHANGES_BYTES_MAX {
                break;
            }
            changes.by_lock.entry(lock.clone()).or_default().insert(key.clone(), *sum);
            changes.revision = sum.revision;
        }
        changes
    }

    /// Replaces sums instead of adding to them, so that a repeated command counts nothing twice.
    fn apply(&mut self, changes: &Self, max: usize) {
        if changes.revision <= self.revision {
            return;
        }
        for (lock, sums) in &changes.by_lock {
            self.by_lock.entry(lock.clone()).or_default().extend(sums.clone());
        }
        self.forget_oldest(max);
        // Take the leader's count of forgotten sums. It also includes the sums that the leader removed before it had
        // copied them to the lock table.
        (self.revision, self.forgotten) = (changes.revision, changes.forgotten);
        self.known_since = self.known_since.max(changes.known_since);
    }
}
