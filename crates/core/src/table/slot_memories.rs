//! Remembers the last holder and the checkpoint of each slot, even while nobody uses the lock.
//!
//! This information about one slot is its *slot memory* (`SlotMemory`). The next holder gets it with its grant.
//! `SlotMemories` limits the number of slots and the total size of the checkpoints. Beyond a limit, it forgets the
//! least recently changed slots, which `Order` keeps track of.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Change;
use super::remembered::{CheckpointSizes, SlotMemory};
use super::sharded::Sharded;
use crate::ids::{LockName, Principal, Slot};
use crate::lock::Predecessor;
use crate::payload::Checkpoint;
use crate::reply::{LimitName, Refusal};
use crate::small_map::SmallMap;
use crate::usage::Usage;

/// [`Order`] removes its empty entries when they outnumber the filled ones by more than this.
const EMPTY_MAX: usize = 1_024;

/// The last holder and the checkpoint of each slot, by lock and slot.
///
/// Each slot has a sequence number that shows when it was last changed. A log index isn't enough, because one
/// entry can end many holds.
#[derive(Clone, Debug)]
pub(super) struct SlotMemories {
    /// The sequence number and the memory of each slot.
    by_lock: Sharded<LockName, SmallMap<Slot, (u64, SlotMemory)>>,
    in_order: Arc<Order>,
    /// The sequence number of the next change.
    next: u64,
    sizes: CheckpointSizes,
}

#[derive(Clone, Copy)]
pub(super) struct SlotMemoryLimits {
    pub(super) slots_max: u32,
    pub(super) checkpoint_bytes_max: u64,
}

impl SlotMemories {
    pub(super) fn new() -> Self {
        Self { by_lock: Sharded::new(), in_order: Arc::default(), next: 0, sizes: CheckpointSizes::default() }
    }

    pub(super) fn get(&self, lock: &LockName, slot: Slot) -> Option<&SlotMemory> {
        self.by_lock.get(lock)?.get(&slot).map(|(_, memory)| memory)
    }

    /// Returns the stored name of a lock, so that the caller can share its allocation.
    pub(super) fn name(&self, lock: &LockName) -> Option<&LockName> {
        self.by_lock.key(lock)
    }

    /// Returns what is remembered about the slots of a lock, in slot order.
    pub(super) fn of_lock(&self, lock: &LockName) -> impl Iterator<Item = (Slot, &SlotMemory)> {
        let slots = self.by_lock.get(lock).into_iter().flat_map(SmallMap::iter);
        slots.map(|(slot, (_, memory))| (*slot, memory))
    }

    /// Remembers a holder whose hold has just ended as the last holder of its slot. The checkpoint stays.
    pub(super) fn remember(&mut self, lock: &LockName, predecessor: Predecessor, limits: SlotMemoryLimits) {
        let slot = predecessor.slot;
        self.change(lock, slot, limits, |memory| memory.last = Some(predecessor));
    }

    /// Saves the checkpoint for the next holder. `None` deletes it.
    pub(super) fn save_checkpoint(
        &mut self,
        lock: &LockName,
        slot: Slot,
        checkpoint: Option<Checkpoint>,
        changed: Change,
        limits: SlotMemoryLimits,
    ) {
        self.change(lock, slot, limits, |memory| {
            (memory.checkpoint, memory.checkpoint_changed) = (checkpoint, changed)
        });
    }

    /// Fails if saving this checkpoint would exceed the size limit, or evict a slot whose checkpoint was saved or deleted.
    ///
    /// Only a restore checks this. If a holder saves a checkpoint, the oldest slots are forgotten to make room.
    pub(super) fn check_room(
        &self,
        lock: &LockName,
        slot: Slot,
        checkpoint: Option<&Checkpoint>,
        limits: SlotMemoryLimits,
    ) -> Result<(), Refusal> {
        let size =
            |checkpoint: Option<&Checkpoint>| checkpoint.map_or(0, |checkpoint| checkpoint.data.size());
        let stored = self.get(lock, slot).and_then(|memory| memory.checkpoint.as_ref());
        let max = limits.checkpoint_bytes_max;
        if self.sizes.total - size(stored) + size(checkpoint) > max {
            return Err(Refusal::LimitReached { limit: LimitName::CheckpointBytes, max });
        }
        let drops_oldest = self.get(lock, slot).is_none() && self.len() >= limits.slots_max as usize;
        let oldest = self.in_order.iter().next().and_then(|(_, (lock, slot))| self.get(lock, slot));
        if drops_oldest && oldest.is_some_and(|memory| memory.checkpoint_changed.number > 0) {
            return Err(Refusal::LimitReached {
                limit: LimitName::SlotMemories,
                max: limits.slots_max.into(),
            });
        }
        Ok(())
    }

