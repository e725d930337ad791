//! Remembers ended holds for the reference implementation: their history (`PastHolds`), and the last holder and checkpoint of
//! each slot (`PastSlots`). Both drop their oldest items at a limit, as the real lock table does.

use palisade_core::history::{EndedHold, HistorySizes};
use palisade_core::ids::{LockName, LogIndex, Slot};
use palisade_core::lock::Predecessor;
use palisade_core::payload::Checkpoint;
use palisade_core::reply::EndReason;
use palisade_core::table::{Change, SlotMemory};

#[derive(Clone, Default)]
pub struct PastHolds {
    sizes: HistorySizes,
    /// The number of holds that have ended so far. It numbers the next one.
    count: u64,
    /// Holds that expired, were overdue, or were ended by an admin.
    pub lost: HoldList,
    /// All other holds, most of which were released.
    pub others: HoldList,
}

/// Remembered holds, the oldest first.
#[derive(Clone, Default)]
pub struct HoldList {
    pub holds: Vec<EndedHold>,
    /// The log index at which the most recently dropped hold ended, or 0 if none was dropped. No hold that ended later is missing.
    pub known_after: LogIndex,
}

impl PastHolds {
    pub fn end(&mut self, hold: EndedHold) {
        let number = self.count;
        self.count += 1;
        let lost = matches!(
            hold.ended,
            EndReason::Expired | EndReason::ByAdmin | EndReason::Broken | EndReason::Overdue
        );
        let kept = if lost { &mut self.lost } else { &mut self.others };
        kept.holds.push(EndedHold { number, ..hold });
        self.trim();
    }

    pub fn resize(&mut self, sizes: HistorySizes) {
        self.sizes = sizes;
        self.trim();
    }

    fn trim(&mut self) {
        for (kept, max) in
            [(&mut self.lost, self.sizes.expired_max), (&mut self.others, self.sizes.others_max)]
        {
            while kept.holds.len() > max as usize {
                kept.known_after = kept.holds.remove(0).end;
            }
        }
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
