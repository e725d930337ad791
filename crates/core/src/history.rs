//! The history of ended holds (docs/internals/spec.md, section 10).
//!
//! There are two lists of limited length. The list `expired` contains all holds that were lost: they expired, were
//! overdue, or were ended by an admin. These are the end reasons that start a lock-delay. The list `others`
//! contains the holds that ended normally.
//!
//! The lists are separate, so that frequent releases can't push the lost holds out of the history. An admin needs the
//! lost holds after an incident, because they show where two holders may have worked at the same time.
//!
//! Each list has the latest holds of all locks (`ring`). From cluster version 6 on, a hold that leaves them can stay as one of the
//! last holds of its own lock (`older`), and a lost hold keeps its next holder (`successors`).
//!
//! A list remembers up to where it has forgotten holds, its [`Gap`]. So a reader knows that it contains every hold that ended later.

mod lasting;
mod older;
mod ranking;
mod ring;
mod successors;

use std::collections::BTreeSet;
use std::iter::once_with;

use serde::{Deserialize, Serialize};

pub(crate) use self::lasting::Lasting;
use self::older::OlderHolds;
use self::ring::Ring;
use self::successors::Successors;
pub use self::successors::{NextHolder, Successor};
use crate::ids::{AcquisitionId, ClientName, LockName, LogIndex, Millis, Slot, WallTime};
use crate::limits::{HISTORY_EXPIRED_DEFAULT, HISTORY_OTHERS_DEFAULT};
use crate::mode::Mode;
use crate::reply::EndReason;
use crate::token::Token;

/// This many released holds leave the latest ones together. One at a time, each would find the older holds in no CPU cache, and a
/// busy cluster would grant 6 % fewer locks.
const MOVED_TOGETHER: u32 = 2_048;

/// A hold of one slot that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedHold {
    /// A sequence number that both lists share. To get the next page of a lock's history, pass the number of the last
    /// hold of this page as `before` to `of_lock`. Clients see this number plus 1, as the `id` of the hold.
    pub number: u64,
    pub lock: LockName,
    pub slot: Slot,
    pub mode: Mode,
    pub acquisition: AcquisitionId,
    pub client: ClientName,
    /// The token of the tenure.
    pub token: Token,
    /// The wall clock time of the acquire request. It equals `granted_at` if the holder didn't wait.
    pub requested_at: WallTime,
    /// The entry that granted the lock.
    pub grant: LogIndex,
    /// The wall clock time of that entry.
    pub granted_at: WallTime,
    pub ended: EndReason,
    /// The entry that ended the hold.
    pub end: LogIndex,
    /// The wall clock time of that entry.
    pub ended_at: WallTime,
    /// `None` if the hold ended normally.
    pub loss: Option<Box<Loss>>,
}

impl EndedHold {
    /// Returns whether this hold's number is below `number`. `None` is above all numbers.
    fn is_before(&self, number: Option<u64>) -> bool {
        number.is_none_or(|number| self.number < number)
    }
}

/// The circumstances in which a hold was lost. They are for display only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The TTL of the holder's session.
    pub ttl: Millis,
    /// The lock-delay that this hold required.
    pub lock_delay: Millis,
    /// The time from the holder's last renewal to its expiry. `None` if it is unknown, or if the hold didn't expire.
    pub silence: Option<Millis>,
}

/// How many ended holds are remembered. Replicated, and changed by a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySizes {
    /// The limit for the latest holds that were lost.
    pub expired_max: u32,
    /// The limit for the latest holds that ended normally.
    pub others_max: u32,
}

impl Default for HistorySizes {
    fn default() -> Self {
        Self { expired_max: HISTORY_EXPIRED_DEFAULT, others_max: HISTORY_OTHERS_DEFAULT }
    }
}

/// The latest hold that was forgotten. Holds that ended up to this point may be missing. Both fields are 0 if none is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The entry that ended the hold.
    pub end: LogIndex,
    /// The wall clock time of that entry, or a later one.
    pub ended_at: WallTime,
}

impl Gap {
    fn up_to(hold: &EndedHold) -> Self {
        Self { end: hold.end, ended_at: hold.ended_at }
    }

    /// Returns the gap that includes both. A later entry can have an earlier time.
    pub fn join(self, other: Self) -> Self {
        Self { end: self.end.max(other.end), ended_at: self.ended_at.max(other.ended_at) }
    }
}

/// The last ended holds of all locks.
///
/// A clone is cheap, because it shares its data with the original until one of them changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    sizes: HistorySizes,
    /// The sequence number of the next ended hold.
    next: u64,
    expired: Ring,
    others: Ring,
    /// `None` below cluster version 6. The table stores it behind its other fields (`table/stored.rs`).
    #[serde(skip)]
    pub(crate) lasting: Option<Lasting>,
}

