//! Applies the commands of admins and resources (`docs/internals/spec.md`, sections 4 and 5) to the reference implementation, a simple
//! model with which the tests compare the real lock table.

use palisade_core::command::{
    BreakLock, ClusterVersion, ConfirmFloor, EndSession, SetCapacity, SetDelayRule, SetLimits, SetVersion,
};
use palisade_core::ids::{LockName, Millis};
use palisade_core::limits::HISTORY_MAX;
use palisade_core::reply::{BadArgument, EndReason, LimitName, Refusal, Reply};

use super::endings::DelayChoice;
use super::reference::{ModelEvent, Reference, State};

/// The longest lock-delay that an admin may choose: the longest TTL plus the longest lock-delay of a request.
const ADMIN_LOCK_DELAY_MAX: Millis = Millis(86_400_000 + 60_000);

/// Returns the lock-delay after a hold that an admin ends. `named` is the one that the admin has chosen, if any.
fn choose_delay(named: Option<Millis>) -> Result<DelayChoice, Refusal> {
    match named {
        None => Ok(DelayChoice::TtlPlusNormal),
        Some(time) if time > ADMIN_LOCK_DELAY_MAX => Err(Refusal::BadArgument(BadArgument::AdminLockDelay)),
        Some(time) => Ok(DelayChoice::ChosenByAdmin(time)),
    }
}

impl Reference {
    pub(super) fn break_lock(&mut self, broken: &BreakLock) -> Result<Reply, Refusal> {
        let delay_choice = choose_delay(broken.lock_delay)?;
        let (lock, slot) = (&broken.lock, broken.slot);
        if self.tenure(lock, slot).is_none_or(|(_, token)| token != broken.token) {
            return Err(Refusal::NotHeld { superseded: self.first_holder(lock, slot) });
        }
        self.events.push(ModelEvent::Broken(lock.clone(), slot, broken.token, broken.by.clone()));
        let holders = self.holders(lock, slot);
        let views = holders
            .iter()
            .filter_map(|request| Some(self.view(request, request.holds_slot(lock, slot)?)))
            .collect();
        if let DelayChoice::ChosenByAdmin(_) = delay_choice {
            // A shared holder that expired earlier in this tenure may still require a lock-delay. The admin's choice replaces it.
            let holds = self.requests.iter_mut().flat_map(|request| &mut request.holds);
            for hold in holds.filter(|hold| hold.lock == *lock && hold.token == broken.token) {
                hold.required_delay = hold.required_delay.map(|_| Millis(0));
            }
        }
        let holders = self.holders(lock, slot);
        let ids: Vec<_> = holders.iter().map(|request| request.id).collect();
        for id in ids {
            let at = self.requests.iter().position(|request| request.id == id);
            let hold = at.and_then(|at| {
                let is_wanted = |hold: &super::reference::Hold| {
                    hold.end.is_none() && hold.lock == *lock && hold.slot == slot
                };
                Some((at, self.requests[at].holds.iter().position(is_wanted)?))
            });
            if let Some((at, hold)) = hold {
                self.end_hold(at, hold, EndReason::Broken, delay_choice);
            }
        }
        let lock_delay = self.delay(lock, slot).map_or(Millis(0), |delay| delay.delay);
        Ok(Reply::Broken { holders: views, lock_delay })
    }

    pub(super) fn end_session_by_admin(&mut self, end: &EndSession) -> Result<Reply, Refusal> {
        let delay_choice = choose_delay(end.lock_delay)?;
        if self.session(end.session).is_none() {
            return Err(self.refusal_without_session(end.session, None));
        }
        let of_session = self.requests.iter().filter(|request| request.id.session == end.session);
        let (held, waited): (Vec<_>, Vec<_>) =
            of_session.filter(|request| request.is_open()).partition(|request| request.state == State::Holds);
        let (held, waited) = (held.len() as u32, waited.len() as u32);
        self.end_session(end.session, EndReason::ByAdmin, delay_choice);
        Ok(Reply::SessionEnded { held, waited })
    }

    pub(super) fn set_capacity(&mut self, set: &SetCapacity) -> Result<Reply, Refusal> {
        if set.capacity == 0 || set.capacity > 10_000 {
            return Err(Refusal::BadArgument(BadArgument::Capacity));
        }
        if !self.locks().contains(&set.lock) {
            return Err(Refusal::NotInUse);
        }
        let mut before = 0;
        for capacity in self.capacities.iter_mut().filter(|capacity| capacity.lock == set.lock) {
            before = capacity.slots;
            (capacity.slots, capacity.set) = (set.capacity, true);
        }
        if before != set.capacity {
            self.events.push(ModelEvent::CapacitySet(set.lock.clone(), set.capacity));
        }
        // End the waits whose requests would be refused with the new capacity.
        for at in 0..self.requests.len() {
            let request = &self.requests[at];
            let part = request.parts.iter().find(|part| part.lock == set.lock);
            let mismatch = part.and_then(|part| self.check_capacity(part).err());
            if let Some(refusal) = mismatch.filter(|_| request.state == State::Waits) {
                self.end(at, EndReason::Refused, DelayChoice::Normal);
                self.requests[at].state = State::Refused(refusal);
            }
        }
        if set.capacity < before {
            self.break_cycles(&set.lock);
        }
        Ok(Reply::Done)
    }

