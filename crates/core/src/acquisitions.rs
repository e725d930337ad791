//! The acquisitions of one session that wait or hold. An acquisition is one acquire request, with everything that
//! it waits for or holds.
//!
//! A cluster can have millions of held locks. Nearly all of them are plain holds: one lock, held as
//! requested, without any options. A plain hold is stored in a compact form that needs a quarter of the
//! memory. It is expanded when it is read. The serialized form is the same for both.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::command::{AcquirePart, HoldOptions, LockDelay, Wait};
use crate::ids::{LockName, LogIndex, Millis, RequestNumber, Slot, WallTime};
use crate::mode::Mode;
use crate::session::{Acquisition, AcquisitionState, HeldPart, ProgressReports, RequestHash};
use crate::token::Token;

/// Acquisitions, sorted by request number.
#[derive(Clone, Default)]
pub struct Acquisitions {
    /// The plain holds. They have their own map, because a map with both forms would need extra memory in each entry to
    /// tell the forms apart.
    plain: BTreeMap<RequestNumber, Box<CompactHold>>,
    /// All other acquisitions. Invariant: no request number is in both maps.
    full: BTreeMap<RequestNumber, Box<Acquisition>>,
}

/// The compact form of a plain hold: a lock with one slot, held without a task, resources, deadlines, metadata,
/// progress reports or checkpoints. Fields without a comment are those of `Acquisition` and `HeldPart`.
#[derive(Clone)]
struct CompactHold {
    content: RequestHash,
    lock: LockName,
    grant: LogIndex,
    token: Token,
    arrived_at: WallTime,
    /// The number of log entries between the request and the grant.
    entries_waited: u32,
    /// The lock-delay.
    delay_millis: u32,
    /// The timeout of the wait, or 0 if it had none.
    timeout_millis: u32,
    wait_kind: WaitKind,
    /// True for `LockDelay::Explicit`, false for `LockDelay::Default`.
    delay_is_explicit: bool,
    mode: Mode,
}

/// The variant of [`Wait`]. The timeout is stored separately.
#[derive(Clone, Copy)]
enum WaitKind {
    Try,
    Timeout,
    Unlimited,
}

impl Acquisitions {
    pub fn len(&self) -> usize {
        self.plain.len() + self.full.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of acquisitions with at least this request number.
    pub(crate) fn count_from(&self, number: RequestNumber) -> usize {
        self.plain.range(number..).count() + self.full.range(number..).count()
    }

    /// Returns whether an acquisition with this request number waits or holds.
    pub fn contains(&self, number: RequestNumber) -> bool {
        self.full.contains_key(&number) || self.plain.contains_key(&number)
    }

    /// Returns an acquisition. A plain hold is expanded first.
    pub fn get(&self, number: RequestNumber) -> Option<Cow<'_, Acquisition>> {
        match self.get_full(number) {
            Some(full) => Some(Cow::Borrowed(full)),
            None => self.plain.get(&number).map(|plain| Cow::Owned(plain.expand())),
        }
    }

    /// Returns an acquisition that is stored in full, and `None` for a plain hold.
    ///
    /// Everything that waits, or has a task, options or several slots, is stored in full.
    pub fn get_full(&self, number: RequestNumber) -> Option<&Acquisition> {
        self.full.get(&number).map(|full| &**full)
    }

    /// Returns all acquisitions, sorted by request number.
    pub fn iter(&self) -> impl Iterator<Item = (RequestNumber, Cow<'_, Acquisition>)> {
        self.in_order().map(|(number, stored)| match stored {
            Ok(full) => (number, Cow::Borrowed(full)),
            Err(plain) => (number, Cow::Owned(plain.expand())),
        })
    }

    /// Returns all acquisitions, with `None` for plain holds. See [`Acquisitions::get_full`].
    pub fn iter_full(&self) -> impl Iterator<Item = (RequestNumber, Option<&Acquisition>)> {
        self.in_order().map(|(number, stored)| (number, stored.ok()))
    }

    /// Returns whether an acquisition holds a lock.
    pub fn holds_any(&self) -> bool {
        !self.plain.is_empty() || self.full.values().any(|full| !full.held().is_empty())
    }

