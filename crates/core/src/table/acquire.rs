//! Applies the `Acquire` command.
//!
//! A request whose number the session already knows is a repetition, and gets the result of the first one. For a new
//! request, `admission.rs` decides whether it is granted, queued or refused. `grant.rs` assigns the slots, either now
//! or when the waiter's turn has come.

use super::admission::{Admission, validate};
use super::{ApplyContext, LockTable};
use crate::command::Acquire;
use crate::event::{Event, LockEvent, SessionEvent};
use crate::ids::{AcquisitionId, RequestNumber};
use crate::lock::{Lock, SlotState};
use crate::reply::{BadArgument, Refusal, Reply};
use crate::session::{Acquisition, AcquisitionState, OutcomeKind, RequestHash, RequestOutcome, Session};
use crate::usage::Usages;

/// An acquire request and the hash that identifies its content.
pub(super) struct AcquireInput<'a> {
    pub(super) request: &'a Acquire,
    content: RequestHash,
}

impl LockTable {
    /// Handles an acquire request: grants the locks, queues the request, or refuses it.
    ///
    /// A repeated request gets the same result again (docs/internals/spec.md, section 6). A request can name several
    /// locks, and several slots of a semaphore. It waits in the queues of all its locks, which are ordered by
    /// the log index of the requests. It holds nothing until it gets everything.
    pub(super) fn acquire(&mut self, ctx: &mut ApplyContext, request: &Acquire) -> Reply {
        let Some(session) = self.sessions.get_mut(&request.session) else {
            return Reply::Refused(self.session_error(request.session));
        };
        session.forget_completed(&mut self.usages, request.first_incomplete);
        let Some(number) = request.number.or_else(|| session.next_number()) else {
            return Reply::Refused(Refusal::BadArgument(BadArgument::NumberReused));
        };
        let id = AcquisitionId { session: request.session, number };
        let input = AcquireInput { request, content: RequestHash::of(request) };
        let Some(session) = self.sessions.get(&id.session) else {
            return Reply::Refused(self.session_error(id.session));
        };
        if let Some(reply) = self.repeated_reply(session, id, &input) {
            return reply;
        }
        if let Err(refusal) = validate(request, number) {
            return Reply::Refused(refusal);
        }
        // This refusal isn't remembered, because the session or its principal has no space for another result.
        if let Err(refusal) =
            self.check_outcome_limit(session).and_then(|()| self.check_outcome_usage(&session.principal))
        {
            return Reply::Refused(refusal);
        }
        match self.admit(ctx, session, request, id) {
            Ok(Admission::Grant) => self.grant_new(ctx, &input, id),
            Ok(Admission::Queue) => self.enqueue(ctx, &input, id),
            Err(refusal) => {
                // Remember the refusal. Otherwise a delayed copy of the request could acquire the lock later, and the
                // client, which has seen the refusal, would never release it.
                if let Some(session) = self.sessions.get_mut(&id.session) {
                    session.highest = session.highest.max(number);
                    let how = OutcomeKind::Refused(Box::new(refusal.clone()));
                    let outcome = RequestOutcome { content: Some(input.content), how };
                    session.remember(&mut self.usages, number, outcome);
                }
                ctx.events.push(Event::Session(SessionEvent::Refused {
                    session: id.session,
                    refusal: refusal.clone(),
                }));
                Reply::Refused(refusal)
            }
        }
    }

    /// Returns the result of a request whose number was used before, or is below `first_incomplete`. Returns
    /// `None` if the request is new.
    fn repeated_reply(
        &self,
        session: &Session,
        id: AcquisitionId,
        input: &AcquireInput<'_>,
    ) -> Option<Reply> {
        let reused = Reply::Refused(Refusal::BadArgument(BadArgument::NumberReused));
        if let Some(acquisition) = session.acquisitions.get(id.number) {
            if acquisition.content != input.content {
                return Some(reused);
            }
            return Some(match &acquisition.state {
                AcquisitionState::Waiting => {
                    Reply::Queued { acquisition: id, queue_position: self.queue_position(&acquisition) }
                }
                AcquisitionState::Holding { .. } => Reply::Granted(self.build_grant(id, &acquisition)),
            });
        }
        if let Some(outcome) = session.outcomes.get(&id.number) {
            if outcome.content.is_some_and(|known| known != input.content) {
                return Some(reused);
            }
            return Some(Reply::Refused(match &outcome.how {
                OutcomeKind::Refused(refusal) => (**refusal).clone(),
                OutcomeKind::Ended { ended, held } => Refusal::AlreadyEnded {
                    ended: *ended,
                    superseded: held.first().and_then(|(lock, slot, _)| self.holder_of(lock, *slot)),
                },
            }));
        }
        (id.number < session.first_incomplete)
            .then_some(Reply::Refused(Refusal::RequestTooOld { first_incomplete: session.first_incomplete }))
    }

