//! Ends holds, acquisitions and sessions.
//!
//! Every way in which a hold can end uses this code: release, cancel, expiry, missed deadlines and admin commands. They
//! all reach `end_hold`, which frees the slot or starts its lock-delay, and adds the hold to the history. Nothing is
//! granted here: `end_hold` adds the lock to `ApplyContext::touched`, and `grant.rs` grants it at the end of the entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::principal_limits::slot_usage;
use super::{ApplyContext, EndedSession, LockTable};
use crate::event::{Event, LockEvent, SessionEvent};
use crate::history::{EndedHold, Loss};
use crate::ids::{
    AcquisitionId, ClientName, LockName, Millis, Principal, RequestNumber, SessionId, WallTime,
};
use crate::limits::{DELAY_RESOURCES_MAX, ENDED_SESSION_TOKENS_MAX};
use crate::lock::{ActiveDelay, PendingDelay, Predecessor, SlotState, Tenure};
use crate::reply::EndReason;
use crate::session::{
    Acquisition, AcquisitionState, HeldPart, OutcomeKind, RequestHash, RequestOutcome, Session,
};
use crate::span::SpanKind;
use crate::token::Token;
use crate::usage::Usages;

/// The details of a session that are needed to end its holds. They are copied, because `end_session` removes the
/// session from the table before it ends the holds.
struct Owner {
    client: ClientName,
    principal: Principal,
    ttl: Millis,
}

/// The details of an acquisition that the history needs.
#[derive(Clone, Copy)]
struct Request<'a> {
    at: WallTime,
    metadata: &'a [u8],
}

