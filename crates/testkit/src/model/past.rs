//! Remembers ended holds for the reference implementation: their history (`PastHolds`), and the last holder and checkpoint of
//! each slot (`PastSlots`). Both drop items at a limit, as the real lock table does.

use std::cmp::Reverse;

use palisade_core::command::ClusterVersion;
use palisade_core::history::{EndedHold, HistorySizes};
use palisade_core::ids::{LockName, LogIndex, Slot};
use palisade_core::limits::{OLDER_HOLDS_MAX, OLDER_HOLDS_PER_LOCK_MAX};
use palisade_core::lock::Predecessor;
use palisade_core::payload::Checkpoint;
use palisade_core::reply::EndReason;
use palisade_core::table::{Change, SlotMemory};

#[derive(Clone, Default)]
pub struct PastHolds {
    sizes: HistorySizes,
    /// Every hold that has ended so far, also the forgotten ones. Its position is its number.
    pub all: Vec<EndedHold>,
    /// The numbers of the lost holds whose next holder must be known.
    pub with_known_successor: Vec<u64>,
    /// Holds that expired, were overdue, or were ended by an admin.
    pub lost: HoldList,
    /// All other holds, most of which were released.
    pub others: HoldList,
}

/// Remembered holds, the oldest first.
#[derive(Clone, Default)]
pub struct HoldList {
    pub holds: Vec<EndedHold>,
    /// The number of holds at the start that only stay as the last ones of their locks.
    older: usize,
    /// The highest log index at which a dropped hold ended, or 0 if none was dropped. No hold that ended later is missing.
    pub known_after: LogIndex,
}

impl HoldList {
    fn trim(&mut self, latest_max: u32, version: ClusterVersion) {
        let older_max = if version.0 >= 6 { latest_max.min(OLDER_HOLDS_MAX) as usize } else { 0 };
        while self.holds.len() - self.older > latest_max as usize {
            let own = self.older_of(self.older);
            let would_have_most = self.next_to_forget().is_some_and(|next| {
                self.older >= older_max
                    && self.family(next) == self.family(self.older)
                    && own.len() + 1 >= self.older_of(next).len()
            });
            self.older += 1;
            if let Some(oldest) =
                own.first().filter(|_| would_have_most || own.len() == OLDER_HOLDS_PER_LOCK_MAX)
            {
                self.forget(*oldest);
            }
        }
        while let Some(next) = self.next_to_forget().filter(|_| self.older > older_max) {
            self.forget(next);
        }
    }

    /// Returns the position of the oldest hold of the largest lock in the largest family.
    fn next_to_forget(&self) -> Option<usize> {
        (0..self.older).max_by_key(|at| {
            let in_family = (0..self.older).filter(|other| self.family(*other) == self.family(*at)).count();
            let count = self.older_of(*at).len();
            (
                in_family,
                count,
                (count == 1).then_some(Reverse(*at)),
                self.holds[*at].lock.clone(),
                Reverse(*at),
            )
        })
    }

    fn family(&self, at: usize) -> Option<&str> {
        self.holds[at].lock.as_str().split('/').next()
    }

    /// Returns the positions of the older holds that have the same lock as the hold at this position.
    fn older_of(&self, at: usize) -> Vec<usize> {
        (0..self.older).filter(|other| self.holds[*other].lock == self.holds[at].lock).collect()
    }

    fn forget(&mut self, at: usize) {
        self.known_after = self.known_after.max(self.holds.remove(at).end);
        self.older -= 1;
    }
}

impl PastHolds {
    pub fn end(&mut self, hold: EndedHold, version: ClusterVersion) {
        let hold = EndedHold { number: self.all.len() as u64, ..hold };
        let lost = matches!(
            hold.ended,
            EndReason::Expired | EndReason::ByAdmin | EndReason::Broken | EndReason::Overdue
        );
        if lost && version.0 >= 6 {
            self.with_known_successor.push(hold.number);
        }
        self.all.push(hold.clone());
        let kept = if lost { &mut self.lost } else { &mut self.others };
        kept.holds.push(hold);
        self.resize(self.sizes, version);
    }

    pub fn resize(&mut self, sizes: HistorySizes, version: ClusterVersion) {
        self.sizes = sizes;
        self.lost.trim(sizes.expired_max, version);
        self.others.trim(sizes.others_max, version);
    }
}

/// The last holder and the checkpoint of each slot. The slot that changed last is at the end.
#[derive(Clone, Default)]
pub struct PastSlots {
    pub slots: Vec<(LockName, Slot, SlotMemory)>,
}

impl PastSlots {
    pub fn get(&self, lock: &LockName, slot: Slot) -> Option<&SlotMemory> {
        let found = self.slots.iter().find(|(name, at, _)| name == lock && *at == slot);
        found.map(|(_, _, memory)| memory)
    }

    /// Records the end of a hold, which makes it the last one of its slot.
    pub fn record_last_holder(&mut self, lock: &LockName, last: Predecessor) {
        let slot = last.slot;
        self.touch(lock, slot).last = Some(last);
    }

    /// Records the checkpoint of a slot, or its removal. `at` is the log index of the change plus the token base.
    pub fn record_checkpoint(
        &mut self,
        lock: &LockName,
        slot: Slot,
        checkpoint: Option<Checkpoint>,
        at: u64,
    ) {
        let memory = self.touch(lock, slot);
        (memory.checkpoint, memory.checkpoint_changed) = (checkpoint, Change { number: at, original: 0 });
    }

    /// Moves the slot to the end, and returns its memory.
    fn touch(&mut self, lock: &LockName, slot: Slot) -> &mut SlotMemory {
        let known = self.slots.iter().position(|(name, at, _)| name == lock && *at == slot);
        let memory = known.map(|at| self.slots.remove(at).2).unwrap_or_default();
        self.slots.push((lock.clone(), slot, memory));
        let last = self.slots.len() - 1;
        &mut self.slots[last].2
    }

    /// Forgets slots until the limits are met, starting with the slot that has been unchanged for the longest time.
    pub fn trim(&mut self, slots_max: u32, bytes_max: u64) {
        while self.slots.len() > slots_max as usize || self.bytes() > bytes_max {
            self.slots.remove(0);
        }
    }

    /// Does the same as `trim`, but neither counts nor forgets slots that have a checkpoint.
    pub fn trim_without_checkpoints(&mut self, slots_max: u32) {
        let mut surplus = (self.slots.len() - self.checkpoints()).saturating_sub(slots_max as usize);
        self.slots.retain(|(_, _, memory)| {
            let goes = surplus > 0 && memory.checkpoint.is_none();
            surplus -= usize::from(goes);
            !goes
        });
    }

    pub fn checkpoints(&self) -> usize {
        self.slots.iter().filter(|(_, _, memory)| memory.checkpoint.is_some()).count()
    }

    pub fn bytes(&self) -> u64 {
        let checkpoints = self.slots.iter().filter_map(|(_, _, memory)| memory.checkpoint.as_ref());
        checkpoints.map(|checkpoint| checkpoint.data.as_bytes().len() as u64).sum()
    }
}
