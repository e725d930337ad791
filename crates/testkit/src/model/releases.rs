//! Releases and cancellations in the reference implementation (`docs/internals/spec.md`, sections 4 and 6).

use palisade_core::command::Release;
use palisade_core::ids::{AcquisitionId, LockName, LogIndex, RequestNumber, Slot};
use palisade_core::reply::{BadArgument, EndReason, Refusal, Reply, StateBeforeCancel};
use palisade_core::token::Token;

use super::endings::DelayChoice;
use super::reference::{Reference, Request, State};

impl Reference {
    pub(super) fn release(&mut self, release: &Release) -> Result<Reply, Refusal> {
        let id = release.acquisition;
        // The releases that this test generates never name a lock without a slot.
        // `crates/core/src/table/tests/release.rs` tests such releases.
        let part = release.part.clone().and_then(|(lock, slot)| Some((lock, slot?)));
        let session = self.record_command(id.session, part.as_ref())?;
        let (first_incomplete, highest) = (session.first_incomplete, session.highest);
        let Some(at) = self.find_remembered(id) else {
            // The table drops the results of requests below `first_incomplete`. A number above `highest` was never used at all.
            let is_forgotten = id.number < first_incomplete && id.number <= highest;
            let not_held = Refusal::NotHeld { superseded: self.other_holder(id, part.as_ref()) };
            return if is_forgotten { Ok(Reply::Released(EndReason::Forgotten)) } else { Err(not_held) };
        };
        let request = &self.requests[at];
        let is_named = |lock, slot| part.as_ref().is_none_or(|part| (&part.0, part.1) == (lock, slot));
        let named: Vec<usize> = (0..request.holds.len())
            .filter(|hold| is_named(&request.holds[*hold].lock, request.holds[*hold].slot))
            .collect();
        let freed: Vec<usize> =
            named.iter().copied().filter(|hold| request.holds[*hold].end.is_none()).collect();
        let has_token = |hold: &usize| request.holds[*hold].token == release.token;
        // A request that has joined shared locks can have several tokens. Each of them is enough to release all its
        // locks.
        let is_current =
            if part.is_some() { freed.iter().all(has_token) } else { freed.iter().any(has_token) };
        if !freed.is_empty() && is_current {
            for hold in freed {
                self.end_hold(at, hold, EndReason::Released, DelayChoice::Normal);
            }
            return Ok(Reply::Released(EndReason::Released));
        }
        // The named part has ended, but the request still holds others.
        if !named.iter().any(|hold| request.holds[*hold].end.is_none())
            && request.state == State::Holds
            && let Some((lock, slot)) = &part
            && let Some(how) = self.end_reason_of_part(request, lock, *slot, release.token)
        {
            return self.reply_for_ended_part(how, lock, *slot);
        }
        self.reply_if_not_held(at, part.as_ref(), release.token)
    }

    /// Returns the reply to a release of a part that has already ended. It is an error if the holder had lost the part.
    fn reply_for_ended_part(&self, how: EndReason, lock: &LockName, slot: Slot) -> Result<Reply, Refusal> {
        match how {
            EndReason::Released | EndReason::Cancelled | EndReason::Forgotten => Ok(Reply::Released(how)),
            _ => Err(Refusal::AlreadyEnded { ended: how, superseded: self.first_holder(lock, slot) }),
        }
    }

    /// Returns how a hold ended, if the table still remembers it as the last ended hold of its slot.
    pub(super) fn last_end(
        &self,
        id: AcquisitionId,
        lock: &LockName,
        slot: Slot,
        token: Token,
    ) -> Option<EndReason> {
        let last = self.slots.get(lock, slot)?.last.as_ref()?;
        (last.acquisition == id && last.token == token).then_some(last.ended)
    }