    /// Returns the holders that had to wait, and got their grant after the entry `after`.
    pub fn granted_later(&self, after: LogIndex) -> impl Iterator<Item = RequestNumber> {
        let plain = self.plain.iter().filter(move |(_, hold)| hold.entries_waited > 0 && hold.grant > after);
        let full = self.full.iter().filter(move |(_, full)| match full.state {
            AcquisitionState::Holding { grant, .. } => grant > full.arrived && grant > after,
            AcquisitionState::Waiting => false,
        });
        plain.map(|(number, _)| *number).chain(full.map(|(number, _)| *number))
    }

    /// Merges both maps by request number. `Ok` is an acquisition that is stored in full, `Err` a plain hold.
    fn in_order(&self) -> impl Iterator<Item = (RequestNumber, Result<&Acquisition, &CompactHold>)> {
        let (mut plain, mut full) = (self.plain.iter().peekable(), self.full.iter().peekable());
        std::iter::from_fn(move || {
            let plain_first = match (plain.peek(), full.peek()) {
                (Some((plain, _)), Some((full, _))) => plain < full,
                (Some(_), None) => true,
                (None, _) => false,
            };
            match plain_first {
                true => plain.next().map(|(number, plain)| (*number, Err(&**plain))),
                false => full.next().map(|(number, full)| (*number, Ok(&**full))),
            }
        })
    }

    /// Returns an acquisition to be changed. A plain hold is first converted to the full form, because the
    /// compact one has no space for most changes.
    pub(crate) fn get_mut(&mut self, number: RequestNumber) -> Option<&mut Acquisition> {
        if let Some(plain) = self.plain.remove(&number) {
            self.full.insert(number, Box::new(plain.expand()));
        }
        self.full.get_mut(&number).map(|full| &mut **full)
    }

    /// Inserts an acquisition, or replaces the one with this request number. A plain hold is stored in the
    /// compact form.
    pub(crate) fn insert(&mut self, number: RequestNumber, acquisition: Acquisition) {
        match CompactHold::of(&acquisition) {
            Some(plain) => {
                self.full.remove(&number);
                self.plain.insert(number, Box::new(plain));
            }
            None => {
                self.plain.remove(&number);
                self.full.insert(number, Box::new(acquisition));
            }
        }
    }

    pub(crate) fn remove(&mut self, number: RequestNumber) -> Option<Acquisition> {
        match self.full.remove(&number) {
            Some(full) => Some(*full),
            None => self.plain.remove(&number).map(|plain| plain.expand()),
        }
    }

    /// Returns the slot that a plain hold has, and `None` for other acquisitions.
    pub(crate) fn compact_part(&self, number: RequestNumber) -> Option<HeldPart> {
        self.plain.get(&number).map(|plain| plain.held())
    }

    /// Removes a plain hold. Returns the hash and the time of its request, and the slot that it held.
    pub(crate) fn remove_compact(
        &mut self,
        number: RequestNumber,
    ) -> Option<(RequestHash, WallTime, HeldPart)> {
        self.plain.remove(&number).map(|plain| (plain.content, plain.arrived_at, plain.held()))
    }
}

impl IntoIterator for Acquisitions {
    type Item = (RequestNumber, Acquisition);
    type IntoIter = std::vec::IntoIter<(RequestNumber, Acquisition)>;

    fn into_iter(self) -> Self::IntoIter {
        let all = self.iter().map(|(number, acquisition)| (number, acquisition.into_owned()));
        all.collect::<Vec<_>>().into_iter()
    }
}

/// Expects ascending request numbers, as in the serialized form. Plain holds that are out of order are stored in
/// full, which only needs more memory.
impl FromIterator<(RequestNumber, Acquisition)> for Acquisitions {
    fn from_iter<I: IntoIterator<Item = (RequestNumber, Acquisition)>>(all: I) -> Self {
        let (mut plain, mut full) = (Vec::new(), BTreeMap::new());
        let mut last = None;
        let mut in_order = true;
        for (number, acquisition) in all {
            in_order &= last < Some(number);
            last = Some(number);
            match CompactHold::of(&acquisition) {
                Some(compact) if in_order => plain.push((number, Box::new(compact))),
                Some(_) | None => {
                    full.insert(number, Box::new(acquisition));
                }
            }
        }
        // A `BTreeMap` that is built in one step packs its nodes tightly, so it needs less memory than after single
        // insertions.
        Self { plain: plain.into_iter().collect(), full }
    }
}

