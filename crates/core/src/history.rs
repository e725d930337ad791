//! The history of ended holds (docs/internals/spec.md, section 10).
//!
//! There are two lists of limited length. The list `expired` contains all holds that were lost: they expired, were
//! overdue, or were ended by an admin. These are the end reasons that start a lock-delay. The list `others`
//! contains the holds that ended normally.
//!
//! The lists are separate, so that frequent releases can't push the lost holds out of the history. An admin needs the
//! lost holds after an incident, because they show where two holders may have worked at the same time.
//!
//! A full list forgets its oldest hold. It remembers the log index at which that hold ended, so a reader knows that the
//! list contains every hold that ended later.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ids::{AcquisitionId, ClientName, LockName, LogIndex, Millis, Slot, WallTime};
use crate::limits::{HISTORY_EXPIRED_DEFAULT, HISTORY_OTHERS_DEFAULT};
use crate::mode::Mode;
use crate::reply::EndReason;
use crate::token::Token;

/// The maximum number of holds in one chunk. The history is cloned for each snapshot and each request for old holds. A
/// clone shares the chunks with the original, so a later change copies only the chunk that it affects.
const CHUNK: usize = 256;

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
    /// The limit for holds that were lost.
    pub expired_max: u32,
    /// The limit for holds that ended normally.
    pub others_max: u32,
}

impl Default for HistorySizes {
    fn default() -> Self {
        Self { expired_max: HISTORY_EXPIRED_DEFAULT, others_max: HISTORY_OTHERS_DEFAULT }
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
        let [expired, others] = lists.map(|(forgotten, holds)| {
            let mut ring = Ring { forgotten, ..Ring::default() };
            holds.into_iter().for_each(|hold| ring.push(hold, u32::MAX));
            ring
        });
        Self { sizes, next, expired, others }
    }

    /// Adds an ended hold and gives it a sequence number.
    pub(crate) fn remember(&mut self, mut hold: EndedHold) {
        hold.number = self.next;
        self.next += 1;
        if hold.ended.starts_lock_delay() {
            self.expired.push(hold, self.sizes.expired_max);
        } else {
            self.others.push(hold, self.sizes.others_max);
        }
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.next
    }

    /// Changes the limits, and forgets the oldest holds beyond them.
    pub(crate) fn resize(&mut self, sizes: HistorySizes) {
        self.sizes = sizes;
        self.expired.shrink(sizes.expired_max);
        self.others.shrink(sizes.others_max);
    }

    pub fn sizes(&self) -> HistorySizes {
        self.sizes
    }

    /// Returns the holds that were lost, not only those that expired. The oldest comes first.
    pub fn expired(&self) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.expired.iter()
    }

    /// Returns all other holds. The oldest comes first.
    pub fn others(&self) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.others.iter()
    }

    /// Returns the holds of [`expired`](Self::expired) whose number is below `before`, the latest first.
    pub fn expired_before(&self, before: Option<u64>) -> impl Iterator<Item = &EndedHold> {
        self.expired.before(before)
    }

    /// Returns the holds of [`others`](Self::others) whose number is below `before`, the latest first.
    pub fn others_before(&self, before: Option<u64>) -> impl Iterator<Item = &EndedHold> {
        self.others.before(before)
    }

    /// Returns the log index after which [`History::expired`] is complete. 0 means that nothing was
    /// forgotten.
    pub fn expired_known_after(&self) -> LogIndex {
        self.expired.forgotten
    }

    /// Returns the log index after which [`History::others`] is complete.
    pub fn others_known_after(&self) -> LogIndex {
        self.others.forgotten
    }

    /// Returns the last holds of a lock, at most `limit`, starting with the newest. If `before` is set, only
    /// holds with a lower sequence number are included.
    ///
    /// This reads the whole history, so don't call it while applying entries.
    pub fn of_lock(&self, lock: &LockName, before: Option<u64>, limit: usize) -> HistoryPage {
        let wanted =
            |hold: &&EndedHold| hold.lock == *lock && before.is_none_or(|before| hold.number < before);
        let mut expired = self.expired().rev().filter(wanted).peekable();
        let mut others = self.others().rev().filter(wanted).peekable();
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
        for (ring, max, has_lost_holds) in
            [(&self.expired, expired_max, true), (&self.others, others_max, false)]
        {
            if ring.len > max as usize || ring.iter().count() != ring.len {
                return Err(format!("a list of at most {max} ended holds has {}", ring.len));
            }
            let mut previous_number = None;
            for hold in ring.iter() {
                if hold.ended.starts_lock_delay() != has_lost_holds
                    || previous_number >= Some(hold.number)
                    || hold.number >= self.next
                {
                    return Err(format!("the ended hold {hold:?} is in the wrong list or position"));
                }
                // One entry can end several holds. So the oldest remembered hold can have ended at `forgotten`.
                if hold.end < ring.forgotten || hold.end > applied || hold.grant >= hold.end {
                    return Err(format!("the ended hold {hold:?} has an impossible log index"));
                }
                previous_number = Some(hold.number);
            }
        }
        Ok(())
    }
}

