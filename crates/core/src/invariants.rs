//! Checks the invariants of the lock table, for tests.
//!
//! The table stores each hold and each wait twice: in the session, and in the lock's tenure or queue. Most checks here
//! compare these two sides, or compare a counter with what it counts.

use std::collections::BTreeSet;

use crate::ids::{AcquisitionId, LockName, Slot};
use crate::limits::LOCK_DELAY_MAX;
use crate::lock::{ActiveDelay, Lock, SlotState, Tenure};
use crate::mode::Mode;
use crate::session::{Acquisition, AcquisitionState, HeldPart};
use crate::table::LockTable;

impl LockTable {
    /// Checks everything that must be true between two commands, and returns a description of the first
    /// violation.
    ///
    /// This reads the whole table, so only tests should call it.
    pub fn check_invariants(&self) -> Result<(), String> {
        let holds = self.check_sessions()?;
        let holders = self.check_locks()?;
        // `check_sessions` has verified that each hold of a session appears as a holder in a tenure. So if the numbers
        // are equal, no tenure has a holder that the sessions don't know.
        if holds != holders {
            return Err(format!("the tenures have {holders} holders, but the sessions have {holds} holds"));
        }
        self.check_remembered()?;
        self.check_usage_counters()?;
        self.check_ticks_and_delay_rules()?;
        self.history().check(self.header().applied)
    }

    /// Checks all sessions. Returns the number of slots that their acquisitions hold.
    fn check_sessions(&self) -> Result<usize, String> {
        let (mut waiting, mut holds) = (0, 0);
        for (id, session) in self.sessions() {
            if self.ended_session(id).is_some() {
                return Err(format!("session {id} is both live and ended"));
            }
            if let Some((number, _)) = session.outcomes.range(..session.first_incomplete).next() {
                return Err(format!(
                    "session {id} remembers request {number}, which is below its first_incomplete {}",
                    session.first_incomplete
                ));
            }
            for (number, acquisition) in session.acquisitions.iter() {
                let acquisition_id = AcquisitionId { session: id, number };
                if session.outcomes.contains_key(&number) {
                    return Err(format!("acquisition {acquisition_id} is both active and ended"));
                }
                if number > session.highest {
                    return Err(format!(
                        "the number of acquisition {acquisition_id} is above the highest request number {}",
                        session.highest
                    ));
                }
                match &acquisition.state {
                    AcquisitionState::Waiting => {
                        waiting += 1;
                        self.check_waiter(acquisition_id, &acquisition)?;
                    }
                    AcquisitionState::Holding { held, .. } => {
                        holds += held.len();
                        self.check_holder(acquisition_id, &acquisition, held)?;
                    }
                }
            }
        }
        if waiting != self.counts().waiting {
            return Err(format!(
                "{waiting} acquisitions wait, but the counter says {}",
                self.counts().waiting
            ));
        }
        Ok(holds)
    }

    /// Checks that a waiter is in the queues of all its locks, and that its request fits their capacities.
    fn check_waiter(&self, acquisition_id: AcquisitionId, acquisition: &Acquisition) -> Result<(), String> {
        for part in &acquisition.parts {
            let Some(lock) = self.lock(&part.lock) else {
                return Err(format!("{acquisition_id} waits for {}, which doesn't exist", part.lock));
            };
            if !lock.queue.iter().any(|at| at == (acquisition.arrived, acquisition_id)) {
                return Err(format!("{acquisition_id} waits, but isn't in the queue of {}", part.lock));
            }
            if let Err(refusal) = lock.check_capacity(part) {
                return Err(format!(
                    "{acquisition_id} waits for {}, but doesn't fit its capacity: {refusal:?}",
                    part.lock
                ));
            }
        }
        Ok(())
    }

    /// Checks that a holder is in the tenure of each slot that it holds.
    fn check_holder(
        &self,
        acquisition_id: AcquisitionId,
        acquisition: &Acquisition,
        held: &[HeldPart],
    ) -> Result<(), String> {
        if held.is_empty() {
            return Err(format!("{acquisition_id} holds nothing"));
        }
        let mut seen = BTreeSet::new();
        for part in held {
            if !seen.insert((&part.lock, part.slot)) {
                return Err(format!("{acquisition_id} holds slot {} of {} twice", part.slot, part.lock));
            }
            if !acquisition.parts.iter().any(|requested| requested.lock == part.lock) {
                return Err(format!("{acquisition_id} holds {}, but didn't request it", part.lock));
            }
            let state = self.lock(&part.lock).and_then(|lock| lock.slots.get(&part.slot));
            let held = state.and_then(SlotState::tenure).is_some_and(|tenure| {
                tenure.holders.contains_key(&acquisition_id)
                    && (tenure.token, tenure.mode) == (part.token, part.mode)
            });
            if !held {
                return Err(format!("{acquisition_id} holds {}, but isn't in its tenure", part.lock));
            }
        }
        Ok(())
    }

