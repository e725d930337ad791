//! Decides whether a new acquire request is granted immediately, queued, or refused.

use super::principal_limits::acquisition_usage;
use super::{ApplyContext, LockTable};
use crate::command::{Acquire, AcquirePart, ClusterVersion, HoldOptions, Wait};
use crate::ids::{AcquisitionId, Millis, RequestNumber};
use crate::limits::{
    CAPACITY_MAX, DEADLINE_MAX, DEADLINE_MIN, LOCK_DELAY_MAX, PARTS_MAX, RESOURCES_MAX, WAIT_MAX,
};
use crate::lock::{Lock, SlotState};
use crate::mode::Mode;
use crate::reply::{BadArgument, LimitName, Refusal};
use crate::session::Session;

pub(super) enum Admission {
    Grant,
    Queue,
}

impl LockTable {
    /// Refuses new requests if the session has reached its limit of remembered results.
    pub(super) fn check_outcome_limit(&self, session: &Session) -> Result<(), Refusal> {
        let max = self.header.limits.outcomes_per_session_max;
        // `remembered` has to iterate over the acquisitions. So first compare an upper bound, which is cheap to
        // compute.
        let upper_bound = session.outcomes.len() + session.acquisitions.len();
        if upper_bound >= max as usize && session.remembered() >= max as usize {
            return Err(Refusal::LimitReached { limit: LimitName::OutcomesPerSession, max: max.into() });
        }
        Ok(())
    }

    /// Decides what happens with a new request.
    ///
    /// It is granted immediately only if all its locks have free slots and no queue. So it never overtakes a
    /// waiter.
    pub(super) fn admit(
        &self,
        ctx: &mut ApplyContext,
        session: &Session,
        request: &Acquire,
        id: AcquisitionId,
    ) -> Result<Admission, Refusal> {
        let limits = &self.header.limits;
        let max = limits.acquisitions_per_session_max;
        if session.acquisitions.len() >= max as usize {
            return Err(Refusal::LimitReached { limit: LimitName::AcquisitionsPerSession, max: max.into() });
        }
        // A rule can add resources to the request.
        let has_rules =
            !self.delay_rules.is_empty() && self.header.version >= ClusterVersion::KEEPS_CHECKPOINTS;
        let completed = has_rules.then(|| self.with_defaults(&request.parts));
        let parts = completed.as_deref().unwrap_or(&request.parts);
        self.check_usage(&session.principal, acquisition_usage(parts, &request.options.metadata))?;
        self.check_lock_delays(&request.parts)?;
        // `new_locks` counts the locks that the request would create, and `full` says whether any of its queues is
        // full. `unavailable` is the first lock that it can't get now.
        let (mut new_locks, mut full) = (0, false);
        let mut unavailable = None;
        for part in &request.parts {
            let Some(lock) = self.locks.get(&part.lock) else {
                new_locks += 1;
                if self.locks.len() as u64 + new_locks > limits.locks_max {
                    return Err(Refusal::LimitReached { limit: LimitName::Locks, max: limits.locks_max });
                }
                continue;
            };
            lock.check_capacity(part)?;
            full |= lock.queue.len() >= limits.waiters_per_lock_max;
            if unavailable.is_none() && !(lock.queue.is_empty() && lock.has_room(part.mode, part.slots)) {
                unavailable = Some((lock, part));
            }
        }
        let Some((lock, part)) = unavailable else { return Ok(Admission::Grant) };
        if request.wait == Wait::Try {
            return Err(self.try_refusal(lock, part));
        }
        if full {
            let max = limits.waiters_per_lock_max.into();
            return Err(Refusal::LimitReached { limit: LimitName::WaitersPerLock, max });
        }
        match self.find_deadlock(ctx, request, id) {
            Some(cycle) => Err(Refusal::WouldDeadlock(cycle)),
            None => Ok(Admission::Queue),
        }
    }

    /// Returns why `part` isn't available, for a request that doesn't wait.
    fn try_refusal(&self, lock: &Lock, part: &AcquirePart) -> Refusal {
        let waiting = lock.queue.len();
        if lock.has_room(part.mode, part.slots) {
            return Refusal::Queue { waiting };
        }
        for state in lock.slots.values() {
            match state {
                SlotState::Held(tenure) => {
                    if let Some(holder) = self.tenure_holder(tenure) {
                        return Refusal::Held { holder: Box::new(holder), waiting };
                    }
                }
                SlotState::Delayed(delay) => {
                    return Refusal::InLockDelay {
                        began: self.header.token_base.at(delay.began),
                        delay: delay.delay,
                        ended: delay.ended,
                    };
                }
            }
        }
        // Never reached: if the lock has no room, at least one of its slots isn't free.
        Refusal::Queue { waiting }
    }
}

/// Refuses requests that are invalid in every state of the table.
pub(super) fn validate(request: &Acquire, number: RequestNumber) -> Result<(), Refusal> {
    let bad = |what| Err(Refusal::BadArgument(what));
    if number == RequestNumber(0) {
        return bad(BadArgument::NumberZero);
    }
    if request.parts.is_empty() || request.parts.len() > PARTS_MAX {
        return bad(BadArgument::Parts);
    }
    if let Wait::Timeout(timeout) = request.wait
        && (timeout.0 == 0 || timeout > WAIT_MAX)
    {
        return bad(BadArgument::Wait);
    }
    if !deadlines_in_bounds(&request.options) {
        return bad(BadArgument::Deadline);
    }
    for (at, part) in request.parts.iter().enumerate() {
        if request.parts[..at].iter().any(|earlier| earlier.lock == part.lock) {
            return bad(BadArgument::LockTwice);
        }
        if part.capacity == 0 || part.capacity > CAPACITY_MAX {
            return bad(BadArgument::Capacity);
        }
        if part.slots == 0 || part.slots > part.capacity {
            return bad(BadArgument::Slots);
        }
        if part.delay.millis() > LOCK_DELAY_MAX {
            return bad(BadArgument::LockDelay);
        }
        if part.fenced_by.len() > RESOURCES_MAX {
            return bad(BadArgument::Resources);
        }
        if part.mode == Mode::Shared && part.capacity > 1 {
            return bad(BadArgument::Mode);
        }
    }
    Ok(())
}

impl Lock {
    /// Refuses a request if its capacity differs from that of the lock, or if it needs more slots than the lock
    /// has. If an admin has set the capacity of the lock, the request can have any capacity above 1.
    pub(crate) fn check_capacity(&self, part: &AcquirePart) -> Result<(), Refusal> {
        let is_overridden = self.capacity_set && part.capacity > 1;
        if self.capacity != part.capacity && !is_overridden {
            return Err(Refusal::CapacityMismatch { current: self.capacity, requested: part.capacity });
        }
        if part.slots > self.capacity {
            return Err(Refusal::TooManySlots { capacity: self.capacity, slots: part.slots });
        }
        Ok(())
    }
}

fn deadlines_in_bounds(options: &HoldOptions) -> bool {
    let deadlines = [options.hold_max, options.progress_timeout];
    deadlines.into_iter().flatten().all(|deadline: Millis| (DEADLINE_MIN..=DEADLINE_MAX).contains(&deadline))
}