/// A list of ended holds that forgets the oldest ones at its limit.
///
/// The holds are stored in chunks. A clone copies only pointers, and a change copies only one chunk.
#[derive(Clone, Default)]
struct Ring {
    chunks: VecDeque<Arc<VecDeque<EndedHold>>>,
    len: usize,
    /// The entry that ended the last forgotten hold. 0 if no hold was forgotten.
    forgotten: LogIndex,
}

impl Ring {
    fn push(&mut self, hold: EndedHold, max: u32) {
        match self.chunks.back_mut() {
            Some(last) if last.len() < CHUNK => Arc::make_mut(last).push_back(hold),
            _ => {
                let mut chunk = VecDeque::with_capacity(CHUNK);
                chunk.push_back(hold);
                self.chunks.push_back(Arc::new(chunk));
            }
        }
        self.len += 1;
        self.shrink(max);
    }

    fn shrink(&mut self, max: u32) {
        while self.len > max as usize {
            let Some(first) = self.chunks.front_mut() else { return };
            if let Some(oldest) = Arc::make_mut(first).pop_front() {
                self.forgotten = oldest.end;
                self.len -= 1;
            }
            if first.is_empty() {
                self.chunks.pop_front();
            }
        }
    }

    /// Returns the holds whose number is below `before`, the latest first. Finding the first one is fast.
    fn before(&self, before: Option<u64>) -> impl Iterator<Item = &EndedHold> {
        let is_earlier = move |hold: &EndedHold| before.is_none_or(|before| hold.number < before);
        let chunks = self.chunks.partition_point(|chunk| chunk.front().is_some_and(is_earlier));
        self.chunks
            .range(..chunks)
            .flat_map(|chunk| chunk.iter())
            .rev()
            .skip_while(move |hold| !is_earlier(hold))
    }

    fn iter(&self) -> impl DoubleEndedIterator<Item = &EndedHold> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }
}

/// Ignores where the chunks start.
impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.forgotten == other.forgotten && self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Eq for Ring {}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ring").field("forgotten", &self.forgotten).field("len", &self.len).finish()
    }
}

/// Serializes the holds in order, without chunks, so that equal lists have equal bytes.
struct Holds<'a>(&'a Ring);

impl Serialize for Holds<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut seq = serializer.serialize_seq(Some(self.0.len))?;
        self.0.iter().try_for_each(|hold| seq.serialize_element(hold))?;
        seq.end()
    }
}

impl Serialize for Ring {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.forgotten, Holds(self)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Ring {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (forgotten, holds) = <(LogIndex, Vec<EndedHold>)>::deserialize(deserializer)?;
        let mut ring = Self::default();
        for hold in holds {
            ring.push(hold, u32::MAX);
        }
        ring.forgotten = forgotten;
        Ok(ring)
    }
}

#[cfg(test)]
mod tests;