    /// Forgets the least recently changed slots until the rest is within the limits.
    pub(super) fn shrink(&mut self, limits: SlotMemoryLimits) {
        while self.len() > limits.slots_max as usize || self.sizes.total > limits.checkpoint_bytes_max {
            let Some((lock, slot)) = Arc::make_mut(&mut self.in_order).pop_oldest() else { return };
            self.forget(&lock, slot);
        }
    }

    /// Changes what is remembered about a slot, and makes it the most recently changed one.
    fn change(
        &mut self,
        lock: &LockName,
        slot: Slot,
        limits: SlotMemoryLimits,
        change: impl FnOnce(&mut SlotMemory),
    ) {
        let number = self.next;
        self.next += 1;
        let order = Arc::make_mut(&mut self.in_order);
        let slots = self.by_lock.get_or_insert_with(lock, SmallMap::default);
        match slots.get_mut(&slot) {
            Some((at, memory)) => {
                self.sizes.subtract(memory);
                change(memory);
                self.sizes.add(memory);
                // Move the slot from its old number to the new one.
                let key = order.take(std::mem::replace(at, number));
                order.push(number, key.unwrap_or_else(|| (lock.clone(), slot)));
            }
            None => {
                let mut memory = SlotMemory::default();
                change(&mut memory);
                self.sizes.add(&memory);
                slots.insert(slot, (number, memory));
                order.push(number, (lock.clone(), slot));
            }
        }
        self.shrink(limits);
    }

    /// Removes a slot from `by_lock`. The caller has already removed it from `in_order`.
    fn forget(&mut self, lock: &LockName, slot: Slot) {
        let Some(slots) = self.by_lock.get_mut(lock) else { return };
        if let Some((_, memory)) = slots.remove(&slot) {
            self.sizes.subtract(&memory);
        }
        if slots.is_empty() {
            self.by_lock.remove(lock);
        }
    }

    /// Adds a deserialized slot. Its sequence number must be higher than all others.
    fn put(&mut self, lock: LockName, slot: Slot, (number, memory): (u64, SlotMemory)) {
        self.sizes.add(&memory);
        self.by_lock.get_or_insert_with(&lock, SmallMap::default).insert(slot, (number, memory));
        Arc::make_mut(&mut self.in_order).push(number, (lock, slot));
    }

    pub(super) fn len(&self) -> usize {
        self.in_order.len
    }

    /// Returns the total size of all checkpoints.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        self.sizes.total
    }

    /// Returns the size of a principal's checkpoints.
    pub(super) fn usage_of(&self, principal: &Principal) -> Usage {
        self.sizes.by_owner.of(principal)
    }

    /// Returns all remembered slots in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&LockName, Slot, &(u64, SlotMemory))> {
        let all = self.by_lock.iter();
        all.flat_map(|(lock, slots)| slots.iter().map(move |(slot, memory)| (lock, *slot, memory)))
    }

    /// Checks the invariants of this type, and returns a description of the first violation.
    pub(super) fn check(&self, limits: SlotMemoryLimits) -> Result<(), String> {
        if self.len() > limits.slots_max as usize {
            return Err(format!("remembers {} slots, which exceeds the limit", self.len()));
        }
        let mut sizes = CheckpointSizes::default();
        self.iter().for_each(|(_, _, (_, memory))| sizes.add(memory));
        if self.sizes != sizes || sizes.total > limits.checkpoint_bytes_max {
            return Err(format!(
                "the checkpoints have {sizes:?}, but the counters say {:?} and the limit is {}",
                self.sizes, limits.checkpoint_bytes_max
            ));
        }
        let by_number: BTreeMap<_, _> =
            self.iter().map(|(lock, slot, (number, _))| (*number, (lock, slot))).collect();
        match self.in_order.iter().eq(by_number) && self.iter().count() == self.len() {
            true => Ok(()),
            false => Err("the order of the slot memories doesn't match their numbers".into()),
        }
    }
}

/// The slots in the order of their sequence numbers, the least recently changed one first.
///
/// A changed slot moves to the end. Removing its old entry from the middle would be slow, so that entry is only emptied
/// (`None`). `push` removes all empty entries at once when there are too many.
#[derive(Clone, Debug, Default)]
struct Order {
    entries: VecDeque<(u64, Option<(LockName, Slot)>)>,
    /// The number of entries that aren't empty.
    len: usize,
}

impl Order {
    /// Adds a slot. Its number must be higher than all others.
    fn push(&mut self, number: u64, key: (LockName, Slot)) {
        self.entries.push_back((number, Some(key)));
        self.len += 1;
        if self.entries.len() > 2 * self.len + EMPTY_MAX {
            self.entries.retain(|(_, key)| key.is_some());
        }
    }

    /// Removes the slot with this number, and leaves an empty entry.
    fn take(&mut self, number: u64) -> Option<(LockName, Slot)> {
        // The numbers are consecutive unless empty entries have been removed. So try the position that follows from the
        // number first, and search only if another entry is there.
        let first = self.entries.front()?.0;
        let likely = usize::try_from(number.checked_sub(first)?).ok()?;
        let at = match self.entries.get(likely) {
            Some((found, _)) if *found == number => likely,
            _ => self.entries.binary_search_by_key(&number, |(number, _)| *number).ok()?,
        };
        let key = self.entries[at].1.take();
        self.len -= usize::from(key.is_some());
        key
    }

