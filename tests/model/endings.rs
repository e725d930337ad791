//! Ends of holds, waits and sessions in the reference implementation, and the lock-delays that follow (`docs/spec.md`, sections 4
//! and 5).

use std::collections::{BTreeMap, BTreeSet};

use palisade_core::command::{EndLockDelay, EndOverdue, EndWait, MissedDeadline, Wait};
use palisade_core::history::{EndedHold, Loss};
use palisade_core::ids::{LockName, Millis, Principal, ResourceName, SessionId, Slot};
use palisade_core::lock::Predecessor;
use palisade_core::reply::{EndReason, Reply};

use super::reference::{Delay, Happened, Reference, State};

/// The lock-delay that follows an end.
#[derive(Clone, Copy)]
pub(super) enum Closed {
    /// The normal lock-delay for the end reason.
    AsEnded,
    /// The same, for a session that expired after this time without a renewal.
    AfterSilence(Option<Millis>),
    /// The TTL plus the normal lock-delay, because the holder may still rely on its local lease.
    LeaseToo,
    /// The time that an admin has chosen.
    For(Millis),
}

/// Returns whether a lock-delay follows this end.
pub(super) fn closes(how: EndReason) -> bool {
    matches!(how, EndReason::Expired | EndReason::ByAdmin | EndReason::Broken | EndReason::Overdue)
}

impl Reference {
    pub(super) fn end_session(&mut self, id: SessionId, how: EndReason, closed: Closed) {
        let mut of_session: Vec<usize> =
            (0..self.requests.len()).filter(|at| self.requests[*at].id.session == id).collect();
        of_session.sort_by_key(|at| self.requests[*at].id.number);
        for at in of_session {
            self.end(at, how, closed);
        }
        if let Some(session) = self.live(id) {
            session.end = Some(how);
        }
        self.ended.push(id);
        self.cut_ended();
        self.happened.push(Happened::SessionEnded(id, how));
    }

    /// Ends a request that waits or holds locks. Does nothing if the request has already ended.
    pub(super) fn end(&mut self, at: usize, how: EndReason, closed: Closed) {
        let id = self.requests[at].id;
        match self.requests[at].state {
            State::Waits => self.happened.push(Happened::WaitEnded(id, how)),
            State::Holds => {
                for hold in 0..self.requests[at].holds.len() {
                    self.end_hold(at, hold, how, closed);
                }
            }
            State::Ended { .. } | State::Refused(_) => return,
        }
        self.requests[at].state = State::Ended { how, at: self.now };
    }

    /// Ends one hold of a request. The request ends with its last hold.
    pub(super) fn end_hold(&mut self, at: usize, hold: usize, how: EndReason, closed: Closed) {
        let id = self.requests[at].id;
        let (ttl, client) = self
            .sessions
            .iter()
            .find(|session| session.id == id.session)
            .map_or((Millis(0), self.client(id.session)), |session| (session.ttl, session.client.clone()));
        let (now, wall) = (self.now, self.wall);
        let held = &mut self.requests[at].holds[hold];
        if held.end.is_some() {
            return;
        }
        held.end = Some((how, now));
        // A client that was never told of its grant can't have used the lock. So this hold needs no lock-delay.
        held.owed = match closed {
            Closed::AsEnded | Closed::AfterSilence(_) => {
                (closes(how) && !self.unnotified.contains(&id)).then_some(held.delay)
            }
            Closed::LeaseToo => Some(Millis(ttl.0 + held.delay.0)),
            Closed::For(time) => Some(time),
        };
        let held = held.clone();
        if self.requests[at].held().next().is_none() {
            self.requests[at].state = State::Ended { how, at: now };
        }
        let silence = if let Closed::AfterSilence(silence) = closed { silence } else { None };
        let lock_delay = held.owed.unwrap_or(Millis(0));
        let ended = EndedHold {
            // `PastHolds` sets the number.
            number: 0,
            lock: held.lock.clone(),
            slot: held.slot,
            mode: held.mode,
            acquisition: id,
            client: client.clone(),
            token: held.token,
            grant: held.since,
            granted_at: held.since_wall,
            ended: how,
            end: now,
            ended_at: wall,
            requested_at: self.requests[at].arrived_at,
            loss: closes(how).then(|| Box::new(Loss { ttl, lock_delay, silence })),
        };
        self.past.end(ended);
        let last = Predecessor {
            slot: held.slot,
            acquisition: id,
            client,
            token: held.token,
            ended: how,
            end: now,
            ended_at: wall,
        };
        self.slots.held(&held.lock, last);
        self.cut_slots();
        self.happened.push(Happened::HoldEnded(id, held.lock.clone(), held.slot, held.token, how));
        if self.tenure(&held.lock, held.slot).is_none() {
            self.close_slot(&held.lock, held.slot, held.token);
        }
    }

