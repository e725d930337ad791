//! Measures what sessions, acquisitions and lock-delays use, and enforces the limits of each principal.
//!
//! A `Usage` has three numbers: sessions, locks and bytes. Commands call the `check_*` functions before they store
//! anything, and update the counters in `LockTable::usages` afterwards.
//!
//! The bytes are estimates of the memory that is needed. They are constants instead of `size_of`, because all replicas
//! must refuse the same requests, even if they run different builds.

use super::LockTable;
use crate::command::AcquirePart;
use crate::ids::{LockName, Principal, RequestNumber, ResourceName, Slot};
use crate::lock::SlotState;
use crate::payload::Payload;
use crate::reply::{LimitName, Refusal};
use crate::session::{Acquisition, OutcomeKind, RequestOutcome, Session};
use crate::usage::{Usage, Usages};

/// The usage of a session without acquisitions, including the name of its client.
pub(super) const SESSION: Usage = Usage { sessions: 1, locks: 0, bytes: 768 };
/// The bytes of a slot that is held, waited for or in lock-delay, without its names.
const SLOT_BYTES: usize = 288;
/// The bytes of the result of an ended request, without its names. A session keeps such results to answer repeated
/// requests.
const OUTCOME_BYTES: usize = 160;
/// The bytes that a name in a list needs besides its text.
const LISTED_BYTES: usize = 48;

impl LockTable {
    /// Returns what a principal uses, including its checkpoints.
    pub fn usage_of(&self, principal: &Principal) -> Usage {
        self.usages.of(principal) + self.slot_memories.usage_of(principal)
    }

    /// Returns the limits of a principal. `None` if it has no account, like the built-in principals `root` and
    /// `anonymous`. Only the limits of the cluster apply to these.
    pub fn limits_of(&self, principal: &Principal) -> Option<Usage> {
        let (own, max) = (self.accounts.get(principal)?.limits, self.principal_limits_max());
        Some(Usage { sessions: own.sessions.min(max.sessions), locks: own.locks.min(max.locks), ..own })
    }

    /// Returns the highest limits that a principal can have: half of the cluster's sessions and locks. So one principal
    /// always leaves room for others.
    pub(super) fn principal_limits_max(&self) -> Usage {
        let limits = &self.header.limits;
        Usage { sessions: limits.sessions_max / 2, locks: limits.locks_max / 2, bytes: u64::MAX }
    }

    /// Refuses a request that needs `more`, if that would take a principal beyond a limit.
    pub(super) fn check_usage(&self, principal: &Principal, more: Usage) -> Result<(), Refusal> {
        let Some(max) = self.limits_of(principal) else { return Ok(()) };
        let total = self.usage_of(principal) + more;
        let limits = [
            (LimitName::PrincipalSessions, more.sessions, total.sessions, max.sessions),
            (LimitName::PrincipalLocks, more.locks, total.locks, max.locks),
            (LimitName::PrincipalBytes, more.bytes, total.bytes, max.bytes),
        ];
        match limits.into_iter().find(|(_, more, total, max)| *more > 0 && total > max) {
            Some((limit, _, _, max)) => Err(Refusal::LimitReached { limit, max }),
            None => Ok(()),
        }
    }

    /// Refuses a request if the principal has no room to remember its result.
    pub(super) fn check_outcome_usage(&self, principal: &Principal) -> Result<(), Refusal> {
        self.check_usage(principal, Usage::bytes(OUTCOME_BYTES as u64))
    }

    /// Refuses a cancel request if the principal exceeds its byte limit by more than an eighth.
    ///
    /// At the limit, an acquire request is refused without remembering the result, so a delayed copy of it could still
    /// be granted later. The client prevents that by cancelling the request, which needs room for one more result. Only
    /// then can it raise its `first_incomplete`, so that the cluster forgets old results. Without the extra eighth, the
    /// cancel request would be refused too, and the client could never free the bytes of those results.
    pub(super) fn check_cancel_usage(&self, principal: &Principal) -> Result<(), Refusal> {
        let used = self.usage_of(principal).bytes;
        let exceeded = self.limits_of(principal).filter(|max| used.saturating_sub(max.bytes / 8) > max.bytes);
        exceeded.map_or(Ok(()), |max| {
            Err(Refusal::LimitReached { limit: LimitName::PrincipalBytes, max: max.bytes })
        })
    }