    /// Ends waits until no deadlock is left, because a lower capacity can cause deadlocks. The specification doesn't say which
    /// waits end. So this ends those that the real table has ended (`self.deadlocked`), if they really are in a deadlock.
    fn break_cycles(&mut self, lock: &LockName) {
        for id in std::mem::take(&mut self.deadlocked) {
            let at = self.requests.iter().position(|r| r.id == id && r.state == State::Waits);
            let in_cycle = |at: &usize| self.requests[*at].task().is_some_and(|task| self.is_in_cycle(&task));
            if let Some(at) = at.filter(in_cycle) {
                self.end(at, EndReason::Deadlocked, DelayChoice::Normal);
            }
        }
        for at in 0..self.requests.len() {
            let waits = self.requests[at].state == State::Waits && self.requests[at].names(lock);
            let task = self.requests[at].task().filter(|_| waits);
            if task.is_some_and(|task| self.is_in_cycle(&task)) {
                // The table should have ended this wait, but hasn't. Ending it here makes the comparison fail.
                self.end(at, EndReason::Deadlocked, DelayChoice::Normal);
            }
        }
    }

    pub(super) fn set_rule(&mut self, set: &SetDelayRule) -> Result<Reply, Refusal> {
        let known = self.rules.iter().position(|(prefix, _)| *prefix == set.prefix);
        let Some(rule) = &set.rule else {
            if let Some(known) = known {
                self.rules.remove(known);
            }
            return Ok(Reply::Done);
        };
        if rule.least > rule.most || rule.most > Millis(60_000) {
            return Err(Refusal::BadArgument(BadArgument::DelayRule));
        }
        if rule.fenced_by.len() > 16 {
            return Err(Refusal::BadArgument(BadArgument::Resources));
        }
        match known {
            Some(known) => self.rules[known].1 = rule.clone(),
            None if self.rules.len() >= self.limits.delay_rules_max as usize => {
                let max = self.limits.delay_rules_max.into();
                return Err(Refusal::LimitReached { limit: LimitName::DelayRules, max });
            }
            None => self.rules.push((set.prefix.clone(), rule.clone())),
        }
        Ok(Reply::Done)
    }

    pub(super) fn set_limits(&mut self, set: &SetLimits) -> Result<Reply, Refusal> {
        let limits = &set.limits;
        let counts = [
            limits.sessions_max,
            limits.locks_max,
            limits.acquisitions_per_session_max.into(),
            limits.waiters_per_lock_max.into(),
            limits.outcomes_per_session_max.into(),
            limits.ended_sessions_max.into(),
            limits.slot_memories_max.into(),
            limits.principals_max.into(),
            limits.delay_rules_max.into(),
            limits.deadlock_search_max.into(),
        ];
        if counts.contains(&0)
            || limits.lock_delay_default > Millis(60_000)
            || limits.checkpoint_bytes_max < 4_096
        {
            return Err(Refusal::BadArgument(BadArgument::Limits));
        }
        if set.history.expired_max.max(set.history.others_max) > HISTORY_MAX {
            return Err(Refusal::BadArgument(BadArgument::HistorySize));
        }
        self.past.resize(set.history, self.version);
        self.limits = limits.clone();
        self.trim_ended_sessions();
        self.trim_slot_memories();
        Ok(Reply::Done)
    }

    pub(super) fn set_version(&mut self, set: &SetVersion) -> Result<Reply, Refusal> {
        if set.version < self.version {
            return Err(Refusal::Version { present: self.version, newest: ClusterVersion::CURRENT });
        }
        if set.version > self.version {
            self.version = set.version;
            self.events.push(ModelEvent::Version(set.version));
        }
        Ok(Reply::Done)
    }

    pub(super) fn confirm(&mut self, confirm: &ConfirmFloor) -> Result<Reply, Refusal> {
        let base = self.base;
        let unconfirmed = self
            .delays
            .iter_mut()
            .find(|delay| (&delay.lock, delay.slot) == (&confirm.lock, confirm.slot))
            .filter(|delay| delay.resources.contains(&confirm.resource))
            .filter(|delay| !delay.confirmed.contains(&confirm.resource));
        let Some(delay) = unconfirmed else { return Ok(Reply::Done) };
        // The resource must reject the last holder's token. That token is lower than the token of the log entry that began the
        // lock-delay, so the confirmed floor must be at least that high.
        if confirm.floor < base.token(delay.began) {
            return Err(Refusal::BadArgument(BadArgument::Floor));
        }
        delay.confirmed.push(confirm.resource.clone());
        self.events.push(ModelEvent::Confirmed(confirm.lock.clone(), confirm.slot, confirm.resource.clone()));
        self.finish_confirmed_delays();
        Ok(Reply::Done)
    }
}