    /// Forgets ended sessions above the limit: the oldest one of the principal that has the most.
    pub(super) fn cut_ended(&mut self) {
        while self.ended.len() > self.limits.ended_sessions_max as usize {
            let mut counts: BTreeMap<Principal, usize> = BTreeMap::new();
            for id in &self.ended {
                *counts.entry(self.principal(*id)).or_default() += 1;
            }
            let most = counts.into_iter().max_by_key(|(_, count)| *count).map(|(principal, _)| principal);
            let oldest = self.ended.iter().position(|id| Some(self.principal(*id)) == most);
            self.ended.remove(oldest.unwrap_or(0));
        }
    }

    fn principal(&self, id: SessionId) -> Principal {
        let session = self.sessions.iter().find(|session| session.id == id);
        session.map_or_else(Principal::anonymous, |session| session.principal.clone())
    }

    pub(super) fn cut_slots(&mut self) {
        self.slots.cut(self.limits.slot_memories_max, self.limits.checkpoint_bytes_max);
    }

    /// Starts the lock-delay after the last holder of a tenure. It is the longest one that any holder of the tenure requires.
    fn close_slot(&mut self, lock: &LockName, slot: Slot, token: palisade_core::token::Token) {
        let holds = self.requests.iter().flat_map(|request| &request.holds);
        let of_tenure = holds.filter(|hold| hold.lock == *lock && hold.slot == slot && hold.token == token);
        let owed: Vec<_> = of_tenure.filter_map(|hold| hold.owed.map(|time| (time, &hold.guards))).collect();
        let Some(delay) = owed.iter().map(|(time, _)| *time).max().filter(|time| *time > Millis(0)) else {
            return;
        };
        // Without a list of resources, no confirmation can end the lock-delay early.
        let named: BTreeSet<ResourceName> =
            owed.iter().flat_map(|(_, guards)| guards.iter().cloned()).collect();
        let guards = if owed.iter().any(|(_, guards)| guards.is_empty()) { BTreeSet::new() } else { named };
        self.happened.push(Happened::DelayStarted(lock.clone(), slot, delay));
        self.delays.push(Delay {
            lock: lock.clone(),
            slot,
            began: self.now,
            delay,
            ended: token,
            guards: guards.into_iter().collect(),
            confirmed: Vec::new(),
        });
    }

    pub(super) fn end_lock_delay(&mut self, end: &EndLockDelay) -> Reply {
        if self.is_current_epoch(end.epoch)
            && self.delay(&end.lock, end.slot).is_some_and(|delay| delay.began == end.began)
        {
            self.open_slot(&end.lock, end.slot);
        }
        Reply::Done
    }

    /// Ends a lock-delay.
    pub(super) fn open_slot(&mut self, lock: &LockName, slot: Slot) {
        let Some(began) = self.delay(lock, slot).map(|delay| delay.began) else { return };
        self.delays.retain(|delay| (&delay.lock, delay.slot) != (lock, slot));
        self.happened.push(Happened::DelayEnded(lock.clone(), slot, began));
    }

    /// Ends the lock-delays for which all resources have confirmed the floor.
    pub(super) fn open_confirmed(&mut self) {
        let confirmed = |delay: &&Delay| {
            !delay.guards.is_empty() && delay.guards.iter().all(|guard| delay.confirmed.contains(guard))
        };
        let open: Vec<_> =
            self.delays.iter().filter(confirmed).map(|delay| (delay.lock.clone(), delay.slot)).collect();
        for (lock, slot) in open {
            self.open_slot(&lock, slot);
        }
    }

    pub(super) fn end_wait(&mut self, end: &EndWait) -> Reply {
        let due = self.requests.iter().position(|request| {
            let wait = request.asked.as_ref().map(|asked| asked.wait);
            request.id == end.acquisition
                && request.state == State::Waits
                && matches!(wait, Some(Wait::Timeout(_)))
        });
        if let Some(at) = due.filter(|_| self.is_current_epoch(end.epoch)) {
            self.end(at, EndReason::TimedOut, Closed::AsEnded);
        }
        Reply::Done
    }

    pub(super) fn end_overdue(&mut self, end: &EndOverdue) -> Reply {
        let due = self.requests.iter().position(|request| {
            let options = request.options();
            let passed = match end.missed {
                MissedDeadline::HoldMax => options.hold_max.is_some(),
                // If the request set no progress timeout, the first report must arrive within the maximum hold time.
                MissedDeadline::Progress { report } => {
                    let first = report.is_none() && options.hold_max.is_some();
                    (options.progress_timeout.is_some() || first) && request.reports.1 == report
                }
            };
            let same = request.id == end.acquisition && request.grant == end.grant;
            same && request.state == State::Holds && passed
        });
        if let Some(at) = due.filter(|_| self.is_current_epoch(end.epoch)) {
            self.end(at, EndReason::Overdue, Closed::AsEnded);
        }
        Reply::Done
    }
}