    /// Checks all locks. Returns the number of holders of all tenures.
    fn check_locks(&self) -> Result<usize, String> {
        let (mut held, mut delayed, mut holders) = (0, 0, 0);
        for (name, lock) in self.locks() {
            if lock.is_idle() {
                return Err(format!("{name} is idle, but wasn't removed"));
            }
            self.check_queue(name, lock)?;
            for (slot, state) in &lock.slots {
                // An admin can lower the capacity while higher slots are still held.
                if slot.0 >= lock.capacity && !lock.capacity_set {
                    return Err(format!("{name} has slot {slot}, but a capacity of {}", lock.capacity));
                }
                match state {
                    SlotState::Delayed(delay) => {
                        delayed += 1;
                        self.check_delay(name, *slot, delay)?;
                    }
                    SlotState::Held(tenure) => {
                        held += 1;
                        holders += tenure.holders.len();
                        self.check_tenure(name, lock, *slot, tenure)?;
                    }
                }
            }
        }
        let counts = self.counts();
        if (held, delayed) != (counts.held, counts.delayed) {
            return Err(format!(
                "{held} slots are held and {delayed} are in lock-delay, but the counters say {counts:?}"
            ));
        }
        Ok(holders)
    }

    /// Checks that all acquisitions in the queue wait for the lock, and that the first one can't be granted yet.
    fn check_queue(&self, name: &LockName, lock: &Lock) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for (arrived, id) in lock.queue.iter() {
            let acquisition = self.session(id.session).and_then(|s| s.acquisitions.get(id.number));
            let waits = acquisition.is_some_and(|a| {
                a.state == AcquisitionState::Waiting
                    && a.arrived == arrived
                    && a.parts.iter().any(|part| part.lock == *name)
            });
            if !waits {
                return Err(format!("{id} is in the queue of {name}, but doesn't wait for it"));
            }
            if !seen.insert(id) {
                return Err(format!("{id} appears twice in the queue of {name}"));
            }
        }
        match lock.queue.head() {
            Some((_, head)) if self.can_grant(head) => {
                Err(format!("{head} is still waiting for {name}, but can be granted"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_tenure(&self, name: &LockName, lock: &Lock, slot: Slot, tenure: &Tenure) -> Result<(), String> {
        if tenure.token != self.header().token_base.token(tenure.begun) {
            return Err(format!(
                "token {} of {name} doesn't match the log entry of its tenure",
                tenure.token
            ));
        }
        if tenure.holders.is_empty() || tenure.slot != slot {
            return Err(format!("the tenure of slot {slot} of {name} has no holder, or another slot number"));
        }
        // A delay is pending only if a holder was lost while others still hold the slot.
        if tenure.mode == Mode::Exclusive && (tenure.holders.len() > 1 || tenure.pending_delay.is_some()) {
            return Err(format!("an exclusive tenure of {name} has or had a second holder"));
        }
        // An admin can raise the capacity of a lock that has shared holders.
        if tenure.mode == Mode::Shared && lock.capacity > 1 && !lock.capacity_set {
            return Err(format!("{name} is held in shared mode, but has a capacity of {}", lock.capacity));
        }
        for (id, holder) in &tenure.holders {
            if holder.grant < tenure.begun {
                return Err(format!("{id} was granted {name} before the tenure began"));
            }
        }
        Ok(())
    }

    fn check_delay(&self, name: &LockName, slot: Slot, delay: &ActiveDelay) -> Result<(), String> {
        if delay.delay.0 == 0 {
            return Err(format!("slot {slot} of {name} is in lock-delay, but the delay is 0"));
        }
        if !delay.confirmed.iter().all(|resource| delay.resources.contains(resource)) {
            return Err(format!(
                "a resource confirmed slot {slot} of {name}, but the lock-delay doesn't wait for it"
            ));
        }
        if delay.is_confirmed() {
            return Err(format!(
                "slot {slot} of {name} is in lock-delay, but all its resources have confirmed"
            ));
        }
        Ok(())
    }

    fn check_ticks_and_delay_rules(&self) -> Result<(), String> {
        let ticks = self.ticks();
        for (id, session) in self.sessions() {
            if session.ticks > ticks.count || session.last_command > self.header().applied {
                return Err(format!("session {id} has a higher tick or log index than the table"));
            }
        }
        if ticks.last.is_some_and(|last| self.header().lease.is_none_or(|lease| last <= lease.epoch)) {
            return Err(format!("the last tick is older than the current lease epoch: {ticks:?}"));
        }
        for (prefix, rule) in self.delay_rules() {
            if rule.least > rule.most || rule.most > LOCK_DELAY_MAX {
                return Err(format!("the lock-delay rule for {prefix} is invalid: {rule:?}"));
            }
        }
        Ok(())
    }
}
