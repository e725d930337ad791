//! Grants locks to waiters.
//!
//! [`LockTable::grant_waiters`] runs once for each log entry, after everything else that the entry does. An
//! acquisition is granted when it is at the head of the queue of every lock it asks for and all of these
//! locks have free slots. It gets all of them or none.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApplyContext, LockTable};
use crate::command::AcquirePart;
use crate::event::{Event, LockEvent, SessionEvent};
use crate::ids::{AcquisitionId, ClientName, LockName, LogIndex, Slot};
use crate::lock::{Holder, Lock, SlotState, Tenure};
use crate::mode::Mode;
use crate::reply::{EndReason, EntryMeta, Grant, GrantedPart, PreviousHolder};
use crate::session::{Acquisition, AcquisitionState, HeldPart, ProgressReports};
use crate::small_map::SmallMap;
use crate::span::SpanKind;
use crate::token::Token;

impl LockTable {
    /// Grants every waiter that can hold its locks now, in order of arrival.
    ///
    /// This must be the last step of an entry. If grants and releases alternated, one entry could grant a slot twice.
    /// Both holders would get the same token, because the token follows from the index of the entry.
    ///
    /// A granted waiter leaves all its queues, so these get new heads, which are checked as well. Afterwards
    /// no queue head is left that could be granted.
    pub(super) fn grant_waiters(&mut self, ctx: &mut ApplyContext) {
        // The first waiters of the queues that may have changed, by the entry in which they arrived.
        let mut heads: BTreeMap<LogIndex, AcquisitionId> = BTreeMap::new();
        loop {
            // `touched` lists the locks whose slots or queue have changed. `break_deadlocks` below can end waits, which
            // adds to the list. So it is drained in every iteration.
            for name in ctx.touched.drain(..) {
                match self.locks.get(&name) {
                    Some(lock) if lock.is_idle() => {
                        self.locks.remove(&name);
                    }
                    Some(lock) => heads.extend(lock.queue.head()),
                    None => {}
                }
            }
            let Some((_, id)) = heads.pop_first() else { break };
            // If the waiter isn't the head of all its queues yet, it is added again when it becomes the head of
            // another one.
            if !self.can_grant(id) {
                continue;
            }
            let contended_before = ctx.contended.len();
            let Some(grant) = self.grant_waiter(ctx, id) else { continue };
            for part in &grant.parts {
                heads.extend(self.locks.get(&part.lock).and_then(|lock| lock.queue.head()));
            }
            ctx.events.push(Event::Lock(LockEvent::Granted { grant, waited: true }));
            // `contended` has grown if others wait for one of the granted locks. If nobody does, this grant can't be
            // part of a deadlock.
            if ctx.contended.len() > contended_before {
                self.break_deadlocks(ctx, id);
            }
        }
        self.push_contended_events(ctx);
    }

    /// Returns whether a waiting acquisition is at the head of all its queues and all its locks have enough
    /// free slots.
    pub(crate) fn can_grant(&self, id: AcquisitionId) -> bool {
        let Some(acquisition) =
            self.sessions.get(&id.session).and_then(|s| s.acquisitions.get_full(id.number))
        else {
            return false;
        };
        acquisition.parts.iter().all(|part| {
            self.locks.get(&part.lock).is_some_and(|lock| {
                lock.queue.head().is_some_and(|(_, head)| head == id) && lock.has_room(part.mode, part.slots)
            })
        })
    }

    /// Grants a waiting acquisition. The caller has checked that this is possible.
    fn grant_waiter(&mut self, ctx: &mut ApplyContext, id: AcquisitionId) -> Option<Grant> {
        let mut acquisition = self.sessions.get_mut(&id.session)?.acquisitions.remove(id.number)?;
        let grant = self.assign_slots(ctx, id, &mut acquisition);
        if grant.is_some() {
            ctx.end_span(SpanKind::GrantedWait, acquisition.arrived_at);
        }
        let session = self.sessions.get_mut(&id.session)?;
        session.key_is_retired |= grant.is_some();
        session.acquisitions.insert(id.number, acquisition);
        self.counts.waiting -= u64::from(grant.is_some());
        grant
    }