/// A page of a lock's history, starting with the newest hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryPage {
    pub holds: Vec<EndedHold>,
    /// True if there are older holds. The next request must name the number of the last hold in this page.
    pub more: bool,
}

impl History {
    /// Builds a history from the holds that started a lock-delay, and from all others. Each list starts with its oldest hold, and
    /// comes with the entry up to which holds were forgotten. `next` is the number of the next hold that ends.
    pub fn from_holds(sizes: HistorySizes, next: u64, lists: [(LogIndex, Vec<EndedHold>); 2]) -> Self {
        let [expired, others] = lists.map(|(removed, holds)| Ring::new(removed, holds));
        Self { sizes, next, expired, others, lasting: None }
    }

    /// Begins to keep older holds and next holders, unless it does so already. `now` is the time of the current entry.
    pub(crate) fn make_lasting(&mut self, now: WallTime) {
        if self.lasting.is_none() {
            let until_now = |gap: Gap| Gap { ended_at: gap.ended_at.min(now), ..gap };
            let gaps = [self.expired.gap(), self.others.gap()].map(until_now);
            self.lasting = Some(Lasting::new(gaps, self.find_successors(|_| true)));
        }
    }

    /// Adds an ended hold and gives it a sequence number.
    pub(crate) fn remember(&mut self, mut hold: EndedHold) {
        hold.number = self.next;
        self.next += 1;
        if let Some(lasting) = &mut self.lasting {
            lasting.note_end(&hold);
        }
        if hold.ended.starts_lock_delay() {
            self.expired.push(hold);
        } else {
            self.others.push(hold);
        }
        if self.expired.len > self.sizes.expired_max as usize
            || self.others.len > self.latest_others_max() as usize
        {
            self.shrink();
        }
    }

    /// Returns how far the latest holds that ended normally can grow before they are cut back to their limit.
    fn latest_others_max(&self) -> u32 {
        let max = self.sizes.others_max;
        if self.lasting.is_some() && max >= MOVED_TOGETHER { max.saturating_add(MOVED_TOGETHER) } else { max }
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.next
    }

    /// Changes the limits, and forgets the holds beyond them.
    pub(crate) fn resize(&mut self, sizes: HistorySizes) {
        self.sizes = sizes;
        self.shrink();
    }

    fn shrink(&mut self) {
        let HistorySizes { expired_max, others_max } = self.sizes;
        while let Some(hold) =
            self.expired.pop_beyond(expired_max).or_else(|| self.others.pop_beyond(others_max))
        {
            if let Some(lasting) = &mut self.lasting {
                lasting.keep(hold, self.sizes);
            }
        }
        if let Some(lasting) = &mut self.lasting {
            lasting.shrink(self.sizes);
        }
    }

    pub fn sizes(&self) -> HistorySizes {
        self.sizes
    }

