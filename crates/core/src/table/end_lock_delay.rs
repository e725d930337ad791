//! Applies the `EndLockDelay` command, which the leader proposes when the time of a lock-delay has passed.

use super::principal_limits::slot_usage;
use super::{ApplyContext, LockTable};
use crate::command::EndLockDelay;
use crate::event::{Event, LockEvent};
use crate::ids::{LockName, Slot};
use crate::lock::SlotState;
use crate::reply::Reply;

impl LockTable {
    /// Ends the lock-delay of a slot.
    ///
    /// Does nothing if another leader has taken over since the command was proposed, or if this delay has already
    /// ended.
    pub(super) fn end_lock_delay(&mut self, ctx: &mut ApplyContext, end: &EndLockDelay) -> Reply {
        if !self.is_current_epoch(end.epoch) {
            return Reply::Done;
        }
        if self.delay(&end.lock, end.slot).is_some_and(|delay| delay.began == end.began) {
            self.end_delay(ctx, &end.lock, end.slot);
        }
        Reply::Done
    }

    /// Frees a slot that is in lock-delay. Adds the lock to `ctx.touched`, so that `grant_waiters` offers the slot to
    /// the waiters as the last step of this log entry.
    pub(super) fn end_delay(&mut self, ctx: &mut ApplyContext, name: &LockName, slot: Slot) {
        let Some(began) = self.delay(name, slot).map(|delay| delay.began) else { return };
        let Some(lock) = self.locks.get_mut(name) else { return };
        if let Some(SlotState::Delayed(delay)) = lock.slots.remove(&slot) {
            self.usages.subtract(&delay.owner, slot_usage(name, &delay.resources));
        }
        self.counts.delayed -= 1;
        ctx.touched.push(name.clone());
        ctx.events.push(Event::Lock(LockEvent::DelayEnded { lock: name.clone(), slot, began }));
    }
}
