//! Finds the late writes that resources have *accepted*.
//!
//! A sum of accepted writes has the times of a holder's first and last write at one resource. A holder wrote late if its last
//! write follows the first write with a higher token for the same slot. Those two sums are the *evidence*.
//!
//! Only the sums are replicated, so a new leader derives its list from them again. A busy resource would push the evidence out
//! of the sums within seconds, so [`LateWrites::keep_evidence`] makes it look recently changed.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use palisade_core::history::History;
use palisade_core::ids::{LockName, ResourceName, Slot, WallTime};
use palisade_core::limits::{ACCEPTED_SUMS_MAX, REPORTED_HOLDERS_MAX};
use palisade_core::rejections::{Writer, Writes};
use palisade_core::reports::Reports;
use palisade_core::token::Token;
use palisade_proto::v1;

/// The processes that report for one resource can have different clocks, so after a normal release, the writes of two holders may
/// seem to overlap by this many microseconds. After a lost lock, any overlap counts. `ui/story.js` draws timelines by the same rule.
const CLOCK_TOLERANCE_US: u64 = 5_000_000;
/// Maximum number of remembered late writers. Their evidence takes at most an eighth of the sums.
const LATE_WRITES_MAX: usize = 256;
/// Evidence is refreshed after this many changes of other sums. That leaves room for one more report and one refresh.
const REFRESH_AFTER: u64 = (ACCEPTED_SUMS_MAX - 2 * LATE_WRITES_MAX - 2 * REPORTED_HOLDERS_MAX) as u64;

type Key = (Writer, ResourceName);

struct LateWrite {
    last_at: WallTime,
    /// The first writer with a higher token.
    newer: Writer,
    newer_at: WallTime,
}

/// The holders whose late writes a resource has accepted.
#[derive(Default)]
pub(super) struct LateWrites {
    by_writer: BTreeMap<Key, LateWrite>,
    /// The last write of the latest holder that was dropped at the limit. Its sums can outlast it, and must not count again.
    forgotten_until: WallTime,
}

impl LateWrites {
    /// Searches the sums of these locks, and returns the late writes that weren't known yet.
    pub(super) fn search(
        &mut self,
        locks: &BTreeSet<LockName>,
        reports: &Reports,
        history: &History,
    ) -> Vec<v1::AcceptedLateWrite> {
        let lost = OnceCell::new();
        let was_lost = |writer: &Writer| {
            let lost = lost.get_or_init(|| lost_holds(history, locks));
            lost.contains(&(writer.lock.clone(), writer.slot, writer.token))
        };
        let mut found = Vec::new();
        for (key, write) in locks.iter().flat_map(|lock| overlaps(reports, lock)) {
            let known_until = self.by_writer.get(key).map_or(self.forgotten_until, |known| known.last_at);
            let is_beyond_tolerance = write.last_at.0 - write.newer_at.0 > CLOCK_TOLERANCE_US;
            if write.last_at > known_until && (is_beyond_tolerance || was_lost(&key.0)) {
                found.push(to_proto(key, &write));
                self.by_writer.insert(key.clone(), write);
            }
        }
        self.forget_oldest();
        found
    }

    fn forget_oldest(&mut self) {
        let Some(excess @ 1..) = self.by_writer.len().checked_sub(LATE_WRITES_MAX) else { return };
        let by_age: BTreeSet<_> =
            self.by_writer.iter().map(|(key, write)| (write.last_at, key.clone())).collect();
        for (last_at, key) in by_age.into_iter().take(excess) {
            self.by_writer.remove(&key);
            self.forgotten_until = self.forgotten_until.max(last_at);
        }
    }

    /// Adds zero writes to each sum of the evidence that would soon be forgotten. `revision` is that of the newest sum.
    pub(super) fn keep_evidence(&self, reports: &mut Reports, revision: u64) {
        for ((writer, resource), write) in &self.by_writer {
            for writer in [writer, &write.newer] {
                let key = (writer.clone(), resource.clone());
                let Some(sum) = reports.accepted.get(&writer.lock, &key) else { continue };
                if sum.revision + REFRESH_AFTER <= revision {
                    reports.add_accepted(key, Writes { count: 0, ..sum.writes });
                }
            }
        }
    }

    /// Returns the time of the latest late write, or 0 if there is none.
    pub(super) fn latest(&self) -> WallTime {
        self.by_writer.values().map(|write| write.last_at).max().unwrap_or_default()
    }

    pub(super) fn list(&self) -> Vec<v1::AcceptedLateWrite> {
        self.by_writer.iter().map(|(key, write)| to_proto(key, write)).collect()
    }
}

fn lost_holds(history: &History, locks: &BTreeSet<LockName>) -> BTreeSet<(LockName, Slot, Token)> {
    let holds = history.expired().filter(|hold| locks.contains(&hold.lock));
    holds.map(|hold| (hold.lock.clone(), hold.slot, hold.token)).collect()
}

/// Returns the writers of a lock whose last write follows a write with a higher token.
fn overlaps<'a>(reports: &'a Reports, lock: &'a LockName) -> Vec<(&'a Key, LateWrite)> {
    // The sums are ordered by slot and token. Shared holders have the same token, and can't overtake each other.
    let sums: Vec<_> = reports.accepted.of_lock(lock).collect();
    let tenures = sums.chunk_by(|((a, _), _), ((b, _), _)| (a.slot, a.token) == (b.slot, b.token));
    let mut first_newer: BTreeMap<(Slot, &ResourceName), (WallTime, &Writer)> = BTreeMap::new();
    let mut found = Vec::new();
    for tenure in tenures.rev() {
        for &(key @ (writer, resource), sum) in tenure {
            if let Some(&(newer_at, newer)) = first_newer.get(&(writer.slot, resource))
                && newer_at < sum.writes.last_at
            {
                found.push((key, LateWrite { last_at: sum.writes.last_at, newer: newer.clone(), newer_at }));
            }
        }
        for &((writer, resource), sum) in tenure {
            let own = (sum.writes.first_at, writer);
            let first = first_newer.entry((writer.slot, resource)).or_insert(own);
            *first = own.min(*first);
        }
    }
    found
}

fn to_proto((writer, resource): &Key, write: &LateWrite) -> v1::AcceptedLateWrite {
    v1::AcceptedLateWrite {
        resource: resource.as_str().to_owned(),
        lock: writer.lock.as_str().to_owned(),
        slot: writer.slot.0,
        token: writer.token.get(),
        client: writer.client.as_ref().map_or("", |client| client.as_str()).to_owned(),
        last_at_us: write.last_at.0,
        newer_token: write.newer.token.get(),
        newer_at_us: write.newer_at.0,
    }
}
