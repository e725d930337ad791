//! Remembers the last holder and the checkpoint of each slot, even while nobody uses the lock.
//!
//! This information about one slot is its *slot memory* (`SlotMemory`). The next holder gets it with its grant.
//! Beyond its limit, `SlotMemories` forgets the least recently changed slots without a checkpoint. Checkpoints have their own
//! limits, at which new ones are refused.
//!
//! Below cluster version 3, all slots share one limit, and the oldest one is forgotten even if it has a checkpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Change;
use super::remembered::{CheckpointSizes, SlotMemory};
use super::sharded::Sharded;
use super::slot_order::Order;
use crate::ids::{LockName, Principal, Slot};
use crate::lock::Predecessor;
use crate::payload::Checkpoint;
use crate::reply::{LimitName, Refusal};
use crate::small_map::SmallMap;
use crate::usage::Usage;

/// The last holder and the checkpoint of each slot, by lock and slot.
///
/// Each slot has a sequence number that shows when it was last changed. A log index isn't enough, because one
/// entry can end many holds.
#[derive(Clone, Debug)]
pub(super) struct SlotMemories {
    /// The sequence number and the memory of each slot.
    by_lock: Sharded<LockName, SmallMap<Slot, (u64, SlotMemory)>>,
    /// The slots without a checkpoint.
    plain: Arc<Order>,
    /// The slots with a checkpoint.
    saved: Arc<Order>,
    /// The sequence number of the next change.
    next: u64,
    sizes: CheckpointSizes,
}

#[derive(Clone, Copy)]
pub(super) struct SlotMemoryLimits {
    pub(super) slots_max: u32,
    pub(super) checkpoint_bytes_max: u64,
    /// False below cluster version 3.
    pub(super) keeps_checkpoints: bool,
}

impl SlotMemoryLimits {
    fn slots_reached(self) -> Refusal {
        Refusal::LimitReached { limit: LimitName::SlotMemories, max: self.slots_max.into() }
    }
}

impl SlotMemories {
    pub(super) fn new() -> Self {
        let (plain, saved) = Default::default();
        Self { by_lock: Sharded::new(), plain, saved, next: 0, sizes: CheckpointSizes::default() }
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

    /// Fails if saving this checkpoint would exceed a limit of the checkpoints. One that needs no more room than the stored one
    /// always fits, even after an admin has lowered the limits.
    pub(super) fn check_room(
        &self,
        lock: &LockName,
        slot: Slot,
        checkpoint: Option<&Checkpoint>,
        limits: SlotMemoryLimits,
    ) -> Result<(), Refusal> {
        let Some(size) = checkpoint.map(|checkpoint| checkpoint.data.size()) else { return Ok(()) };
        let stored = self.get(lock, slot).and_then(|memory| memory.checkpoint.as_ref());
        let more = size.saturating_sub(stored.map_or(0, |stored| stored.data.size()));
        let max = limits.checkpoint_bytes_max;
        if more > 0 && self.sizes.total + more > max {
            return Err(Refusal::LimitReached { limit: LimitName::CheckpointBytes, max });
        }
        match limits.keeps_checkpoints && stored.is_none() && self.saved.len >= limits.slots_max as usize {
            true => Err(limits.slots_reached()),
            false => Ok(()),
        }
    }

    /// Fails if restoring this checkpoint would make the table forget a slot whose checkpoint was saved or deleted.
    pub(super) fn check_nothing_is_forgotten(
        &self,
        lock: &LockName,
        slot: Slot,
        checkpoint: Option<&Checkpoint>,
        limits: SlotMemoryLimits,
    ) -> Result<(), Refusal> {
        let stored = self.get(lock, slot);
        let (grows, count, saved) = match limits.keeps_checkpoints {
            true => {
                let was_plain = stored.is_some_and(|memory| memory.checkpoint.is_none());
                (checkpoint.is_none() && !was_plain, self.plain.len, None)
            }
            false => (stored.is_none(), self.len(), self.saved.iter().next()),
        };
        let oldest = self.plain.iter().next().into_iter().chain(saved).min();
        let oldest = oldest.and_then(|(_, (lock, slot))| self.get(lock, slot));
        match grows
            && count >= limits.slots_max as usize
            && oldest.is_some_and(|memory| memory.checkpoint_changed.number > 0)
        {
            true => Err(limits.slots_reached()),
            false => Ok(()),
        }
    }

    /// Forgets the least recently changed slots until the rest is within the limits.
    pub(super) fn shrink(&mut self, limits: SlotMemoryLimits) {
        while self.exceeds(limits) {
            let plain = Arc::make_mut(&mut self.plain).oldest();
            let saved =
                (!limits.keeps_checkpoints).then(|| Arc::make_mut(&mut self.saved).oldest()).flatten();
            let has_checkpoint = saved.is_some_and(|saved| plain.is_none_or(|plain| saved < plain));
            let Some((lock, slot)) = self.order(has_checkpoint).pop_oldest() else { return };
            self.forget(&lock, slot);
        }
    }

    fn exceeds(&self, limits: SlotMemoryLimits) -> bool {
        match limits.keeps_checkpoints {
            true => self.plain.len > limits.slots_max as usize,
            false => self.len() > limits.slots_max as usize || self.sizes.total > limits.checkpoint_bytes_max,
        }
    }

    fn order(&mut self, has_checkpoint: bool) -> &mut Order {
        Arc::make_mut(if has_checkpoint { &mut self.saved } else { &mut self.plain })
    }

    /// Returns all slots by their sequence numbers.
    fn in_order(&self) -> BTreeMap<u64, (&LockName, Slot)> {
        self.plain.iter().chain(self.saved.iter()).collect()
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
        let slots = self.by_lock.get_or_insert_with(lock, SmallMap::default);
        let (old, has_checkpoint) = match slots.get_mut(&slot) {
            Some((at, memory)) => {
                let old = (std::mem::replace(at, number), memory.checkpoint.is_some());
                self.sizes.subtract(memory);
                change(memory);
                self.sizes.add(memory);
                (Some(old), memory.checkpoint.is_some())
            }
            None => {
                let mut memory = SlotMemory::default();
                change(&mut memory);
                self.sizes.add(&memory);
                let has_checkpoint = memory.checkpoint.is_some();
                slots.insert(slot, (number, memory));
                (None, has_checkpoint)
            }
        };
        // Move the slot from its old number to the new one.
        let key = old.and_then(|(number, had_checkpoint)| self.order(had_checkpoint).take(number));
        self.order(has_checkpoint).push(number, key.unwrap_or_else(|| (lock.clone(), slot)));
        self.shrink(limits);
    }

    /// Removes a slot from `by_lock`. The caller has already removed it from its order.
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
        self.order(memory.checkpoint.is_some()).push(number, (lock.clone(), slot));
        self.by_lock.get_or_insert_with(&lock, SmallMap::default).insert(slot, (number, memory));
    }

