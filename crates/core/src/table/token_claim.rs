//! Checks the token of a request that a holder makes about its own hold: metadata, checkpoints, progress
//! reports.

use std::borrow::Cow;

use super::LockTable;
use crate::ids::{AcquisitionId, LockName, Slot};
use crate::reply::{EndReason, HolderView, Refusal};
use crate::session::{Acquisition, AcquisitionState, HeldPart, OutcomeKind};
use crate::token::Token;

/// The hold that the sender of a request claims to have. `slot` is `None` if the request concerns the whole
/// acquisition. Then the token of any of its slots is accepted.
pub(super) struct TokenClaim<'a> {
    pub(super) acquisition: AcquisitionId,
    pub(super) token: Token,
    pub(super) slot: Option<(&'a LockName, Slot)>,
}

impl TokenClaim<'_> {
    fn matches(&self, lock: &LockName, slot: Slot, token: Token) -> bool {
        token == self.token && self.slot.is_none_or(|named| named == (lock, slot))
    }
}

impl LockTable {
    /// Returns an error if the acquisition doesn't hold the token. The error says how the hold ended and
    /// which client holds the lock now.
    pub(super) fn check_token(&self, claim: &TokenClaim<'_>) -> Result<(), Refusal> {
        let id = claim.acquisition;
        let Some(session) = self.sessions.get(&id.session) else {
            return Err(match self.session_error(id.session) {
                Refusal::SessionEnded { ended, .. } => {
                    Refusal::SessionEnded { ended, superseded: self.current_holder(claim) }
                }
                other => other,
            });
        };
        if session.acquisitions.contains(id.number) {
            let held = self.held_parts(id);
            let holds = held.iter().any(|part| claim.matches(&part.lock, part.slot, part.token));
            return if holds { Ok(()) } else { Err(self.part_not_held(claim)) };
        }
        if let Some(outcome) = session.outcomes.get(&id.number) {
            let OutcomeKind::Ended { ended, held } = &outcome.how else { return Err(self.not_held(claim)) };
            let former_hold = held.iter().find(|(lock, slot, token)| claim.matches(lock, *slot, *token));
            return Err(match former_hold {
                None => self.part_not_held(claim),
                Some((lock, slot, _)) => {
                    Refusal::AlreadyEnded { ended: *ended, superseded: self.holder_of(lock, *slot) }
                }
            });
        }
        if id.number <= session.highest && id.number < session.first_incomplete {
            // The client has used this number, and the result was forgotten since then.
            let superseded = self.current_holder(claim);
            return Err(Refusal::AlreadyEnded { ended: EndReason::Forgotten, superseded });
        }
        Err(self.not_held(claim))
    }

    /// Returns an acquisition that waits or holds.
    pub(super) fn acquisition(&self, id: AcquisitionId) -> Option<Cow<'_, Acquisition>> {
        self.sessions.get(&id.session)?.acquisitions.get(id.number)
    }

    pub(super) fn acquisition_mut(&mut self, id: AcquisitionId) -> Option<&mut Acquisition> {
        self.sessions.get_mut(&id.session)?.acquisitions.get_mut(id.number)
    }

    /// Returns an acquisition that is stored in full. `None` for holds in the compact form (`acquisitions.rs`): they
    /// have no task and wait for nothing.
    pub(super) fn full_acquisition(&self, id: AcquisitionId) -> Option<&Acquisition> {
        self.sessions.get(&id.session)?.acquisitions.get_full(id.number)
    }

    /// Returns all slots that an acquisition holds.
    pub(super) fn held_parts(&self, id: AcquisitionId) -> Vec<HeldPart> {
        match self.acquisition(id).map(|acquisition| acquisition.into_owned().state) {
            Some(AcquisitionState::Holding { held, .. }) => held,
            Some(AcquisitionState::Waiting) | None => Vec::new(),
        }
    }

    /// Returns the error for a slot that the acquisition doesn't hold. It may have held the slot before, and
    /// still hold others.
    fn part_not_held(&self, claim: &TokenClaim<'_>) -> Refusal {
        let earlier_end =
            claim.slot.and_then(|(lock, slot)| self.partial_end(claim.acquisition, lock, slot, claim.token));
        match earlier_end {
            Some(ended) => Refusal::AlreadyEnded { ended, superseded: self.current_holder(claim) },
            None => self.not_held(claim),
        }
    }

    fn not_held(&self, claim: &TokenClaim<'_>) -> Refusal {
        Refusal::NotHeld { superseded: self.current_holder(claim) }
    }

    /// Returns the client that holds the named slot, unless it is the caller's own acquisition.
    fn current_holder(&self, claim: &TokenClaim<'_>) -> Option<Box<HolderView>> {
        let (lock, slot) = claim.slot?;
        self.holder_of(lock, slot).filter(|holder| holder.acquisition != claim.acquisition)
    }
}

/// Returns the new revision after a write of metadata, a checkpoint or a progress report.
///
/// The client numbers its writes, and `requested` is that number. 0 stands for the next revision. Returns `None` if the
/// number isn't higher than `current`: the write is a repeated or delayed one and must have no effect.
pub(super) fn next_revision(current: u64, requested: u64) -> Option<u64> {
    match requested {
        0 => current.checked_add(1),
        requested => (requested > current).then_some(requested),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_can_only_increase() {
        assert_eq!((next_revision(0, 0), next_revision(7, 0)), (Some(1), Some(8)));
        assert_eq!(
            (next_revision(0, 1), next_revision(7, 9), next_revision(7, u64::MAX)),
            (Some(1), Some(9), Some(u64::MAX))
        );
        assert_eq!(
            (next_revision(7, 7), next_revision(7, 6), next_revision(u64::MAX, 0)),
            (None, None, None)
        );
    }
}