impl LockTable {
    /// Ends a session, including all its holds and waits.
    ///
    /// The locks of an expired session enter lock-delay. Those of a closed session are free immediately, as in
    /// Chubby (Burrows 2006, section 2.4).
    pub(super) fn end_session(&mut self, ctx: &mut ApplyContext, id: SessionId, ended: EndReason) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.session_keys.remove(&session.key);
        self.usages.subtract(&session.principal, session.usage());
        let owner = session.owner();
        for (number, acquisition) in session.acquisitions.iter() {
            let acquisition_id = AcquisitionId { session: id, number };
            self.leave_locks(ctx, acquisition_id, &acquisition, &owner, ended);
        }
        let ended_session = EndedSession {
            ended,
            end: ctx.at.index,
            ended_at: ctx.at.wall,
            held: session.held_tokens(),
            client: session.client,
            key: session.key,
            key_is_retired: session.key_is_retired,
            principal: session.principal,
        };
        Arc::make_mut(&mut self.ended).remember(id, ended_session, self.header.limits.ended_sessions_max);
        ctx.events.push(Event::Session(SessionEvent::Ended { session: id, ended }));
    }

    /// Ends an acquisition of a live session, and remembers the result for repeated requests.
    pub(super) fn end_acquisition(&mut self, ctx: &mut ApplyContext, id: AcquisitionId, ended: EndReason) {
        let Some(session) = self.sessions.get_mut(&id.session) else { return };
        let owner = session.owner();
        // Most acquisitions hold one lock without options, and have a compact form (`acquisitions.rs`). Avoid expanding it.
        if let Some((content, requested_at, part)) = session.acquisitions.remove_compact(id.number) {
            self.usages.subtract(&owner.principal, slot_usage(&part.lock, &[]));
            session.remember_end(&mut self.usages, id.number, content, std::slice::from_ref(&part), ended);
            return self.end_hold(ctx, id, &part, Request { at: requested_at, metadata: &[] }, &owner, ended);
        }
        let Some(acquisition) = session.acquisitions.remove(id.number) else { return };
        self.usages.subtract(&owner.principal, acquisition.usage());
        session.remember_end(&mut self.usages, id.number, acquisition.content, acquisition.held(), ended);
        self.leave_locks(ctx, id, &acquisition, &owner, ended);
    }

    /// Ends some holds of an acquisition. If none is left, the acquisition ends.
    pub(super) fn end_holds(
        &mut self,
        ctx: &mut ApplyContext,
        id: AcquisitionId,
        parts: &[HeldPart],
        ended: EndReason,
    ) {
        let Some(session) = self.sessions.get_mut(&id.session) else { return };
        let owner = session.owner();
        let Some(acquisition) = session.acquisitions.get_mut(id.number) else { return };
        let AcquisitionState::Holding { held, .. } = &mut acquisition.state else { return };
        // Use a set, because both `parts` and `held` can have thousands of slots of a semaphore.
        let ending: BTreeSet<_> = parts.iter().map(|part| (&part.lock, part.slot)).collect();
        let ends = |part: &HeldPart| ending.contains(&(&part.lock, part.slot));
        if held.iter().all(ends) {
            return self.end_acquisition(ctx, id, ended);
        }
        held.retain(|part| !ends(part));
        let metadata = acquisition.options.metadata.clone();
        let request = Request { at: acquisition.arrived_at, metadata: metadata.as_bytes() };
        for part in parts {
            self.end_hold(ctx, id, part, request, &owner, ended);
        }
    }

    /// Ends all holds of an acquisition, or removes it from its queues.
    fn leave_locks(
        &mut self,
        ctx: &mut ApplyContext,
        id: AcquisitionId,
        acquisition: &Acquisition,
        owner: &Owner,
        ended: EndReason,
    ) {
        match &acquisition.state {
            AcquisitionState::Waiting => self.leave_queues(ctx, id, acquisition, ended, None),
            AcquisitionState::Holding { held, .. } => {
                let request =
                    Request { at: acquisition.arrived_at, metadata: acquisition.options.metadata.as_bytes() };
                for part in held {
                    self.end_hold(ctx, id, part, request, owner, ended);
                }
            }
        }
    }

    /// Removes a holder from the tenure of a slot. The tenure ends with its last holder.
    fn end_hold(
        &mut self,
        ctx: &mut ApplyContext,
        id: AcquisitionId,
        part: &HeldPart,
        request: Request<'_>,
        owner: &Owner,
        ended: EndReason,
    ) {
        let Some(lock) = self.locks.get_mut(&part.lock) else { return };
        let Some(SlotState::Held(tenure)) = lock.slots.get_mut(&part.slot) else { return };
        let Some(holder) = tenure.holders.remove(&id) else { return };
        ctx.end_span(SpanKind::Hold, holder.granted_at);
        // If the client never learned of the grant, it can't have used the lock, so no lock-delay is needed.
        let needs_delay = ended.starts_lock_delay() && !ctx.unnotified.contains(&id);
        let lock_delay = if needs_delay { holder.delay } else { Millis(0) };
        let loss = Loss { ttl: owner.ttl, lock_delay, silence: ctx.silence };
        let hold = EndedHold {
            // `History::remember` sets the number.
            number: 0,
            lock: part.lock.clone(),
            slot: part.slot,
            mode: tenure.mode,
            acquisition: id,
            client: owner.client.clone(),
            token: tenure.token,
            requested_at: request.at,
            grant: holder.grant,
            granted_at: holder.granted_at,
            ended,
            end: ctx.at.index,
            ended_at: ctx.at.wall,
            loss: ended.starts_lock_delay().then(|| Box::new(loss)),
        };
        // The lock-delay starts at the end of the tenure, which is now unless there are other shared holders.
        if needs_delay {
            let delay = PendingDelay {
                delay: holder.delay,
                resources: holder.fenced_by,
                owner: owner.principal.clone(),
            };
            tenure.add_pending_delay(&mut self.usages, &part.lock, delay);
        }
        let token = tenure.token;
        let tenure_ended = tenure.holders.is_empty();
        let pending_delay = if tenure_ended {
            tenure
                .take_pending_delay(&mut self.usages, &part.lock)
                .filter(|pending_delay| pending_delay.delay.0 > 0)
        } else {
            None
        };
        ctx.events.push(Event::Lock(LockEvent::HoldEnded {
            acquisition: id,
            lock: part.lock.clone(),
            slot: part.slot,
            token,
            ended,
        }));
        if tenure_ended {
            self.counts.held -= 1;
            ctx.touched.push(part.lock.clone());
            match pending_delay {
                None => {
                    lock.slots.remove(&part.slot);
                }
                Some(pending_delay) => {
                    let delay = ActiveDelay {
                        began: ctx.at.index,
                        began_at: ctx.at.wall,
                        ended: token,
                        delay: pending_delay.delay,
                        resources: pending_delay.resources,
                        confirmed: BTreeSet::new(),
                        owner: pending_delay.owner,
                    };
                    self.usages.add(&delay.owner, slot_usage(&part.lock, &delay.resources));
                    ctx.events.push(Event::Lock(LockEvent::DelayStarted {
                        lock: part.lock.clone(),
                        slot: part.slot,
                        began: delay.began,
                        delay: delay.delay,
                    }));
                    lock.slots.insert(part.slot, SlotState::Delayed(Box::new(delay)));
                    self.counts.delayed += 1;
                }
            }
        }
        self.remember_run(&hold, part, request.metadata);
        self.history.remember(hold);
        let predecessor = Predecessor {
            slot: part.slot,
            acquisition: id,
            client: owner.client.clone(),
            token,
            ended,
            end: ctx.at.index,
            ended_at: ctx.at.wall,
        };
        let limits = self.slot_memory_limits();
        self.slot_memories.remember(&part.lock, predecessor, limits);
    }
}

