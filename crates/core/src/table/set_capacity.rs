//! Applies the command `SetCapacity`, with which an admin changes the number of slots of a lock.

use super::{ApplyContext, LockTable};
use crate::command::SetCapacity;
use crate::event::{Event, LockEvent};
use crate::ids::AcquisitionId;
use crate::limits::CAPACITY_MAX;
use crate::reply::{BadArgument, EndReason, Refusal, Reply};
use crate::session::OutcomeKind;

impl LockTable {
    /// Sets the capacity of a lock that is in use (docs/internals/spec.md, section 4). The capacity applies as long as
    /// the lock is held, waited for, or in lock-delay.
    ///
    /// Slots beyond a smaller capacity aren't granted again once their holds and delays have ended.
    ///
    /// Some waiters no longer fit and get an error: those that need more slots than the lock now has, and those that
    /// requested a capacity of 1 if it is now higher. The latter rely on the lock not being a semaphore.
    pub(super) fn set_capacity(&mut self, ctx: &mut ApplyContext, set: &SetCapacity) -> Reply {
        if set.capacity == 0 || set.capacity > CAPACITY_MAX {
            return Reply::Refused(Refusal::BadArgument(BadArgument::Capacity));
        }
        let Some(lock) = self.locks.get_mut(&set.lock) else { return Reply::Refused(Refusal::NotInUse) };
        let before = lock.capacity;
        lock.capacity = set.capacity;
        lock.capacity_set = true;
        if before != set.capacity {
            ctx.events
                .push(Event::Lock(LockEvent::CapacitySet { lock: set.lock.clone(), capacity: set.capacity }));
        }
        for (id, refusal) in self.refused_waiters(set) {
            let how = OutcomeKind::Refused(Box::new(refusal));
            self.end_waiting(ctx, id, EndReason::Refused, how, None);
        }
        // A smaller capacity can cause a deadlock. A waiter may have depended on a slot that is no longer granted,
        // while the holders of all remaining slots wait for that waiter's task.
        if set.capacity < before {
            let waiters: Vec<_> = self.waiters(set).collect();
            waiters.into_iter().for_each(|id| self.break_deadlocks(ctx, id));
        }
        ctx.touched.push(set.lock.clone());
        Reply::Done
    }

    fn waiters(&self, set: &SetCapacity) -> impl Iterator<Item = AcquisitionId> {
        self.locks.get(&set.lock).into_iter().flat_map(|lock| lock.queue.iter()).map(|(_, id)| id)
    }

    /// Returns the waiters that don't fit the new capacity, each with its error.
    fn refused_waiters(&self, set: &SetCapacity) -> Vec<(AcquisitionId, Refusal)> {
        let Some(lock) = self.locks.get(&set.lock) else { return Vec::new() };
        let refused = self.waiters(set).filter_map(|id| {
            let part = self.full_acquisition(id)?.parts.iter().find(|part| part.lock == set.lock)?;
            Some((id, lock.check_capacity(part).err()?))
        });
        refused.collect()
    }
}
