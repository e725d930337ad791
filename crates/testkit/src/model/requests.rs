//! Acquire requests in the reference implementation (`docs/internals/spec.md`, sections 4 and 6).

use palisade_core::command::{Acquire, AcquirePart, LockDelay, Wait};
use palisade_core::ids::{AcquisitionId, LockName, LockPrefix, LogIndex, Millis, RequestNumber, SessionId};
use palisade_core::lock::DelayRule;
use palisade_core::mode::Mode;
use palisade_core::reply::{BadArgument, Deadlock, LimitName, Refusal, Reply};

use super::reference::{Capacity, ModelEvent, Reference, Request, State};

impl Reference {
    pub(super) fn acquire(&mut self, request: &Acquire) -> Result<Reply, Refusal> {
        let session = self.record_command(request.session, None)?;
        session.first_incomplete = session.first_incomplete.max(request.first_incomplete);
        let (first_incomplete, highest) = (session.first_incomplete, session.highest);
        // If the request has no number, the cluster chooses the next one.
        let number = match request.number {
            Some(number) => number,
            None if highest.0 == u64::MAX => return Err(Refusal::BadArgument(BadArgument::NumberReused)),
            None => RequestNumber(first_incomplete.0.max(highest.0 + 1)),
        };
        let id = AcquisitionId { session: request.session, number };
        if let Some(known) = self.find_remembered(id) {
            let known = &self.requests[known];
            if known.asked.as_ref().is_some_and(|known| content(known) != content(request)) {
                return Err(Refusal::BadArgument(BadArgument::NumberReused));
            }
            return self.reply_for(known);
        }
        if number < first_incomplete {
            return Err(Refusal::RequestTooOld { first_incomplete });
        }
        check_arguments(request, number)?;
        self.room_for_outcome(id.session)?;
        let checked = self.check_request(request, id);
        self.raise_highest_number(id);
        let (state, parts) = match &checked {
            Ok(parts) => (State::Waits, parts.clone()),
            Err(refusal) => (State::Refused(refusal.clone()), Vec::new()),
        };
        // Remember a refused request as well, so that a repeated one gets the same error.
        self.requests.push(self.new_request(id, request, state, parts));
        checked?;
        for part in &request.parts {
            if self.capacity(&part.lock).is_none() {
                let capacity = Capacity { lock: part.lock.clone(), slots: part.capacity, set: false };
                self.capacities.push(capacity);
            }
        }
        let at = self.requests.len() - 1;
        // Grant the request immediately if it is first in all its queues and its slots are free.
        if self.fits(&self.requests[at]) {
            self.grant(at);
        } else {
            let locks = request.parts.iter().map(|part| part.lock.clone()).collect();
            self.events.push(ModelEvent::Queued(id, locks));
        }
        self.reply_for(&self.requests[at])
    }

    fn new_request(
        &self,
        id: AcquisitionId,
        request: &Acquire,
        state: State,
        parts: Vec<AcquirePart>,
    ) -> Request {
        Request {
            id,
            asked: Some(request.clone()),
            parts,
            metadata: request.options.metadata.clone(),
            metadata_revision: 0,
            reports: (None, None, 0),
            arrived: self.now,
            arrived_at: self.wall,
            grant: LogIndex(0),
            state,
            holds: Vec::new(),
        }
    }

    /// Returns the index of a request in `requests`, if the real table still remembers it. The table remembers the requests of a
    /// live session that wait or hold locks, and those that the client may still retry.
    pub(super) fn find_remembered(&self, id: AcquisitionId) -> Option<usize> {
        let first_incomplete = self.session(id.session)?.first_incomplete;
        self.requests.iter().position(|r| r.id == id && (r.is_open() || id.number >= first_incomplete))
    }

    pub(super) fn raise_highest_number(&mut self, id: AcquisitionId) {
        if let Some(session) = self.session_mut(id.session) {
            session.highest = session.highest.max(id.number);
        }
    }