    fn grant_new(&mut self, ctx: &mut ApplyContext, input: &AcquireInput<'_>, id: AcquisitionId) -> Reply {
        let mut acquisition = self.new_acquisition(ctx, input);
        let Some(grant) = self.assign_slots(ctx, id, &mut acquisition) else {
            // Never happens, because `admit` has found enough free slots.
            return Reply::Refused(Refusal::SessionUnknown);
        };
        self.insert_new(id, acquisition);
        ctx.events.push(Event::Lock(LockEvent::Granted { grant: grant.clone(), waited: false }));
        Reply::Granted(grant)
    }

    fn enqueue(&mut self, ctx: &mut ApplyContext, input: &AcquireInput<'_>, id: AcquisitionId) -> Reply {
        let acquisition = self.new_acquisition(ctx, input);
        self.insert_new(id, acquisition);
        self.counts.waiting += 1;
        let mut queue_position = 1;
        for part in &input.request.parts {
            let lock = self.locks.get_or_insert_with(&part.lock, || Lock::new(part.capacity));
            // Only the first waiter causes `Contended` events. If the queue isn't empty, the holders have got one
            // already.
            if lock.queue.is_empty() {
                for holder in lock.slots.values().filter_map(SlotState::tenure).flat_map(|t| t.holders.keys())
                {
                    ctx.events.push(Event::Session(SessionEvent::Contended {
                        holder: *holder,
                        lock: part.lock.clone(),
                    }));
                }
            }
            lock.queue.push(ctx.at.index, id);
            queue_position = queue_position.max(lock.queue.len());
        }
        ctx.events.push(Event::Lock(LockEvent::Queued {
            acquisition: id,
            locks: input.request.parts.iter().map(|part| part.lock.clone()).collect(),
            wait: input.request.wait,
        }));
        Reply::Queued { acquisition: id, queue_position }
    }

    /// Creates an acquisition in the waiting state.
    fn new_acquisition(&self, ctx: &ApplyContext, input: &AcquireInput<'_>) -> Acquisition {
        Acquisition {
            content: input.content,
            parts: self.with_defaults(&input.request.parts),
            wait: input.request.wait,
            task: input.request.task.clone(),
            options: input.request.options.clone(),
            metadata_revision: 0,
            arrived: ctx.at.index,
            arrived_at: ctx.at.wall,
            state: AcquisitionState::Waiting,
        }
    }

    fn insert_new(&mut self, id: AcquisitionId, acquisition: Acquisition) {
        if let Some(session) = self.sessions.get_mut(&id.session) {
            session.highest = session.highest.max(id.number);
            // Once a session has held a lock, its session key must not open another session later. Otherwise a delayed
            // copy of an old request could open one, and acquire the lock again for a client that has finished.
            session.key_is_retired |= matches!(acquisition.state, AcquisitionState::Holding { .. });
            self.usages.add(&session.principal, acquisition.usage());
            session.acquisitions.insert(id.number, acquisition);
        }
    }

    /// Returns the queue position of a waiter. If it waits for several locks, this is the highest of its positions,
    /// because it gets all locks at once.
    fn queue_position(&self, acquisition: &Acquisition) -> u32 {
        let locks = acquisition.parts.iter().filter_map(|part| self.locks.get(&part.lock));
        locks.map(|lock| lock.queue.queue_position(acquisition.arrived)).max().unwrap_or(1)
    }
}

impl Session {
    /// Forgets the results of requests that the client won't repeat. `first_incomplete` never decreases.
    pub(super) fn forget_completed(&mut self, usages: &mut Usages, first_incomplete: RequestNumber) {
        if first_incomplete <= self.first_incomplete {
            return;
        }
        self.first_incomplete = first_incomplete;
        while let Some(first) = self.outcomes.first_entry()
            && *first.key() < first_incomplete
        {
            usages.subtract(&self.principal, first.remove().usage());
        }
    }

    /// Returns the number for a request that has none, or `None` if the client has already used the highest
    /// possible one.
    pub(super) fn next_number(&self) -> Option<RequestNumber> {
        let known = self.highest.max(RequestNumber(self.first_incomplete.0.saturating_sub(1)));
        known.0.checked_add(1).map(RequestNumber)
    }

    /// Returns the number of remembered results, plus those that are still to come. An acquisition that waits or holds
    /// leaves a result when it ends, unless its number is below `first_incomplete`.
    pub(crate) fn remembered(&self) -> usize {
        self.outcomes.len() + self.acquisitions.count_from(self.first_incomplete)
    }
}