    fn lost_list(&self) -> List<'_> {
        List { latest: &self.expired, older: self.lasting.as_ref().map(|lasting| &*lasting.lost) }
    }

    fn other_list(&self) -> List<'_> {
        List { latest: &self.others, older: self.lasting.as_ref().map(|lasting| &*lasting.others) }
    }

    /// Returns the holds that were lost, not only those that expired. The oldest comes first.
    pub fn expired(&self) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.lost_list().iter()
    }

    /// Returns all other holds. The oldest comes first.
    pub fn others(&self) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.other_list().iter()
    }

    /// Returns the holds of [`expired`](Self::expired) whose number is below `before`, the latest first.
    pub fn expired_before(&self, before: Option<u64>) -> impl Iterator<Item = &EndedHold> {
        self.lost_list().before(before)
    }

    /// Returns the holds of [`others`](Self::others) whose number is below `before`, the latest first.
    pub fn others_before(&self, before: Option<u64>) -> impl Iterator<Item = &EndedHold> {
        self.other_list().before(before)
    }

    /// Returns the log index after which [`History::expired`] is complete. 0 means that nothing was
    /// forgotten.
    pub fn expired_known_after(&self) -> LogIndex {
        self.lost_list().gap(None).end
    }

    /// Returns the log index after which [`History::others`] is complete.
    pub fn others_known_after(&self) -> LogIndex {
        self.other_list().gap(None).end
    }

    /// Returns the gap in the lost holds of one lock, and the gap in its other holds.
    pub fn gaps_of(&self, lock: &LockName) -> [Gap; 2] {
        [self.lost_list(), self.other_list()].map(|list| list.gap(Some(lock)))
    }

    /// Returns what followed each of these lost holds. Below cluster version 6, this reads the whole history.
    pub fn successors_of(&self, lost: &[&EndedHold]) -> Vec<Successor> {
        let look_up = |successors: &Successors| lost.iter().map(|hold| successors.of(hold)).collect();
        if let Some(lasting) = &self.lasting {
            return look_up(&lasting.successors);
        }
        let locks: BTreeSet<&LockName> = lost.iter().map(|hold| &hold.lock).collect();
        look_up(&self.find_successors(|lock| locks.contains(lock)))
    }

    /// Finds the next holders among the latest holds. That is only possible for a hold after which none was removed.
    fn find_successors(&self, is_wanted: impl Fn(&LockName) -> bool) -> Successors {
        let removed = self.expired.removed.max(self.others.removed);
        let holds = self.expired.iter().chain(self.others.iter());
        let mut holds: Vec<_> = holds.filter(|hold| hold.end >= removed && is_wanted(&hold.lock)).collect();
        holds.sort_by_key(|hold| hold.number);
        let mut successors = Successors::default();
        holds.into_iter().for_each(|hold| successors.note_end(hold));
        successors
    }

    /// Returns the last holds of a lock, at most `limit`, starting with the newest. If `before` is set, only
    /// holds with a lower sequence number are included.
    ///
    /// This reads the whole history, so don't call it while applying entries.
    pub fn of_lock(&self, lock: &LockName, before: Option<u64>, limit: usize) -> HistoryPage {
        let mut expired = self.lost_list().of_lock(lock, before).peekable();
        let mut others = self.other_list().of_lock(lock, before).peekable();
        let mut page = HistoryPage::default();
        loop {
            let newest = match (expired.peek(), others.peek()) {
                (Some(a), Some(b)) if a.number > b.number => expired.next(),
                (Some(_), None) => expired.next(),
                (_, Some(_)) => others.next(),
                (None, None) => None,
            };
            let Some(hold) = newest else { return page };
            if page.holds.len() == limit {
                page.more = true;
                return page;
            }
            page.holds.push(hold.clone());
        }
    }

    /// Checks the invariants of this type, and returns a description of the first violation.
    pub(crate) fn check(&self, applied: LogIndex) -> Result<(), String> {
        let HistorySizes { expired_max, others_max } = self.sizes;
        self.lost_list().check(expired_max, expired_max)?;
        self.other_list().check(others_max, self.latest_others_max())?;
        for (list, has_lost_holds) in [(self.lost_list(), true), (self.other_list(), false)] {
            let mut previous_number = None;
            for hold in list.iter() {
                if hold.ended.starts_lock_delay() != has_lost_holds
                    || previous_number >= Some(hold.number)
                    || hold.number >= self.next
                {
                    return Err(format!("the ended hold {hold:?} is in the wrong list or position"));
                }
                if hold.end > applied || hold.grant >= hold.end {
                    return Err(format!("the ended hold {hold:?} has an impossible log index"));
                }
                previous_number = Some(hold.number);
            }
        }
        self.lasting.as_ref().map_or(Ok(()), |lasting| lasting.successors.check(self.expired()))
    }
}

/// The lost holds, or all others. Each older hold ended before all of the latest ones.
#[derive(Clone, Copy)]
struct List<'a> {
    latest: &'a Ring,
    older: Option<&'a OlderHolds>,
}

impl<'a> List<'a> {
    /// Sorts the older holds only if the caller gets that far.
    fn older(self) -> impl DoubleEndedIterator<Item = &'a EndedHold> {
        once_with(move || self.older.map(OlderHolds::in_order).unwrap_or_default()).flatten()
    }

    fn iter(self) -> impl DoubleEndedIterator<Item = &'a EndedHold> {
        self.older().chain(self.latest.iter())
    }

    fn before(self, before: Option<u64>) -> impl Iterator<Item = &'a EndedHold> {
        self.latest.before(before).chain(self.older().rev().filter(move |hold| hold.is_before(before)))
    }

    fn of_lock(self, lock: &'a LockName, before: Option<u64>) -> impl Iterator<Item = &'a EndedHold> {
        let latest = self.latest.before(before).filter(move |hold| hold.lock == *lock);
        let older = self.older.into_iter().flat_map(move |older| older.of_lock(lock)).rev();
        latest.chain(older.filter(move |hold| hold.is_before(before)))
    }

    /// Returns the gap of one lock, or that of all locks.
    fn gap(self, lock: Option<&LockName>) -> Gap {
        self.older.map_or_else(|| self.latest.gap(), |older| older.gap(lock))
    }

    /// `max` is the setting of the list, and `latest_max` the number of latest holds that it can reach.
    fn check(self, max: u32, latest_max: u32) -> Result<(), String> {
        let ring = self.latest;
        if ring.len > latest_max as usize || ring.iter().count() != ring.len {
            return Err(format!("a list of at most {latest_max} ended holds has {}", ring.len));
        }
        // One entry can end several holds. So the oldest of the latest holds can have ended at `removed`.
        if let Some(hold) = ring.iter().find(|hold| hold.end < ring.removed) {
            return Err(format!("the ended hold {hold:?} has an impossible log index"));
        }
        self.older.map_or(Ok(()), |older| older.check(max))
    }
}

#[cfg(test)]
mod tests;
