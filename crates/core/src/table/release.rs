//! Applies the command `Release`, with which a holder gives up one slot, one lock, or all locks of an acquisition.
//!
//! Most of the code chooses the reply if there is nothing to release. The request may be a repeated one, or the holder
//! may have lost the lock without knowing it.

use super::{ApplyContext, LockTable};
use crate::command::Release;
use crate::ids::{LockName, Slot};
use crate::reply::{EndReason, HolderView, Refusal, Reply};
use crate::session::{HeldPart, OutcomeKind};

impl LockTable {
    /// Releases locks that the acquisition holds under this token.
    ///
    /// A repeated release returns the first result. A release by a stale holder has no effect. If it names a
    /// lock, the error says which client holds that lock now (docs/internals/spec.md, section 4).
    pub(super) fn release(&mut self, ctx: &mut ApplyContext, release: &Release) -> Reply {
        let id = release.acquisition;
        let Some(session) = self.sessions.get(&id.session) else {
            return Reply::Refused(self.late_release(release));
        };
        if let Some(outcome) = session.outcomes.get(&id.number) {
            let how = outcome.how.clone();
            return self.repeated_release(release, &how);
        }
        // An acquisition is stored either in a compact form or in full (`acquisitions.rs`).
        let compact = session.acquisitions.compact_part(id.number);
        let held = match (&compact, session.acquisitions.get_full(id.number)) {
            (Some(part), _) => std::slice::from_ref(part),
            (None, Some(acquisition)) => acquisition.held(),
            (None, None) if id.number <= session.highest && id.number < session.first_incomplete => {
                // The client has used this number, and the result was forgotten since then.
                return Reply::Released(EndReason::Forgotten);
            }
            (None, None) => &[],
        };
        let freed = held.iter().filter(|part| release.includes(&part.lock, part.slot));
        let frees_nothing = freed.clone().next().is_none();
        // If the acquisition holds only other slots, it may have lost or released the requested one earlier.
        if frees_nothing && !held.is_empty() {
            for (lock, slot) in self.named_slots(release) {
                if let Some(ended) = self.partial_end(id, lock, slot, release.token) {
                    return self.earlier_result(ended, lock, slot);
                }
            }
        }
        // The locks of one acquisition can have different tokens: if it joined the holders of a shared lock, it got
        // their older token for that lock. A request has only one token. So if it names no lock, the token of any lock
        // is enough to release all of them.
        let is_held = |part: &HeldPart| part.token == release.token;
        let is_current = match release.part {
            None => freed.clone().any(is_held),
            Some(_) => freed.clone().all(is_held),
        };
        if frees_nothing || !is_current {
            return Reply::Refused(Refusal::NotHeld { superseded: self.successor_of(release) });
        }
        if freed.clone().count() == held.len() {
            self.end_acquisition(ctx, id, EndReason::Released);
        } else {
            let freed: Vec<HeldPart> = freed.cloned().collect();
            self.end_holds(ctx, id, &freed, EndReason::Released);
        }
        Reply::Released(EndReason::Released)
    }

    /// Returns the reply for an acquisition that has already ended.
    fn repeated_release(&self, release: &Release, how: &OutcomeKind) -> Reply {
        let stale = || Reply::Refused(Refusal::NotHeld { superseded: self.successor_of(release) });
        let OutcomeKind::Ended { ended, held } = how else { return stale() };
        let was_held =
            held.iter().find(|(lock, slot, token)| *token == release.token && release.includes(lock, *slot));
        if let Some((lock, slot, _)) = was_held {
            return self.earlier_result(*ended, lock, *slot);
        }
        // `held` lists only what the acquisition held at its end. It may have released or lost the requested slot
        // earlier. Then the table may still remember the acquisition as the last holder of that slot.
        let ended = self.named_slots(release).into_iter().find_map(|(lock, slot)| {
            let ended = self.remembered_end(release.acquisition, lock, slot, release.token)?;
            Some(self.earlier_result(ended, lock, slot))
        });
        ended.unwrap_or_else(stale)
    }

    /// Returns the slots that the request names. If it names a lock but no slot, these are the slots of that lock whose
    /// last holder or checkpoint the table remembers. The result is empty if the request names no lock.
    fn named_slots<'a>(&self, release: &'a Release) -> Vec<(&'a LockName, Slot)> {
        match &release.part {
            None => Vec::new(),
            Some((lock, Some(slot))) => vec![(lock, *slot)],
            Some((lock, None)) => self.slot_memories.of_lock(lock).map(|(slot, _)| (lock, slot)).collect(),
        }
    }

    /// Returns the reply for a hold that had ended before this request. It is an error if the holder lost the slot
    /// instead of giving it up.
    fn earlier_result(&self, ended: EndReason, lock: &LockName, slot: Slot) -> Reply {
        match ended {
            EndReason::Released | EndReason::Cancelled | EndReason::Forgotten => Reply::Released(ended),
            _ => Reply::Refused(Refusal::AlreadyEnded { ended, superseded: self.holder_of(lock, slot) }),
        }
    }

    /// Returns the client that holds a requested slot instead of the caller.
    ///
    /// If the request names a whole lock, only a newer token counts. The holders of a semaphore's other slots
    /// haven't replaced the caller.
    fn successor_of(&self, release: &Release) -> Option<Box<HolderView>> {
        let whole_lock = release.part.as_ref().is_some_and(|(_, slot)| slot.is_none());
        let mut holders =
            self.named_slots(release).into_iter().filter_map(|(lock, slot)| self.holder_of(lock, slot));
        holders.find(|holder| {
            holder.acquisition != release.acquisition && (!whole_lock || holder.token > release.token)
        })
    }

    /// Returns the error for a release whose session has ended or is unknown.
    pub fn late_release(&self, release: &Release) -> Refusal {
        match self.session_error(release.acquisition.session) {
            Refusal::SessionEnded { ended, .. } => {
                Refusal::SessionEnded { ended, superseded: self.successor_of(release) }
            }
            other => other,
        }
    }
}
