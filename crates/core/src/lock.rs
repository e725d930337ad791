//! The state of one lock: its slots and its queue.
//!
//! A `Lock` stores a `SlotState` for each slot that isn't free. The slot is either held, which a `Tenure` with its
//! `Holder`s describes, or in lock-delay (`ActiveDelay`). The code that changes this state is in `table/`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::{AcquisitionId, LogIndex, Millis, Principal, ResourceName, Slot, WallTime};
use crate::mode::Mode;
use crate::queue::WaitQueue;
use crate::reply::EndReason;
use crate::small_map::SmallMap;
use crate::token::Token;

/// A lock that is held, in lock-delay, or waited for. Other locks aren't stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The number of slots.
    pub capacity: u32,
    /// True if an admin has set the capacity. It then overrides every requested capacity above 1. A client that
    /// requests 1 expects to be the only holder, so it gets an error if the capacity is higher.
    pub capacity_set: bool,
    /// The slots that aren't free.
    pub slots: SmallMap<Slot, SlotState>,
    pub queue: WaitQueue,
}

/// A slot that is not free.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlotState {
    /// Held by one exclusive holder, or by one or more shared holders.
    Held(Tenure),
    /// In lock-delay: nobody can acquire the slot yet.
    Delayed(Box<ActiveDelay>),
}

/// The time during which a slot is held without a gap.
///
/// An exclusive tenure has one holder. Shared holders that overlap form one tenure and have the same token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The token base plus `begun`.
    pub token: Token,
    /// The index of the entry that started the tenure.
    pub begun: LogIndex,
    /// The wall clock time of that entry.
    pub begun_at: WallTime,
    pub slot: Slot,
    pub mode: Mode,
    /// Never empty.
    pub holders: SmallMap<AcquisitionId, Holder>,
    /// The lock-delay that starts at the end of this tenure, because shared holders were lost. `None` if no holder
    /// was lost so far.
    pub pending_delay: Option<Box<PendingDelay>>,
}

/// One holder of a tenure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The entry that granted the lock to this holder.
    pub grant: LogIndex,
    /// The wall clock time of that entry.
    pub granted_at: WallTime,
    /// The lock-delay that starts if this holder is lost.
    pub delay: Millis,
    /// All resources that the lock protects, if all of them check tokens. If empty, the lock-delay can't end
    /// early.
    pub fenced_by: Vec<ResourceName>,
}

/// The lock-delay of a lost holder that hasn't started yet. If a shared holder is lost while others still hold the
/// slot, its lock-delay starts only when the last of them ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingDelay {
    pub delay: Millis,
    /// The resources that must confirm a token floor to end the delay early. If empty, it can't end early.
    pub resources: Vec<ResourceName>,
    /// The principal of the last lost holder. The delay counts toward its limits.
    pub owner: Principal,
}

/// A lock-delay that has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveDelay {
    /// The entry that started the delay. A command that ends the delay names this entry.
    pub began: LogIndex,
    /// The wall clock time of that entry.
    pub began_at: WallTime,
    /// The token of the tenure before the delay.
    pub ended: Token,
    pub delay: Millis,
    /// The resources that must confirm a token floor to end the delay early. If empty, it can't end early.
    pub resources: Vec<ResourceName>,
    /// The resources that have confirmed a token floor.
    pub confirmed: BTreeSet<ResourceName>,
    /// The principal of the last lost holder. The delay counts toward its limits.
    pub owner: Principal,
}

/// The range of lock-delays that holders can choose for locks with a certain prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayRule {
    pub least: Millis,
    pub most: Millis,
    /// The value of `fenced_by` for requests that name no resources.
    pub fenced_by: Vec<ResourceName>,
}

/// The last holder of a slot, and how its hold ended. The table remembers it for the next holder and for token checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub slot: Slot,
    pub acquisition: AcquisitionId,
    pub client: crate::ids::ClientName,
    pub token: Token,
    pub ended: EndReason,
    /// The entry that ended the hold.
    pub end: LogIndex,
    /// The wall clock time of that entry.
    pub ended_at: WallTime,
}

impl Lock {
    /// Creates a lock that is free and has no waiters.
    pub fn new(capacity: u32) -> Self {
        Self { capacity, capacity_set: false, slots: SmallMap::default(), queue: WaitQueue::default() }
    }

    /// Returns the lowest free slot at or above `from`.
    pub(crate) fn free_slot(&self, from: Slot) -> Option<Slot> {
        // `slots` contains only the slots that aren't free, in order. Count them from `from` on, up to the first
        // missing number.
        let taken =
            self.slots.range(from..).zip(from.0..).take_while(|((slot, _), at)| slot.0 == *at).count();
        let free = from.0 + u32::try_from(taken).ok()?;
        (free < self.capacity).then_some(Slot(free))
    }

    /// Returns the number of free slots.
    pub(crate) fn free_slots(&self) -> u32 {
        // Slots beyond the capacity can be left if an admin has lowered it. They don't count.
        let has_excess_slots = self.slots.last_key_value().is_some_and(|(last, _)| last.0 >= self.capacity);
        let taken =
            if has_excess_slots { self.slots.range(..Slot(self.capacity)).count() } else { self.slots.len() };
        self.capacity - u32::try_from(taken).unwrap_or(self.capacity)
    }

    /// Returns whether there are enough free slots, or a shared tenure that the request can join. Waiters in the
    /// queue don't matter here.
    pub(crate) fn has_room(&self, mode: Mode, slots: u32) -> bool {
        self.free_slots() >= slots || (mode == Mode::Shared && self.shared_tenure().is_some())
    }

    /// Returns the shared tenure that shared requests can join. If an admin has raised the capacity above 1, existing
    /// shared holders remain, but nobody can join them.
    pub(crate) fn shared_tenure(&self) -> Option<&Tenure> {
        let tenure = self.slots.get(&Slot(0))?.tenure()?;
        (self.capacity == 1 && tenure.mode == Mode::Shared).then_some(tenure)
    }

    /// Returns whether the lock can be removed from the table.
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty() && self.queue.is_empty()
    }
}

impl SlotState {
    /// Returns the tenure, or `None` if the slot is in lock-delay.
    pub fn tenure(&self) -> Option<&Tenure> {
        match self {
            Self::Held(tenure) => Some(tenure),
            Self::Delayed(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_slot_beyond_the_capacity_is_free() {
        let lock = Lock::new(2);
        assert_eq!([1, 2].map(|from| lock.free_slot(Slot(from))), [Some(Slot(1)), None]);
    }
}
