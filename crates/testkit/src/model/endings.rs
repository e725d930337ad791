//! Ends of holds, waits and sessions in the reference implementation, and the lock-delays that follow (`docs/internals/spec.md`, sections 4
//! and 5).

use std::collections::{BTreeMap, BTreeSet};

use palisade_core::command::{EndLockDelay, EndOverdue, EndWait, MissedDeadline, Wait};
use palisade_core::history::{EndedHold, Loss};
use palisade_core::ids::{LockName, Millis, Principal, ResourceName, SessionId, Slot};
use palisade_core::lock::Predecessor;
use palisade_core::reply::{EndReason, Reply};

use super::reference::{Delay, ModelEvent, Reference, State};

/// Selects the lock-delay that follows the end of a hold.
#[derive(Clone, Copy)]
pub(super) enum DelayChoice {
    /// The lock-delay of the request if the holder lost the lock (see `is_loss`), and otherwise none.
    Normal,
    /// Like `Normal`, for an expired session. The value is its time without a keepalive, which the history records.
    NormalAfterExpiry(Option<Millis>),
    /// The TTL plus the normal lock-delay. An admin has ended the hold, so the holder may work until its local lease ends.
    TtlPlusNormal,
    /// The time that an admin has chosen.
    ChosenByAdmin(Millis),
}

/// Returns whether a hold with this end reason was taken from its holder. Only such a hold requires a lock-delay.
pub(super) fn is_loss(how: EndReason) -> bool {
    matches!(how, EndReason::Expired | EndReason::ByAdmin | EndReason::Broken | EndReason::Overdue)
}

impl Reference {
    pub(super) fn end_session(&mut self, id: SessionId, how: EndReason, delay_choice: DelayChoice) {
        let mut of_session: Vec<usize> =
            (0..self.requests.len()).filter(|at| self.requests[*at].id.session == id).collect();
        of_session.sort_by_key(|at| self.requests[*at].id.number);
        for at in of_session {
            self.end(at, how, delay_choice);
        }
        if let Some(session) = self.session_mut(id) {
            session.end = Some(how);
        }
        self.ended.push(id);
        self.trim_ended_sessions();
        self.events.push(ModelEvent::SessionEnded(id, how));
    }

    /// Ends the request at index `at` of `requests`. Does nothing if the request has already ended.
    pub(super) fn end(&mut self, at: usize, how: EndReason, delay_choice: DelayChoice) {
        let id = self.requests[at].id;
        match self.requests[at].state {
            State::Waits => self.events.push(ModelEvent::WaitEnded(id, how)),
            State::Holds => {
                for hold in 0..self.requests[at].holds.len() {
                    self.end_hold(at, hold, how, delay_choice);
                }
            }
            State::Ended { .. } | State::Refused(_) => return,
        }
        self.requests[at].state = State::Ended { how, at: self.now };
    }