    /// Refuses a checkpoint if its owner would exceed its byte limit, or would use more than half of the cluster's
    /// space for checkpoints, in bytes or in slots.
    pub(super) fn check_checkpoint_usage(
        &self,
        owner: &Principal,
        lock: &LockName,
        slot: Slot,
        data: &Payload,
    ) -> Result<(), Refusal> {
        let old = self.slot_memories.get(lock, slot).and_then(|memory| memory.checkpoint.as_ref());
        let freed = old.filter(|old| old.owner == *owner).map_or(0, |old| old.data.size());
        let more = data.size().saturating_sub(freed);
        let max = self.header.limits.checkpoint_bytes_max / 2;
        if more > 0
            && self.accounts.contains_key(owner)
            && self.slot_memories.usage_of(owner).bytes + more > max
        {
            return Err(Refusal::LimitReached { limit: LimitName::PrincipalCheckpointBytes, max });
        }
        let (limits, is_new) = (self.slot_memory_limits(), freed == 0 && !data.is_empty());
        let max = u64::from(limits.slots_max.div_ceil(2));
        if limits.keeps_checkpoints
            && is_new
            && self.accounts.contains_key(owner)
            && self.slot_memories.checkpoints_of(owner) >= max
        {
            return Err(Refusal::LimitReached { limit: LimitName::SlotMemories, max });
        }
        self.check_usage(owner, Usage::bytes(more))
    }

    /// Counts the usage of all principals again, and compares it with the counters.
    pub(crate) fn check_usage_counters(&self) -> Result<(), String> {
        let counted = self.count_usages();
        if counted != self.usages {
            return Err(format!("the principals use {counted:?}, but the counters say {:?}", self.usages));
        }
        Ok(())
    }

    pub(super) fn count_usages(&self) -> Usages {
        let mut counted = Usages::default();
        for (_, session) in self.sessions() {
            counted.add(&session.principal, session.usage());
        }
        for (name, lock) in self.locks() {
            for state in lock.slots.values() {
                if let SlotState::Delayed(delay) = state {
                    counted.add(&delay.owner, slot_usage(name, &delay.resources));
                }
                if let Some(delay) = state.tenure().and_then(|tenure| tenure.pending_delay.as_ref()) {
                    counted.add(&delay.owner, slot_usage(name, &delay.resources));
                }
            }
        }
        counted
    }
}

/// Returns the usage of one slot that is held, waited for or in lock-delay. `resources` are those that can end its
/// lock-delay early.
pub(super) fn slot_usage(lock: &LockName, resources: &[ResourceName]) -> Usage {
    let resources: usize = resources.iter().map(|name| LISTED_BYTES + name.as_str().len()).sum();
    Usage { sessions: 0, locks: 1, bytes: (SLOT_BYTES + lock.as_str().len() + resources) as u64 }
}

/// Returns the usage of an acquisition. A waiter uses as much as a holder, so a grant never exceeds a limit.
pub(super) fn acquisition_usage(parts: &[AcquirePart], metadata: &Payload) -> Usage {
    let slots =
        parts.iter().map(|part| slot_usage(&part.lock, &part.fenced_by).bytes * u64::from(part.slots));
    Usage { sessions: 0, locks: parts.len() as u64, bytes: slots.sum::<u64>() + metadata.size() }
}

impl Acquisition {
    pub(super) fn usage(&self) -> Usage {
        acquisition_usage(&self.parts, &self.options.metadata)
    }
}

impl RequestOutcome {
    pub(super) fn usage(&self) -> Usage {
        let names: usize = match &self.how {
            OutcomeKind::Ended { held, .. } => {
                held.iter().map(|(lock, ..)| LISTED_BYTES + lock.as_str().len()).sum()
            }
            OutcomeKind::Refused(refusal) => match &**refusal {
                Refusal::WouldDeadlock(deadlock) => {
                    deadlock.steps.iter().map(|step| SLOT_BYTES + step.lock.as_str().len()).sum()
                }
                _ => 0,
            },
        };
        Usage::bytes((OUTCOME_BYTES + names) as u64)
    }
}

impl Session {
    /// Returns the usage of the session and of everything in it.
    pub(super) fn usage(&self) -> Usage {
        let acquisitions = self.acquisitions.iter().map(|(_, acquisition)| acquisition.usage());
        acquisitions
            .chain(self.outcomes.values().map(RequestOutcome::usage))
            .fold(SESSION, |sum, more| sum + more)
    }

    /// Remembers the result of a request, and counts it for the principal.
    pub(super) fn remember(&mut self, usages: &mut Usages, number: RequestNumber, outcome: RequestOutcome) {
        usages.add(&self.principal, outcome.usage());
        self.outcomes.insert(number, outcome);
    }
}
