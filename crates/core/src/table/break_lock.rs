//! Applies the `BreakLock` command, with which an admin takes a lock away from its holders.

use super::{ApplyContext, LockTable};
use crate::command::BreakLock;
use crate::event::{Event, LockEvent};
use crate::ids::{AcquisitionId, LockName, Millis, Slot};
use crate::limits::ADMIN_LOCK_DELAY_MAX;
use crate::lock::SlotState;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};
use crate::session::{AcquisitionState, HeldPart};

impl LockTable {
    /// Takes a slot away from all holders that have this token. They keep their other locks.
    ///
    /// A holder may not learn of the break, and keep working until its lease ends. So the default lock-delay is its TTL
    /// plus its normal lock-delay (docs/internals/spec.md, section 4). The delay can still end early if all resources confirm
    /// that they reject the old token.
    pub(super) fn break_lock(&mut self, ctx: &mut ApplyContext, request: &BreakLock) -> Reply {
        let BreakLock { lock, slot, token, lock_delay, by } = request;
        if let Err(refusal) = check_admin_delay(*lock_delay) {
            return Reply::Refused(refusal);
        }
        let state = self.locks.get(lock).and_then(|lock| lock.slots.get(slot));
        let tenure = state.and_then(SlotState::tenure).filter(|tenure| tenure.token == *token);
        let Some(tenure) = tenure else {
            return Reply::Refused(Refusal::NotHeld { superseded: self.holder_of(lock, *slot) });
        };
        let holders = self.holder_views(tenure);
        let (lock, slot) = (lock.clone(), *slot);
        ctx.events.push(Event::Lock(LockEvent::Broken {
            lock: lock.clone(),
            slot,
            token: *token,
            by: by.clone(),
        }));
        for holder in &holders {
            self.set_admin_delay(holder.acquisition, &lock, slot, *lock_delay);
        }
        if lock_delay.is_some() {
            self.drop_pending_delay(&lock, slot);
        }
        for holder in &holders {
            if let Some(part) = self.held_part(holder.acquisition, &lock, slot) {
                self.end_holds(ctx, holder.acquisition, &[part], EndReason::Broken);
            }
        }
        let state = self.locks.get(&lock).and_then(|lock| lock.slots.get(&slot));
        let lock_delay = match state {
            Some(SlotState::Delayed(delay)) => delay.delay,
            Some(SlotState::Held(_)) | None => Millis(0),
        };
        Reply::Broken { holders, lock_delay }
    }

    /// Sets the lock-delay of a hold before an admin ends it. `None` means the holder's TTL plus its normal
    /// lock-delay.
    pub(super) fn set_admin_delay(
        &mut self,
        id: AcquisitionId,
        lock: &LockName,
        slot: Slot,
        lock_delay: Option<Millis>,
    ) {
        let Some(ttl) = self.sessions.get(&id.session).map(|session| session.ttl) else { return };
        if let Some(SlotState::Held(tenure)) = self.locks.get_mut(lock).and_then(|l| l.slots.get_mut(&slot))
            && let Some(holder) = tenure.holders.get_mut(&id)
        {
            holder.delay = lock_delay.unwrap_or(Millis(ttl.0.saturating_add(holder.delay.0)));
        }
    }

    /// Sets the pending lock-delay of a tenure to 0. A delay is pending if a shared holder was lost while others kept
    /// the slot. When the tenure ends, the longest delay applies. So the pending delay could otherwise override a
    /// shorter one that the admin has chosen. The resources that must confirm stay the same.
    fn drop_pending_delay(&mut self, lock: &LockName, slot: Slot) {
        if let Some(SlotState::Held(tenure)) = self.locks.get_mut(lock).and_then(|l| l.slots.get_mut(&slot)) {
            tenure.pending_delay.iter_mut().for_each(|pending| pending.delay = Millis(0));
        }
    }

    fn held_part(&self, id: AcquisitionId, lock: &LockName, slot: Slot) -> Option<HeldPart> {
        let acquisition = self.acquisition(id)?;
        match &acquisition.state {
            AcquisitionState::Waiting => None,
            AcquisitionState::Holding { held, .. } => {
                held.iter().find(|part| part.lock == *lock && part.slot == slot).cloned()
            }
        }
    }
}

/// Refuses a lock-delay above `ADMIN_LOCK_DELAY_MAX`.
pub(super) fn check_admin_delay(lock_delay: Option<Millis>) -> Result<(), Refusal> {
    match lock_delay {
        Some(lock_delay) if lock_delay > ADMIN_LOCK_DELAY_MAX => {
            Err(Refusal::BadArgument(BadArgument::AdminLockDelay))
        }
        Some(_) | None => Ok(()),
    }
}