impl CompactHold {
    /// Returns the compact form of a plain hold. `None` if the acquisition isn't a plain hold, or if one of its
    /// numbers doesn't fit into 32 bits.
    fn of(acquisition: &Acquisition) -> Option<Self> {
        let Acquisition {
            content,
            parts,
            wait,
            task,
            options,
            metadata_revision,
            arrived,
            arrived_at,
            state,
        } = acquisition;
        let AcquisitionState::Holding { grant, held, reports } = state else { return None };
        let ([part], [held]) = (&parts[..], &held[..]) else { return None };
        let AcquirePart { lock, mode, capacity, slots, delay, fenced_by } = part;
        let has_no_options = task.is_none() && fenced_by.is_empty() && *options == HoldOptions::default();
        let has_no_updates = *metadata_revision == 0 && *reports == ProgressReports::default();
        let has_one_slot = *capacity == 1 && *slots == 1;
        let HeldPart { lock: name, slot, mode: mode_now, token, delay: delay_now, checkpoint_revision } =
            held;
        let as_requested = name == lock
            && (*slot, *mode_now, *delay_now) == (Slot(0), *mode, delay.millis())
            && *checkpoint_revision == 0;
        if !(has_no_options && has_no_updates && has_one_slot && as_requested) {
            return None;
        }
        let (wait_kind, timeout_millis) = match wait {
            Wait::Try => (WaitKind::Try, 0),
            Wait::Timeout(timeout) => (WaitKind::Timeout, u32::try_from(timeout.0).ok()?),
            Wait::Unlimited => (WaitKind::Unlimited, 0),
        };
        Some(Self {
            content: *content,
            lock: lock.clone(),
            grant: *grant,
            token: *token,
            arrived_at: *arrived_at,
            entries_waited: u32::try_from(grant.0.checked_sub(arrived.0)?).ok()?,
            delay_millis: u32::try_from(delay.millis().0).ok()?,
            timeout_millis,
            wait_kind,
            delay_is_explicit: matches!(delay, LockDelay::Explicit(_)),
            mode: *mode,
        })
    }

    fn expand(&self) -> Acquisition {
        let millis = Millis(self.delay_millis.into());
        let delay =
            if self.delay_is_explicit { LockDelay::Explicit(millis) } else { LockDelay::Default(millis) };
        let part = AcquirePart {
            lock: self.lock.clone(),
            mode: self.mode,
            capacity: 1,
            slots: 1,
            delay,
            fenced_by: Vec::new(),
        };
        Acquisition {
            content: self.content,
            parts: vec![part],
            wait: match self.wait_kind {
                WaitKind::Try => Wait::Try,
                WaitKind::Timeout => Wait::Timeout(Millis(self.timeout_millis.into())),
                WaitKind::Unlimited => Wait::Unlimited,
            },
            task: None,
            options: HoldOptions::default(),
            metadata_revision: 0,
            arrived: LogIndex(self.grant.0 - u64::from(self.entries_waited)),
            arrived_at: self.arrived_at,
            state: AcquisitionState::Holding {
                grant: self.grant,
                held: vec![self.held()],
                reports: ProgressReports::default(),
            },
        }
    }

    /// Returns the held slot.
    fn held(&self) -> HeldPart {
        HeldPart {
            lock: self.lock.clone(),
            slot: Slot(0),
            mode: self.mode,
            token: self.token,
            delay: Millis(self.delay_millis.into()),
            checkpoint_revision: 0,
        }
    }
}

/// Compares the acquisitions, whichever way they are stored.
impl PartialEq for Acquisitions {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Eq for Acquisitions {}

impl fmt::Debug for Acquisitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Acquisitions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(number, acquisition)| map.serialize_entry(&number, &acquisition))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Acquisitions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AcquisitionsVisitor;

        impl<'de> Visitor<'de> for AcquisitionsVisitor {
            type Value = Acquisitions;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("acquisitions by their numbers")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Acquisitions, A::Error> {
                let mut failed = None;
                let all = std::iter::from_fn(|| {
                    map.next_entry().unwrap_or_else(|why| {
                        failed = Some(why);
                        None
                    })
                });
                let all = all.collect();
                failed.map_or(Ok(all), Err)
            }
        }

        deserializer.deserialize_map(AcquisitionsVisitor)
    }
}

#[cfg(test)]
mod tests;
