//! Queues and grants in the reference implementation (`docs/internals/spec.md`, section 4).

use std::sync::Arc;

use palisade_core::command::AcquirePart;
use palisade_core::ids::{AcquisitionId, LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::reply::{Grant, GrantedPart, PreviousHolder, Refusal};
use palisade_core::token::Token;

use super::reference::{Hold, ModelEvent, Reference, Request, State};

impl Reference {
    /// Returns the slots that a part could get now, or `None` if there are too few. If a shared part would join other shared
    /// holders, its slot comes with their token.
    pub(super) fn free_slots(&self, part: &AcquirePart) -> Option<Vec<(Slot, Option<Token>)>> {
        if let (Mode::Shared, Some((Mode::Shared, token))) = (part.mode, self.tenure(&part.lock, Slot(0))) {
            return Some(vec![(Slot(0), Some(token))]);
        }
        let slots = self.capacity(&part.lock).map_or(part.capacity, |capacity| capacity.slots);
        let busy = self.busy(&part.lock);
        let free = (0..slots).map(Slot).filter(|slot| !busy.contains(slot));
        let room: Vec<_> = free.take(part.slots as usize).map(|slot| (slot, None)).collect();
        (room.len() == part.slots as usize).then_some(room)
    }

    pub(super) fn is_head(&self, id: AcquisitionId, lock: &LockName) -> bool {
        self.waiters(lock).first() == Some(&id)
    }

    /// Returns whether a waiting request can be granted now.
    pub(super) fn fits(&self, request: &Request) -> bool {
        let fits =
            |part: &AcquirePart| self.is_head(request.id, &part.lock) && self.free_slots(part).is_some();
        request.parts.iter().all(fits)
    }

    /// Grants all parts of the request `self.requests[at]`.
    pub(super) fn grant(&mut self, at: usize) {
        let token = self.base.token(self.now);
        let parts = self.requests[at].parts.clone();
        for part in &parts {
            for (slot, joined) in self.free_slots(part).unwrap_or_default() {
                let token = joined.unwrap_or(token);
                self.add_hold(at, part, slot, token);
            }
        }
        self.finish_grant(at);
    }

    /// Adds a slot to the holds of a request.
    pub(super) fn add_hold(&mut self, at: usize, part: &AcquirePart, slot: Slot, token: Token) {
        let hold = Hold {
            lock: part.lock.clone(),
            slot,
            mode: part.mode,
            token,
            since: self.now,
            since_wall: self.wall,
            delay: part.delay.millis(),
            resources: part.fenced_by.clone(),
            checkpoint_revision: 0,
            end: None,
            required_delay: None,
        };
        self.requests[at].holds.push(hold);
    }

    pub(super) fn finish_grant(&mut self, at: usize) {
        let now = self.now;
        let request = &mut self.requests[at];
        request.grant = now;
        request.state = State::Holds;
        let held = request.held().map(|hold| (hold.lock.clone(), hold.slot, hold.mode, hold.token)).collect();
        let id = request.id;
        if let Some(session) = self.session_mut(id.session) {
            // From now on, the session key can't open another session. Otherwise a delayed duplicate of the client's request
            // could open one after this session has ended, and get a lock that nobody uses.
            session.key_is_retired = true;
        }
        self.events.push(ModelEvent::Granted(id, held));
    }

    /// Grants all requests that are at the head of all their queues and fit, in order of arrival.
    pub(super) fn grant_all(&mut self) {
        loop {
            let waiting = (0..self.requests.len()).filter(|at| self.requests[*at].state == State::Waits);
            let fit = waiting.filter(|at| self.fits(&self.requests[*at]));
            let Some(at) = fit.min_by_key(|at| self.requests[*at].arrived) else { return };
            self.grant(at);
        }
    }

    /// Returns the grant that the client of a request gets.
    pub fn grant_of(&self, request: &Request) -> Grant {
        let parts = request.held().map(|hold| GrantedPart {
            lock: hold.lock.clone(),
            slot: hold.slot,
            mode: hold.mode,
            token: hold.token,
            delay: hold.delay,
            inherited: self.previous_holder(&hold.lock, hold.slot),
        });
        let options = request.options();
        Grant {
            acquisition: request.id,
            grant_index: self.base.at(request.grant),
            parts: parts.collect(),
            hold_max: options.hold_max,
            progress_timeout: options.progress_timeout,
        }
    }

    fn previous_holder(&self, lock: &LockName, slot: Slot) -> Option<Arc<PreviousHolder>> {
        let memory = self.slots.get(lock, slot)?;
        let last = memory.last.as_ref()?;
        let checkpoint = memory.checkpoint.as_ref();
        Some(Arc::new(PreviousHolder {
            token: last.token,
            client: last.client.clone(),
            ended: last.ended,
            checkpoint: checkpoint.map(|checkpoint| checkpoint.data.clone()).unwrap_or_default(),
            checkpoint_token: checkpoint.map(|checkpoint| checkpoint.token),
        }))
    }

    /// Returns the refusal for a request with `Wait::Try` that can't get this part now.
    pub(super) fn refusal_for_try(&self, part: &AcquirePart) -> Refusal {
        let waiting = self.waiters(&part.lock).len() as u32;
        if self.free_slots(part).is_some() {
            // The slots are free, but other requests already wait for the lock.
            return Refusal::Queue { waiting };
        }
        for slot in self.busy(&part.lock) {
            if let Some(holder) = self.first_holder(&part.lock, slot) {
                return Refusal::Held { holder, waiting };
            }
            if let Some(delay) = self.delay(&part.lock, slot) {
                let began = self.base.at(delay.began);
                return Refusal::InLockDelay { began, delay: delay.delay, ended: delay.ended };
            }
        }
        Refusal::Queue { waiting }
    }
}