    /// Ends one hold of a request. The request ends with its last hold.
    pub(super) fn end_hold(&mut self, at: usize, hold: usize, how: EndReason, delay_choice: DelayChoice) {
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
        // A client that was never told of its grant (`unnotified`) can't have used the lock. Such a hold needs no lock-delay.
        held.required_delay = match delay_choice {
            DelayChoice::Normal | DelayChoice::NormalAfterExpiry(_) => {
                (is_loss(how) && !self.unnotified.contains(&id)).then_some(held.delay)
            }
            DelayChoice::TtlPlusNormal => Some(Millis(ttl.0 + held.delay.0)),
            DelayChoice::ChosenByAdmin(time) => Some(time),
        };
        let held = held.clone();
        if self.requests[at].held().next().is_none() {
            self.requests[at].state = State::Ended { how, at: now };
        }
        let silence = if let DelayChoice::NormalAfterExpiry(silence) = delay_choice { silence } else { None };
        let lock_delay = held.required_delay.unwrap_or(Millis(0));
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
            loss: is_loss(how).then(|| Box::new(Loss { ttl, lock_delay, silence })),
        };
        self.past.end(ended, self.version);
        let last = Predecessor {
            slot: held.slot,
            acquisition: id,
            client,
            token: held.token,
            ended: how,
            end: now,
            ended_at: wall,
        };
        self.slots.record_last_holder(&held.lock, last);
        self.trim_slot_memories();
        self.events.push(ModelEvent::HoldEnded(id, held.lock.clone(), held.slot, held.token, how));
        if self.tenure(&held.lock, held.slot).is_none() {
            self.start_lock_delay(&held.lock, held.slot, held.token);
        }
    }

    /// Forgets ended sessions until their number is within the limit. Each time, the principal with the most ended sessions loses
    /// its oldest one.
    pub(super) fn trim_ended_sessions(&mut self) {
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

    pub(super) fn trim_slot_memories(&mut self) {
        match self.version.0 {
            1 => self.slots.trim(self.limits.slot_memories_max, self.limits.checkpoint_bytes_max),
            _ => self.slots.trim_without_checkpoints(self.limits.slot_memories_max),
        }
    }

    /// Starts the lock-delay after a tenure has ended. Its length is the longest that any hold of the tenure requires.
    fn start_lock_delay(&mut self, lock: &LockName, slot: Slot, token: palisade_core::token::Token) {
        let holds = self.requests.iter().flat_map(|request| &request.holds);
        let of_tenure = holds.filter(|hold| hold.lock == *lock && hold.slot == slot && hold.token == token);
        let required: Vec<_> =
            of_tenure.filter_map(|hold| hold.required_delay.map(|time| (time, &hold.resources))).collect();
        let Some(delay) = required.iter().map(|(time, _)| *time).max().filter(|time| *time > Millis(0))
        else {
            return;
        };
        // If one of these holds named no resources, its holder may write anywhere. Then the lock-delay can't end early.
        let named: BTreeSet<ResourceName> =
            required.iter().flat_map(|(_, resources)| resources.iter().cloned()).collect();
        let resources =
            if required.iter().any(|(_, resources)| resources.is_empty()) { BTreeSet::new() } else { named };
        self.events.push(ModelEvent::DelayStarted(lock.clone(), slot, delay));
        self.delays.push(Delay {
            lock: lock.clone(),
            slot,
            began: self.now,
            delay,
            ended: token,
            resources: resources.into_iter().collect(),
            confirmed: Vec::new(),
        });
    }

    pub(super) fn end_lock_delay(&mut self, end: &EndLockDelay) -> Reply {
        if self.is_current_epoch(end.epoch)
            && self.delay(&end.lock, end.slot).is_some_and(|delay| delay.began == end.began)
        {
            self.finish_lock_delay(&end.lock, end.slot);
        }
        Reply::Done
    }

    pub(super) fn finish_lock_delay(&mut self, lock: &LockName, slot: Slot) {
        let Some(began) = self.delay(lock, slot).map(|delay| delay.began) else { return };
        self.delays.retain(|delay| (&delay.lock, delay.slot) != (lock, slot));
        self.events.push(ModelEvent::DelayEnded(lock.clone(), slot, began));
    }

    /// Ends the lock-delays for which all resources have confirmed the floor.
    pub(super) fn finish_confirmed_delays(&mut self) {
        let confirmed = |delay: &&Delay| {
            !delay.resources.is_empty()
                && delay.resources.iter().all(|resource| delay.confirmed.contains(resource))
        };
        let finished: Vec<_> =
            self.delays.iter().filter(confirmed).map(|delay| (delay.lock.clone(), delay.slot)).collect();
        for (lock, slot) in finished {
            self.finish_lock_delay(&lock, slot);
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
            self.end(at, EndReason::TimedOut, DelayChoice::Normal);
        }
        Reply::Done
    }

    pub(super) fn end_overdue(&mut self, end: &EndOverdue) -> Reply {
        let due = self.requests.iter().position(|request| {
            let options = request.options();
            let has_deadline = match end.missed {
                MissedDeadline::HoldMax => options.hold_max.is_some(),
                // The maximum hold time starts only with the first progress report, so a holder could avoid it by never
                // reporting. Therefore the first report has a deadline, even without a progress timeout.
                // `report` and `reports.1` are the log index of the last report, or `None` before the first.
                MissedDeadline::Progress { report } => {
                    let first = report.is_none() && options.hold_max.is_some();
                    (options.progress_timeout.is_some() || first) && request.reports.1 == report
                }
            };
            let same = request.id == end.acquisition && request.grant == end.grant;
            same && request.state == State::Holds && has_deadline
        });
        if let Some(at) = due.filter(|_| self.is_current_epoch(end.epoch)) {
            self.end(at, EndReason::Overdue, DelayChoice::Normal);
        }
        Reply::Done
    }
}