    /// Returns the reply to a request that is already in the table.
    fn reply_for(&self, known: &Request) -> Result<Reply, Refusal> {
        match &known.state {
            State::Waits => {
                let queue_position = |part: &AcquirePart| {
                    let ahead = self.waiters(&part.lock);
                    ahead.iter().take_while(|id| **id != known.id).count() as u32 + 1
                };
                let queue_position = match known.state {
                    State::Waits => known.parts.iter().map(queue_position).max().unwrap_or(1),
                    _ => 1,
                };
                Ok(Reply::Queued { acquisition: known.id, queue_position })
            }
            State::Holds => Ok(Reply::Granted(self.grant_of(known))),
            State::Ended { how, at } => {
                // Find a hold that lasted until the request ended. The error names the current holder of its slot.
                let last = known.holds.iter().find(|hold| hold.end.is_some_and(|(_, end)| end == *at));
                let superseded = last.and_then(|hold| self.first_holder(&hold.lock, hold.slot));
                Err(Refusal::AlreadyEnded { ended: *how, superseded })
            }
            State::Refused(refusal) => Err(refusal.clone()),
        }
    }

    /// Checks that the cluster may remember one more result for the session.
    pub(super) fn room_for_outcome(&self, session: SessionId) -> Result<(), Refusal> {
        let first_incomplete =
            self.session(session).map_or(RequestNumber(0), |session| session.first_incomplete);
        let known = self
            .requests
            .iter()
            .filter(|r| r.id.session == session && r.id.number >= first_incomplete)
            .count();
        let max = self.limits.outcomes_per_session_max;
        if known >= max as usize {
            return Err(Refusal::LimitReached { limit: LimitName::OutcomesPerSession, max: max.into() });
        }
        Ok(())
    }

    /// Checks whether a new request may enter the queues. Returns its parts after the lock-delay rules have been applied.
    fn check_request(&self, request: &Acquire, id: AcquisitionId) -> Result<Vec<AcquirePart>, Refusal> {
        let full = |limit, max: u64| Err(Refusal::LimitReached { limit, max });
        let open = self.requests.iter().filter(|r| r.id.session == id.session && r.is_open()).count();
        let max = self.limits.acquisitions_per_session_max;
        if open >= max as usize {
            return full(LimitName::AcquisitionsPerSession, max.into());
        }
        let parts = request.parts.iter().map(|part| self.apply_rule(part)).collect::<Result<Vec<_>, _>>()?;
        let locks = self.locks();
        let mut new = 0;
        for part in &parts {
            match self.capacity(&part.lock) {
                None => {
                    new += 1;
                    if locks.len() as u64 + new > self.limits.locks_max {
                        return full(LimitName::Locks, self.limits.locks_max);
                    }
                }
                Some(_) => self.check_capacity(part)?,
            }
        }
        let fits =
            |part: &AcquirePart| self.waiters(&part.lock).is_empty() && self.free_slots(part).is_some();
        if let Some(part) = parts.iter().find(|part| !fits(part)) {
            if request.wait == Wait::Try {
                return Err(self.refusal_for_try(part));
            }
            let max = self.limits.waiters_per_lock_max;
            if parts.iter().any(|part| self.waiters(&part.lock).len() as u32 >= max) {
                return full(LimitName::WaitersPerLock, max.into());
            }
            if let Some(task) = &request.task {
                // Add the request to a copy, and look for a deadlock there.
                let mut after = self.clone();
                after.requests.push(self.new_request(id, request, State::Waits, parts.clone()));
                if after.is_in_cycle(&(id.session, task.clone())) {
                    return Err(Refusal::WouldDeadlock(Deadlock { steps: Vec::new() }));
                }
            }
        }
        Ok(parts)
    }