    /// Assigns slots to every part of an acquisition and removes it from its queues.
    ///
    /// The caller has checked that there are enough free slots.
    pub(super) fn assign_slots(
        &mut self,
        ctx: &mut ApplyContext,
        id: AcquisitionId,
        acquisition: &mut Acquisition,
    ) -> Option<Grant> {
        let token = self.header.token_base.token(ctx.at.index);
        let mut held = Vec::with_capacity(acquisition.parts.len());
        for part in &acquisition.parts {
            let lock = self.locks.get_or_insert_with(&part.lock, || Lock::new(part.capacity));
            lock.queue.remove(acquisition.arrived);
            // The remaining waiters now wait for this holder.
            if !lock.queue.is_empty() {
                ctx.contended.push((id, part.lock.clone()));
            }
            let mut from = Slot(0);
            for _ in 0..part.slots {
                let joins = part.mode == Mode::Shared && lock.shared_tenure().is_some();
                let slot = if joins { Slot(0) } else { lock.free_slot(from)? };
                from = Slot(slot.0 + 1);
                self.counts.held += u64::from(!joins);
                held.push(lock.add_holder(ctx.at, part, slot, id, token));
            }
        }
        acquisition.state =
            AcquisitionState::Holding { grant: ctx.at.index, held, reports: ProgressReports::default() };
        if let [part] = &acquisition.parts[..] {
            self.begin_run(&part.lock, acquisition.options.metadata.as_bytes(), ctx.at.wall);
        }
        Some(self.build_grant(id, acquisition))
    }

    /// Tells new holders that others are waiting for their locks.
    ///
    /// Runs after all grants: waiters that were granted in the same entry no longer count.
    fn push_contended_events(&self, ctx: &mut ApplyContext) {
        for (holder, lock) in std::mem::take(&mut ctx.contended) {
            if self.locks.get(&lock).is_some_and(|lock| !lock.queue.is_empty()) {
                ctx.events.push(Event::Session(SessionEvent::Contended { holder, lock }));
            }
        }
    }

    /// Builds the grant that is returned to the client. It has no parts if the acquisition holds nothing.
    pub(super) fn build_grant(&self, id: AcquisitionId, acquisition: &Acquisition) -> Grant {
        let base = self.header.token_base;
        let (grant, held) = match &acquisition.state {
            AcquisitionState::Waiting => (acquisition.arrived, [].as_slice()),
            AcquisitionState::Holding { grant, held, .. } => (*grant, held.as_slice()),
        };
        let parts = held.iter().map(|part| GrantedPart {
            lock: part.lock.clone(),
            slot: part.slot,
            mode: part.mode,
            token: part.token,
            delay: part.delay,
            inherited: self.inherited(&part.lock, part.slot),
        });
        Grant {
            acquisition: id,
            grant_index: base.at(grant),
            parts: parts.collect(),
            hold_max: acquisition.options.hold_max,
            progress_timeout: acquisition.options.progress_timeout,
        }
    }

    /// Returns what is remembered about the previous holder of a slot, and the checkpoint saved for the next
    /// one.
    fn inherited(&self, lock: &LockName, slot: Slot) -> Option<Arc<PreviousHolder>> {
        let memory = self.slot_memories.get(lock, slot)?;
        // A backup contains checkpoints, but not the last holders of slots. For a restored checkpoint, the holder that
        // saved it stands in as the previous holder.
        //
        // A save sets the checkpoint's version to the token base plus the log index, whereas a restore caps the version
        // at the token base. So the version shows whether the checkpoint was restored.
        let is_restored = memory.checkpoint_changed.number <= self.header.token_base.get();
        let (token, client, ended) = match (&memory.last, &memory.checkpoint) {
            (Some(last), _) => (last.token, last.client.clone(), last.ended),
            (None, Some(checkpoint)) if is_restored => {
                (checkpoint.token, ClientName::unnamed(), EndReason::Forgotten)
            }
            (None, _) => return None,
        };
        Some(Arc::new(PreviousHolder {
            token,
            client,
            ended,
            checkpoint: memory
                .checkpoint
                .as_ref()
                .map(|checkpoint| checkpoint.data.clone())
                .unwrap_or_default(),
            checkpoint_token: memory.checkpoint.as_ref().map(|checkpoint| checkpoint.token),
        }))
    }
}

impl Lock {
    /// Adds a holder to a slot: it joins the tenure if the slot is held in shared mode, and starts one
    /// otherwise.
    ///
    /// `token` is for a new tenure. A holder that joins a shared tenure gets the token of that tenure
    /// instead.
    fn add_holder(
        &mut self,
        at: EntryMeta,
        part: &AcquirePart,
        slot: Slot,
        id: AcquisitionId,
        token: Token,
    ) -> HeldPart {
        let delay = part.delay.millis();
        let holder =
            Holder { grant: at.index, granted_at: at.wall, delay, fenced_by: part.fenced_by.clone() };
        let token = match self.slots.get_mut(&slot) {
            Some(SlotState::Held(tenure)) => {
                tenure.holders.insert(id, holder);
                tenure.token
            }
            Some(SlotState::Delayed(_)) | None => {
                let tenure = Tenure {
                    token,
                    begun: at.index,
                    begun_at: at.wall,
                    slot,
                    mode: part.mode,
                    holders: SmallMap::one(id, holder),
                    pending_delay: None,
                };
                self.slots.insert(slot, SlotState::Held(tenure));
                token
            }
        };
        HeldPart { lock: part.lock.clone(), slot, mode: part.mode, token, delay, checkpoint_revision: 0 }
    }
}
