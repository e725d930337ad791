//! Checks whether an acquisition still holds a slot in a certain mode, under a certain token. The API call `Check` uses
//! this.
//!
//! If the hold isn't current, the result says how it ended. The table can know that from three places: the result that
//! the session remembers for the request, the list of ended sessions, and the last holder that is remembered for the
//! slot. All three are limited, so the end reason can be `Forgotten`.

use super::LockTable;
use crate::ids::{AcquisitionId, LockName, Slot};
use crate::lock::SlotState;
use crate::mode::Mode;
use crate::reply::EndReason;
use crate::session::{AcquisitionState, OutcomeKind};
use crate::token::Token;

/// The hold that a caller asks about, as its sequencer or token describes it. *Claimed* only means that the caller
/// says it has this hold. It has nothing to do with a claim at a resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClaimedHold {
    pub lock: LockName,
    pub slot: Slot,
    pub mode: Mode,
    pub token: Token,
    pub acquisition: AcquisitionId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckResult {
    Current,
    /// The acquisition doesn't hold the slot, and never will again.
    Ended {
        ended: EndReason,
        /// The token of a newer holder that has the slot now, or `None` if there isn't one.
        superseded_by: Option<Token>,
        in_lock_delay: bool,
    },
    /// No such hold is known, or the token is higher than all tokens granted so far.
    NeverGranted,
}

impl LockTable {
    /// Checks a claimed hold against this state.
    ///
    /// If this state includes the entry that granted the hold, a hold that isn't current here never becomes current
    /// again. So a node can return such a result without asking the leader. Only the details, such as `superseded_by`,
    /// can be outdated.
    pub fn check(&self, presented: &ClaimedHold) -> CheckResult {
        let state = self.locks.get(&presented.lock).and_then(|lock| lock.slots.get(&presented.slot));
        if let Some(SlotState::Held(tenure)) = state
            && tenure.token == presented.token
        {
            let holds = tenure.mode == presented.mode && tenure.holders.contains_key(&presented.acquisition);
            if holds {
                return CheckResult::Current;
            }
        }
        let superseded_by = match state {
            Some(SlotState::Held(tenure)) if tenure.token > presented.token => Some(tenure.token),
            _ => None,
        };
        let in_lock_delay = matches!(state, Some(SlotState::Delayed(_)));
        match self.how_it_ended(presented) {
            Some(ended) => CheckResult::Ended { ended, superseded_by, in_lock_delay },
            None => CheckResult::NeverGranted,
        }
    }

    /// Returns how a claimed hold ended, or `None` if it was never granted.
    fn how_it_ended(&self, presented: &ClaimedHold) -> Option<EndReason> {
        let id = presented.acquisition;
        // No entry so far can have granted this token.
        if presented.token > self.header.token_base.token(self.header.applied) {
            return None;
        }
        let Some(session) = self.sessions.get(&id.session) else {
            // The session has ended. The table remembers a limited number of the tokens that it held at its end
            // (`EndedSession::held`). For other tokens, only the slot may still remember how the hold ended.
            let ended_session = self
                .ended
                .get(id.session)
                .filter(|session| session.held.contains(&(id.number, presented.token)));
            let remembered =
                self.end_remembered_by_slot(presented).or(ended_session.map(|session| session.ended));
            return Some(remembered.unwrap_or(EndReason::Forgotten));
        };
        if session.acquisitions.contains(id.number) {
            // The acquisition still waits or holds, but doesn't have the claimed hold. It may have released or lost one
            // of several slots.
            return self.partial_end(id, &presented.lock, presented.slot, presented.token);
        }
        match session.outcomes.get(&id.number) {
            Some(outcome) => match &outcome.how {
                OutcomeKind::Ended { ended, held } => {
                    let claimed = (&presented.lock, presented.slot, presented.token);
                    let held_until_end =
                        held.iter().any(|(lock, slot, token)| (lock, *slot, *token) == claimed);
                    if held_until_end { Some(*ended) } else { self.earlier_end(held, presented) }
                }
                OutcomeKind::Refused(_) => None,
            },
            None if id.number < session.first_incomplete => {
                Some(self.end_remembered_by_slot(presented).unwrap_or(EndReason::Forgotten))
            }
            None => None,
        }
    }

    /// Returns the end reason of a hold that ended before the rest of its acquisition, for example one of two locks.
    ///
    /// Only the slot may remember that. If it doesn't, the reason is `Forgotten`. The result is `None` if the
    /// acquisition held nothing at its end, because then it was never granted.
    fn earlier_end(
        &self,
        held_at_end: &[(LockName, Slot, Token)],
        presented: &ClaimedHold,
    ) -> Option<EndReason> {
        self.end_remembered_by_slot(presented).or((!held_at_end.is_empty()).then_some(EndReason::Forgotten))
    }

    fn end_remembered_by_slot(&self, presented: &ClaimedHold) -> Option<EndReason> {
        self.remembered_end(presented.acquisition, &presented.lock, presented.slot, presented.token)
    }

    /// Returns how a hold ended, if the slot remembers it as its last ended hold.
    pub(super) fn remembered_end(
        &self,
        id: AcquisitionId,
        lock: &LockName,
        slot: Slot,
        token: Token,
    ) -> Option<EndReason> {
        let last = self.slot_memories.get(lock, slot)?.last.as_ref()?;
        (last.acquisition == id && last.token == token).then_some(last.ended)
    }

    /// Returns how the hold of one slot ended, for an acquisition that still holds other slots.
    ///
    /// The result is `Forgotten` if the acquisition must have lost a slot of this lock and no details are
    /// remembered. It is `None` if nothing shows that it held the slot.
    pub(super) fn partial_end(
        &self,
        id: AcquisitionId,
        lock: &LockName,
        slot: Slot,
        token: Token,
    ) -> Option<EndReason> {
        if let Some(ended) = self.remembered_end(id, lock, slot, token) {
            return Some(ended);
        }
        let acquisition = self.acquisition(id)?;
        let AcquisitionState::Holding { grant, held, .. } = &acquisition.state else { return None };
        let requested = acquisition.parts.iter().find(|part| part.lock == *lock)?;
        let remaining = held.iter().filter(|part| part.lock == *lock);
        if remaining.clone().any(|part| part.slot == slot) {
            return None;
        }
        // The acquisition got as many slots as it requested. If it has fewer now, it has lost one. Its tokens are never
        // higher than its grant index, and lower only if it joined a shared tenure.
        let has_fewer_slots = (remaining.count() as u64) < u64::from(requested.slots);
        (has_fewer_slots && token <= self.header.token_base.token(*grant)).then_some(EndReason::Forgotten)
    }
}
