//! Applies the `ConfirmFloor` command, which can end a lock-delay early.

use super::{ApplyContext, LockTable};
use crate::command::ConfirmFloor;
use crate::event::{Event, LockEvent};
use crate::ids::{LockName, Slot};
use crate::limits::TOKEN_MAX;
use crate::lock::{ActiveDelay, SlotState};
use crate::reply::{BadArgument, Refusal, Reply};

impl LockTable {
    /// Records that a resource rejects all tokens below a floor (early fencing, docs/internals/spec.md, section 5).
    ///
    /// The holder or an admin has named the resources that the lock protects. When all of them have
    /// confirmed, the previous holder can't cause any damage, and the lock-delay ends early.
    ///
    /// After an admin has broken a lock, the delay includes the holder's TTL. That part ends early as well, because the
    /// resources reject the holder even if it is still working. A confirmation that is late, repeated, or from a
    /// resource that the delay doesn't name has no effect.
    pub(super) fn confirm_floor(&mut self, ctx: &mut ApplyContext, confirm: &ConfirmFloor) -> Reply {
        let base = self.header.token_base;
        let lock = self.locks.get_mut(&confirm.lock);
        let Some(SlotState::Delayed(delay)) = lock.and_then(|lock| lock.slots.get_mut(&confirm.slot)) else {
            return Reply::Done;
        };
        if !delay.resources.contains(&confirm.resource) || delay.confirmed.contains(&confirm.resource) {
            return Reply::Done;
        }
        // `began` is the log index of the entry that started the delay, so all earlier tokens are lower. With
        // a lower floor, the resource could still accept the previous holder.
        // The upper limit is checked as well, because a token that is read from the log can be any number.
        if confirm.floor < base.token(delay.began) || confirm.floor.get() > TOKEN_MAX {
            return Reply::Refused(Refusal::BadArgument(BadArgument::Floor));
        }
        delay.confirmed.insert(confirm.resource.clone());
        let all_confirmed = delay.is_confirmed();
        let (lock, slot, resource) = (confirm.lock.clone(), confirm.slot, confirm.resource.clone());
        ctx.events.push(Event::Lock(LockEvent::FloorConfirmed { lock, slot, resource }));
        if all_confirmed {
            self.end_delay(ctx, &confirm.lock, confirm.slot);
        }
        Reply::Done
    }

    /// Returns the current lock-delay of a slot, if it has one.
    pub(crate) fn delay(&self, lock: &LockName, slot: Slot) -> Option<&ActiveDelay> {
        match self.locks.get(lock)?.slots.get(&slot)? {
            SlotState::Delayed(delay) => Some(delay),
            SlotState::Held(_) => None,
        }
    }
}

impl ActiveDelay {
    /// Returns whether all named resources have confirmed. If none is named, the delay can't end early.
    pub(crate) fn is_confirmed(&self) -> bool {
        !self.resources.is_empty() && self.resources.iter().all(|resource| self.confirmed.contains(resource))
    }
}
