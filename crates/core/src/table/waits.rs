//! Ends waits without a grant, for example after a timeout, a cancel request or a deadlock.

use super::{ApplyContext, LockTable};
use crate::event::{Event, LockEvent};
use crate::ids::AcquisitionId;
use crate::reply::{Deadlock, EndReason};
use crate::session::{Acquisition, OutcomeKind, RequestOutcome};
use crate::span::SpanKind;

impl LockTable {
    /// Ends a waiting acquisition of a live session. If the client repeats its request, it gets `how` as the
    /// result. `ended` and `deadlock` go into the `WaitEnded` event.
    pub(super) fn end_waiting(
        &mut self,
        ctx: &mut ApplyContext,
        id: AcquisitionId,
        ended: EndReason,
        how: OutcomeKind,
        deadlock: Option<Deadlock>,
    ) {
        let Some(session) = self.sessions.get_mut(&id.session) else { return };
        let Some(acquisition) = session.acquisitions.remove(id.number) else { return };
        self.usages.subtract(&session.principal, acquisition.usage());
        // The client won't repeat requests below `first_incomplete`, so their results aren't needed.
        if id.number >= session.first_incomplete {
            session.remember(
                &mut self.usages,
                id.number,
                RequestOutcome { content: Some(acquisition.content), how },
            );
        }
        self.leave_queues(ctx, id, &acquisition, ended, deadlock);
    }

    /// Removes a waiter from all its queues.
    pub(super) fn leave_queues(
        &mut self,
        ctx: &mut ApplyContext,
        id: AcquisitionId,
        acquisition: &Acquisition,
        ended: EndReason,
        deadlock: Option<Deadlock>,
    ) {
        let mut locks = Vec::with_capacity(acquisition.parts.len());
        for part in &acquisition.parts {
            locks.push(part.lock.clone());
            if let Some(lock) = self.locks.get_mut(&part.lock) {
                lock.queue.remove(acquisition.arrived);
            }
            ctx.touched.push(part.lock.clone());
        }
        self.counts.waiting -= 1;
        ctx.end_span(SpanKind::FailedWait(ended), acquisition.arrived_at);
        let deadlock = deadlock.map(Box::new);
        ctx.events.push(Event::Lock(LockEvent::WaitEnded { acquisition: id, locks, ended, deadlock }));
    }
}