impl Session {
    fn owner(&self) -> Owner {
        Owner { client: self.client.clone(), principal: self.principal.clone(), ttl: self.ttl }
    }

    /// Remembers how an acquisition ended, in case the client repeats its request.
    fn remember_end(
        &mut self,
        usages: &mut Usages,
        number: RequestNumber,
        content: RequestHash,
        held: &[HeldPart],
        ended: EndReason,
    ) {
        // The client won't repeat requests with lower numbers, so their results aren't needed.
        if number >= self.first_incomplete {
            let held = held.iter().map(|part| (part.lock.clone(), part.slot, part.token)).collect();
            let how = OutcomeKind::Ended { ended, held };
            self.remember(usages, number, RequestOutcome { content: Some(content), how });
        }
    }

    /// Returns the tokens that the session holds, at most `ENDED_SESSION_TOKENS_MAX`. The table keeps them after the
    /// session has ended, so that a `Check` call can say how these holds ended.
    fn held_tokens(&self) -> Vec<(RequestNumber, Token)> {
        // Skip acquisitions that have already released or lost one of their slots. The list has tokens but no slots, and all
        // slots of an acquisition can have the same token. So if one slot was released and the session expired later, a check
        // would wrongly report the released slot as expired.
        let complete = self.acquisitions.iter().filter(|(_, acquisition)| acquisition.holds_all());
        let held = complete.flat_map(|(number, acquisition)| {
            let tokens: Vec<_> = acquisition.held().iter().map(|part| part.token).collect();
            tokens.into_iter().map(move |token| (number, token))
        });
        held.take(ENDED_SESSION_TOKENS_MAX).collect()
    }
}

impl Acquisition {
    /// Returns whether the acquisition still holds all slots that it was granted.
    fn holds_all(&self) -> bool {
        let AcquisitionState::Holding { held, .. } = &self.state else { return false };
        let granted: usize = self.parts.iter().map(|part| part.slots as usize).sum();
        held.len() == granted
    }
}

impl Tenure {
    /// Adds the lock-delay of a lost holder to the delay that starts when the tenure ends.
    fn add_pending_delay(&mut self, usages: &mut Usages, lock: &LockName, delay: PendingDelay) {
        let delay = match self.take_pending_delay(usages, lock) {
            None => delay,
            Some(earlier) => earlier.join(delay),
        };
        usages.add(&delay.owner, slot_usage(lock, &delay.resources));
        self.pending_delay = Some(Box::new(delay));
    }

    fn take_pending_delay(&mut self, usages: &mut Usages, lock: &LockName) -> Option<PendingDelay> {
        let delay = self.pending_delay.take()?;
        usages.subtract(&delay.owner, slot_usage(lock, &delay.resources));
        Some(*delay)
    }
}

impl PendingDelay {
    /// Combines the lock-delays of two lost holders. The longer delay counts. It can end early only if both
    /// holders named resources for early fencing, at most `DELAY_RESOURCES_MAX` in total. All of these resources must then
    /// confirm that they reject the old token.
    fn join(self, other: Self) -> Self {
        let resources = if self.resources.is_empty() || other.resources.is_empty() {
            Vec::new()
        } else {
            let mut resources = self.resources;
            resources.extend(other.resources);
            resources.sort();
            resources.dedup();
            if resources.len() > DELAY_RESOURCES_MAX { Vec::new() } else { resources }
        };
        Self { delay: self.delay.max(other.delay), resources, owner: other.owner }
    }
}