    /// Checks that a part names the current capacity of the lock, and needs at most this number of slots. If an admin has set the
    /// capacity, a part may name any capacity above 1.
    pub(super) fn check_capacity(&self, part: &AcquirePart) -> Result<(), Refusal> {
        match self.capacity(&part.lock) {
            Some(lock) if lock.slots != part.capacity && !(lock.set && part.capacity > 1) => {
                Err(Refusal::CapacityMismatch { current: lock.slots, requested: part.capacity })
            }
            Some(lock) if lock.slots < part.slots => {
                Err(Refusal::TooManySlots { capacity: lock.slots, slots: part.slots })
            }
            _ => Ok(()),
        }
    }

    /// Returns the lock-delay rule for a lock. If several prefixes match, the longest one counts.
    pub fn rule(&self, lock: &LockName) -> Option<&(LockPrefix, DelayRule)> {
        let fit = self.rules.iter().filter(|(prefix, _)| lock.as_str().starts_with(prefix.as_str()));
        fit.max_by_key(|(prefix, _)| prefix.as_str().len())
    }

    /// Applies the lock-delay rule of a part's lock. The rule can change the part's lock-delay and resources, or refuse the part.
    fn apply_rule(&self, part: &AcquirePart) -> Result<AcquirePart, Refusal> {
        let mut part = part.clone();
        if let Some((prefix, rule)) = self.rule(&part.lock) {
            match part.delay {
                LockDelay::Explicit(delay) if delay < rule.least || delay > rule.most => {
                    let (least, most) = (rule.least, rule.most);
                    return Err(Refusal::LockDelayOutOfRange { prefix: prefix.clone(), least, most });
                }
                LockDelay::Explicit(_) => {}
                LockDelay::Default(delay) => {
                    part.delay = LockDelay::Default(delay.clamp(rule.least, rule.most));
                }
            }
            if part.fenced_by.is_empty() {
                part.fenced_by.clone_from(&rule.fenced_by);
            }
        }
        Ok(part)
    }
}

fn check_arguments(request: &Acquire, number: RequestNumber) -> Result<(), Refusal> {
    let bad = |what| Err(Refusal::BadArgument(what));
    if number.0 == 0 {
        return bad(BadArgument::NumberZero);
    }
    if request.parts.is_empty() || request.parts.len() > 64 {
        return bad(BadArgument::Parts);
    }
    if let Wait::Timeout(Millis(bound)) = request.wait
        && (bound == 0 || bound > 86_400_000)
    {
        return bad(BadArgument::Wait);
    }
    for deadline in request.options.hold_max.iter().chain(&request.options.progress_timeout) {
        if deadline.0 < 1_000 || deadline.0 > 30 * 86_400_000 {
            return bad(BadArgument::Deadline);
        }
    }
    for (at, part) in request.parts.iter().enumerate() {
        let wrong = if request.parts[..at].iter().any(|earlier| earlier.lock == part.lock) {
            Some(BadArgument::LockTwice)
        } else if part.capacity == 0 || part.capacity > 10_000 {
            Some(BadArgument::Capacity)
        } else if part.slots == 0 || part.slots > part.capacity {
            Some(BadArgument::Slots)
        } else if part.delay.millis().0 > 60_000 {
            Some(BadArgument::LockDelay)
        } else if part.fenced_by.len() > 16 {
            Some(BadArgument::Resources)
        } else {
            None
        };
        if let Some(what) = wrong {
            return bad(what);
        }
        if part.mode == Mode::Shared && part.capacity > 1 {
            return bad(BadArgument::Mode);
        }
    }
    Ok(())
}

/// Returns the fields that must be the same when a request is repeated. The default lock-delay is left out, because
/// an admin may have changed it in between.
fn content(request: &Acquire) -> Acquire {
    let mut content = Acquire { number: None, first_incomplete: RequestNumber(0), ..request.clone() };
    for part in &mut content.parts {
        if let LockDelay::Default(_) = part.delay {
            part.delay = LockDelay::Default(Millis(0));
        }
    }
    content
}