    /// Returns how a part ended, for a request that may still hold other parts. Returns `Forgotten` if the table only knows that
    /// the part has ended, and `None` if it doesn't know that.
    pub(super) fn end_reason_of_part(
        &self,
        request: &Request,
        lock: &LockName,
        slot: Slot,
        token: Token,
    ) -> Option<EndReason> {
        if let Some(how) = self.last_end(request.id, lock, slot, token) {
            return Some(how);
        }
        let part = request.parts.iter().find(|part| part.lock == *lock)?;
        if request.holds_slot(lock, slot).is_some() {
            return None;
        }
        // The table no longer knows how this part ended. But the request holds fewer slots than it was granted, so
        // the part has ended.
        let still = request.held().filter(|hold| hold.lock == *lock).count();
        let fewer = still < part.slots as usize && token <= self.base.token(request.grant);
        fewer.then_some(EndReason::Forgotten)
    }

    /// Returns the reply to a release of something that isn't held.
    fn reply_if_not_held(
        &self,
        at: usize,
        part: Option<&(LockName, Slot)>,
        token: Token,
    ) -> Result<Reply, Refusal> {
        let request = &self.requests[at];
        let State::Ended { how, at: end } = request.state else {
            let superseded = self.other_holder(request.id, part);
            return Err(Refusal::NotHeld { superseded });
        };
        let ended_with_request = request.holds.iter().find(|hold| {
            hold.token == token
                && hold.end.is_some_and(|(_, at)| at == end)
                && part.is_none_or(|part| (&part.0, part.1) == (&hold.lock, hold.slot))
        });
        let stale = Refusal::NotHeld { superseded: self.other_holder(request.id, part) };
        match (ended_with_request, part) {
            (Some(hold), _) => self.reply_for_ended_part(how, &hold.lock, hold.slot),
            (None, None) => Err(stale),
            (None, Some((lock, slot))) => match self.last_end(request.id, lock, *slot, token) {
                Some(how) => self.reply_for_ended_part(how, lock, *slot),
                None => Err(stale),
            },
        }
    }

    /// Returns the holder of a slot, unless the holder is the acquisition `id`.
    pub(super) fn other_holder(
        &self,
        id: AcquisitionId,
        part: Option<&(LockName, Slot)>,
    ) -> Option<Box<palisade_core::reply::HolderView>> {
        let (lock, slot) = part?;
        self.first_holder(lock, *slot).filter(|holder| holder.acquisition != id)
    }

    pub(super) fn cancel(&mut self, id: AcquisitionId) -> Result<Reply, Refusal> {
        let first_incomplete = self.record_command(id.session, None)?.first_incomplete;
        if let Some(at) = self.find_remembered(id) {
            let state_before = match &self.requests[at].state {
                State::Waits => StateBeforeCancel::Waiting,
                State::Holds => StateBeforeCancel::Holding,
                State::Ended { how, .. } => StateBeforeCancel::Ended(*how),
                State::Refused(_) => StateBeforeCancel::Ended(EndReason::Refused),
            };
            self.end(at, EndReason::Cancelled, DelayChoice::Normal);
            return Ok(Reply::Cancelled(state_before));
        }
        if id.number == RequestNumber(0) {
            return Err(Refusal::BadArgument(BadArgument::NumberZero));
        }
        if id.number < first_incomplete {
            return Ok(Reply::Cancelled(StateBeforeCancel::Ended(EndReason::Forgotten)));
        }
        // The cancellation arrived before its request. Remember it, so that the late request acquires nothing.
        self.room_for_outcome(id.session)?;
        self.raise_highest_number(id);
        self.requests.push(Request {
            id,
            asked: None,
            parts: Vec::new(),
            metadata: Default::default(),
            metadata_revision: 0,
            reports: (None, None, 0),
            arrived: self.now,
            arrived_at: self.wall,
            grant: LogIndex(0),
            state: State::Ended { how: EndReason::Cancelled, at: self.now },
            holds: Vec::new(),
        });
        Ok(Reply::Cancelled(StateBeforeCancel::NotArrived))
    }
}