    pub(super) fn len(&self) -> usize {
        self.plain.len + self.saved.len
    }

    /// Returns the number of checkpoints.
    pub(super) fn checkpoints(&self) -> usize {
        self.saved.len
    }

    /// Returns the number of a principal's checkpoints.
    pub(super) fn checkpoints_of(&self, principal: &Principal) -> u64 {
        self.sizes.by_owner.of(principal).locks
    }

    /// Returns the total size of all checkpoints.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        self.sizes.total
    }

    /// Returns the size of a principal's checkpoints.
    pub(super) fn usage_of(&self, principal: &Principal) -> Usage {
        Usage::bytes(self.sizes.by_owner.of(principal).bytes)
    }

    /// Returns all remembered slots in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&LockName, Slot, &(u64, SlotMemory))> {
        let all = self.by_lock.iter();
        all.flat_map(|(lock, slots)| slots.iter().map(move |(slot, memory)| (lock, *slot, memory)))
    }

    /// Checks the invariants of this type, and returns a description of the first violation.
    pub(super) fn check(&self, limits: SlotMemoryLimits) -> Result<(), String> {
        if self.exceeds(limits) {
            return Err(format!(
                "remembers {} slots and {:?}, which exceeds a limit",
                self.len(),
                self.sizes
            ));
        }
        let mut sizes = CheckpointSizes::default();
        self.iter().for_each(|(_, _, (_, memory))| sizes.add(memory));
        if self.sizes != sizes {
            return Err(format!("the checkpoints have {sizes:?}, but the counters say {:?}", self.sizes));
        }
        let by_number = |has_checkpoint| {
            let slots =
                self.iter().filter(|(_, _, (_, memory))| memory.checkpoint.is_some() == has_checkpoint);
            slots.map(|(lock, slot, (number, _))| (*number, (lock, slot))).collect::<BTreeMap<_, _>>()
        };
        let is_ordered = self.plain.iter().eq(by_number(false)) && self.saved.iter().eq(by_number(true));
        match is_ordered && self.iter().count() == self.len() {
            true => Ok(()),
            false => Err("the order of the slot memories doesn't match their numbers".into()),
        }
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
            in_order: self.in_order(),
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
    use crate::table::slot_order::EMPTY_MAX;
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
        let limits = SlotMemoryLimits { slots_max: 3, checkpoint_bytes_max: 100, keeps_checkpoints: true };
        let names: Vec<_> = ["a", "b", "c", "d"].map(|name| LockName::new(name).unwrap()).into();
        let mut memories = SlotMemories::new();
        memories.remember(&names[0], last(1, 1), limits);
        // Change the slots of `b` and `c` so often that `Order` has to remove its empty entries.
        for end in 2..3 * EMPTY_MAX as u64 {
            memories.remember(&names[1 + end as usize % 2], last(0, end), limits);
            assert!(memories.plain.entries.len() <= 2 * memories.len() + EMPTY_MAX);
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