    fn pop_oldest(&mut self) -> Option<(LockName, Slot)> {
        let oldest = std::iter::from_fn(|| self.entries.pop_front()).find_map(|(_, key)| key)?;
        self.len -= 1;
        Some(oldest)
    }

    fn iter(&self) -> impl Iterator<Item = (u64, (&LockName, Slot))> {
        self.entries.iter().filter_map(|(number, key)| {
            let (lock, slot) = key.as_ref()?;
            Some((*number, (lock, *slot)))
        })
    }
}

/// Leaves out the order, because it follows from the numbers.
impl PartialEq for SlotMemories {
    fn eq(&self, other: &Self) -> bool {
        (self.next, self.sizes.total) == (other.next, other.sizes.total) && self.by_lock == other.by_lock
    }
}

impl Eq for SlotMemories {}

/// The serialized form: two maps, sorted by their keys.
#[derive(Serialize)]
struct Written<'a> {
    by_slot: BTreeMap<(&'a LockName, Slot), &'a (u64, SlotMemory)>,
    in_order: BTreeMap<u64, (&'a LockName, Slot)>,
    next: u64,
    checkpoint_bytes: u64,
}

/// The same as [`Written`], for reading.
#[derive(Deserialize)]
struct Read {
    by_slot: BTreeMap<(LockName, Slot), (u64, SlotMemory)>,
    in_order: BTreeMap<u64, (LockName, Slot)>,
    next: u64,
    checkpoint_bytes: u64,
}

impl Serialize for SlotMemories {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let written = Written {
            by_slot: self.iter().map(|(lock, slot, memory)| ((lock, slot), memory)).collect(),
            in_order: self.in_order.iter().collect(),
            next: self.next,
            checkpoint_bytes: self.sizes.total,
        };
        written.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SlotMemories {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Read { mut by_slot, in_order, next, checkpoint_bytes } = Read::deserialize(deserializer)?;
        let mut memories = Self { next, ..Self::new() };
        for (number, (lock, slot)) in in_order {
            match by_slot.remove(&(lock.clone(), slot)) {
                Some(memory) if memory.0 == number => memories.put(lock, slot, memory),
                Some(_) | None => {
                    return Err(serde::de::Error::custom(
                        "the order of the slot memories doesn't match their numbers",
                    ));
                }
            }
        }
        match by_slot.is_empty() && memories.sizes.total == checkpoint_bytes {
            true => Ok(memories),
            false => Err(serde::de::Error::custom("the counters of the slot memories are wrong")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{AcquisitionId, ClientName, LogIndex, RequestNumber, SessionId, WallTime};
    use crate::reply::EndReason;
    use crate::token::TokenBase;

    fn last(slot: u32, end: u64) -> Predecessor {
        Predecessor {
            slot: Slot(slot),
            acquisition: AcquisitionId { session: SessionId(1), number: RequestNumber(end) },
            client: ClientName::unnamed(),
            token: TokenBase::default().token(LogIndex(end)),
            ended: EndReason::Released,
            end: LogIndex(end),
            ended_at: WallTime(end),
        }
    }

    #[test]
    fn least_recently_changed_slot_is_dropped_first() {
        let limits = SlotMemoryLimits { slots_max: 3, checkpoint_bytes_max: 100 };
        let names: Vec<_> = ["a", "b", "c", "d"].map(|name| LockName::new(name).unwrap()).into();
        let mut memories = SlotMemories::new();
        memories.remember(&names[0], last(1, 1), limits);
        // Change the slots of `b` and `c` so often that `Order` has to remove its empty entries.
        for end in 2..3 * EMPTY_MAX as u64 {
            memories.remember(&names[1 + end as usize % 2], last(0, end), limits);
            assert!(memories.in_order.entries.len() <= 2 * memories.len() + EMPTY_MAX);
        }
        assert_eq!(memories.check(limits), Ok(()));
        assert_eq!(
            memories.get(&names[0], Slot(1)),
            Some(&SlotMemory { last: Some(last(1, 1)), ..SlotMemory::default() })
        );
        // A fourth slot exceeds the limit, so the slot of `a` is forgotten.
        memories.remember(&names[3], last(0, 10_000), limits);
        assert_eq!((memories.get(&names[0], Slot(1)), memories.len()), (None, 3));
        // A later change doesn't affect a clone.
        let snapshot = memories.clone();
        memories.remember(&names[1], last(2, 10_001), limits);
        assert_eq!((snapshot.check(limits), memories.check(limits)), (Ok(()), Ok(())));
        assert!(snapshot != memories && snapshot.of_lock(&names[1]).count() == 1);
    }
}
