//! Read access to the table, for tools, timers and tests.

use std::collections::BTreeMap;

use super::{Counts, EndedSession, Header, LockTable, SlotMemory, Ticks};
use crate::history::History;
use crate::ids::{AcquisitionId, KeyHash, LockName, LockPrefix, SessionId, Slot};
use crate::lock::{DelayRule, Lock};
use crate::reply::Refusal;
use crate::session::{AcquisitionState, OutcomeKind, Session};

impl LockTable {
    pub fn header(&self) -> &Header {
        &self.header
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the number of locks that are held, in lock-delay, or waited for.
    pub fn lock_count(&self) -> usize {
        self.locks.len()
    }

    pub fn session(&self, session: SessionId) -> Option<&Session> {
        self.sessions.get(&session)
    }

    /// Returns all live sessions. The order is the same on every replica.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter().map(|(id, session)| (*id, session))
    }

    /// Returns a lock, or `None` if it is free and has no waiters.
    pub fn lock(&self, lock: &LockName) -> Option<&Lock> {
        self.locks.get(lock)
    }

    /// Returns all locks that are in use. The order is the same on every replica.
    pub fn locks(&self) -> impl Iterator<Item = (&LockName, &Lock)> {
        self.locks.iter()
    }

    /// Returns the live session that a client opened with a key.
    pub fn session_of_key(&self, key: &KeyHash) -> Option<SessionId> {
        self.session_keys.get(key).copied()
    }

    /// Returns the last ended session of a key, if it is remembered.
    pub fn ended_session_of_key(&self, key: &KeyHash) -> Option<SessionId> {
        self.ended.id_of_key(key)
    }

    /// Returns an error if an acquisition holds nothing. The error says why.
    pub fn check_held(&self, id: AcquisitionId) -> Result<(), Refusal> {
        let Some(session) = self.sessions.get(&id.session) else {
            return Err(self.session_error(id.session));
        };
        let outcome = session.outcomes.get(&id.number).map(|outcome| &outcome.how);
        // `get_full` skips acquisitions that are stored in the compact form (`acquisitions.rs`). Those are always
        // holders, so the first arm finds every waiter.
        match (session.acquisitions.get_full(id.number), outcome) {
            (Some(waiting), _) if matches!(waiting.state, AcquisitionState::Waiting) => {
                Err(Refusal::NotHeld { superseded: None })
            }
            _ if session.acquisitions.contains(id.number) => Ok(()),
            (_, Some(OutcomeKind::Ended { ended, held })) => {
                let superseded = held.first().and_then(|(lock, slot, _)| self.holder_of(lock, *slot));
                Err(Refusal::AlreadyEnded { ended: *ended, superseded })
            }
            _ => Err(Refusal::NotHeld { superseded: None }),
        }
    }

    /// Returns how the last session of a key ended, if it is remembered. If `key_is_retired` is set there,
    /// the key can't open another session.
    pub fn ended_key(&self, key: &KeyHash) -> Option<&EndedSession> {
        self.ended.of_key(key)
    }

    /// Returns how a session ended, if it is remembered.
    pub fn ended_session(&self, session: SessionId) -> Option<&EndedSession> {
        self.ended.get(session)
    }

    /// Returns the history of ended holds. Cloning it is cheap.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the allowed lock-delays by prefix.
    pub fn delay_rules(&self) -> &BTreeMap<LockPrefix, DelayRule> {
        &self.delay_rules
    }

    /// Returns the count of `Tick` commands, which the leader writes once a minute (`tick.rs`).
    pub fn ticks(&self) -> Ticks {
        self.ticks
    }

    /// Returns the last holder and the checkpoint of a slot, if they are remembered.
    pub fn slot_memory(&self, lock: &LockName, slot: Slot) -> Option<&SlotMemory> {
        self.slot_memories.get(lock, slot)
    }
}
