//! Remembers ended sessions, and the last holder and checkpoint of each slot.
//!
//! With `EndedSessions`, the table can tell a late client how its session ended, and refuse session keys that may not
//! be used again. With a `SlotMemory`, it tells the next holder about the previous one. `slot_memories.rs` has the
//! collection of these.
//!
//! The number of remembered items is limited, so old ones are dropped.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::Change;
use super::slot_memories::SlotMemoryLimits;
use crate::command::ClusterVersion;
use crate::ids::{ClientName, KeyHash, LogIndex, Principal, RequestNumber, SessionId, WallTime};
use crate::lock::Predecessor;
use crate::payload::Checkpoint;
use crate::reply::EndReason;
use crate::token::Token;
use crate::usage::{Usage, Usages};

/// A session that ended. This also represents a session key that was *retired* (barred from opening a session) although
/// it never had a session. See `retire_key.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedSession {
    /// How the session ended.
    pub ended: EndReason,
    /// The entry that ended the session.
    pub end: LogIndex,
    /// The wall clock time of that entry.
    pub ended_at: WallTime,
    /// The tokens that the session held at the end, at most `ENDED_SESSION_TOKENS_MAX`, with the request numbers of
    /// their acquisitions. If a resource asks about one of these tokens later, the table can say how the hold ended.
    pub held: Vec<(RequestNumber, Token)>,
    pub client: ClientName,
    pub key: KeyHash,
    /// True if the key can't open another session.
    pub key_is_retired: bool,
    pub principal: Principal,
}

/// The most recently ended sessions.
///
/// If there are too many, the principal with the most ended sessions loses its oldest one. So a client that opens and
/// closes many sessions can't make the cluster forget the retired keys of other principals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedSessions {
    sessions: BTreeMap<SessionId, EndedSession>,
    /// The last session of each key.
    by_key: BTreeMap<KeyHash, SessionId>,
    /// The sessions of each principal, in the order in which they ended. Invariant: no list is empty.
    by_principal: BTreeMap<Principal, VecDeque<SessionId>>,
}

impl EndedSessions {
    pub(super) fn get(&self, session: SessionId) -> Option<&EndedSession> {
        self.sessions.get(&session)
    }

    pub(super) fn of_key(&self, key: &KeyHash) -> Option<&EndedSession> {
        self.sessions.get(self.by_key.get(key)?)
    }

    pub(super) fn id_of_key(&self, key: &KeyHash) -> Option<SessionId> {
        self.by_key.get(key).copied()
    }

    /// Remembers that the key of an ended session can't open another one.
    pub(super) fn retire(&mut self, key: &KeyHash) {
        let session = self.by_key.get(key).and_then(|id| self.sessions.get_mut(id));
        if let Some(session) = session {
            session.key_is_retired = true;
        }
    }

    /// Adds an ended session, and calls `shrink` to keep at most `max`.
    pub(super) fn remember(&mut self, id: SessionId, session: EndedSession, max: u32) {
        self.by_key.insert(session.key, id);
        self.by_principal.entry(session.principal.clone()).or_default().push_back(id);
        self.sessions.insert(id, session);
        self.shrink(max);
    }

    /// Forgets sessions until at most `max` are left. Each step drops the oldest one of the principal that has the most.
    pub(super) fn shrink(&mut self, max: u32) {
        while self.sessions.len() > max as usize
            && let Some((_, ids)) = self.by_principal.iter_mut().max_by_key(|(_, ids)| ids.len())
            && let Some(oldest) = ids.pop_front()
            && let Some(session) = self.sessions.remove(&oldest)
        {
            if self.by_principal.get(&session.principal).is_some_and(VecDeque::is_empty) {
                self.by_principal.remove(&session.principal);
            }
            // If a newer session has used the same key, `by_key` points to that session and must keep its entry.
            if self.by_key.get(&session.key) == Some(&oldest) {
                self.by_key.remove(&session.key);
            }
        }
    }

    /// Checks the invariants of this type, and returns a description of the first violation.
    pub(super) fn check(&self, max: u32) -> Result<(), String> {
        let count = self.sessions.len();
        if count > max as usize {
            return Err(format!("{count} ended sessions are remembered, but the limit is {max}"));
        }
        let listed: usize = self.by_principal.values().map(VecDeque::len).sum();
        if listed != count {
            return Err(format!(
                "{count} ended sessions are remembered, but the lists of all principals have {listed}"
            ));
        }
        match self.by_key.iter().find(|(key, id)| self.get(**id).is_none_or(|session| session.key != **key)) {
            Some((_, id)) => Err(format!("the key of the ended session {id} belongs to another session")),
            None => Ok(()),
        }
    }
}

/// The last holder and the checkpoint of a slot. They are remembered even if nobody uses the lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMemory {
    /// The holder whose hold ended last. `None` if only a checkpoint is known.
    pub last: Option<Predecessor>,
    /// The checkpoint saved for the next holder.
    pub checkpoint: Option<Checkpoint>,
    /// When the checkpoint was last saved or deleted.
    pub checkpoint_changed: Change,
}

/// The size of all checkpoints, and of those of each principal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CheckpointSizes {
    pub(super) total: u64,
    /// `locks` is the number of checkpoints.
    pub(super) by_owner: Usages,
}

impl CheckpointSizes {
    pub(super) fn add(&mut self, memory: &SlotMemory) {
        if let Some(Checkpoint { data, owner, .. }) = &memory.checkpoint {
            self.total += data.size();
            self.by_owner.add(owner, Usage { locks: 1, ..Usage::bytes(data.size()) });
        }
    }

    pub(super) fn subtract(&mut self, memory: &SlotMemory) {
        if let Some(Checkpoint { data, owner, .. }) = &memory.checkpoint {
            self.total -= data.size();
            self.by_owner.subtract(owner, Usage { locks: 1, ..Usage::bytes(data.size()) });
        }
    }
}

impl super::LockTable {
    pub(super) fn slot_memory_limits(&self) -> SlotMemoryLimits {
        SlotMemoryLimits {
            slots_max: self.header.limits.slot_memories_max,
            checkpoint_bytes_max: self.header.limits.checkpoint_bytes_max,
            keeps_checkpoints: self.header.version >= ClusterVersion::KEEPS_CHECKPOINTS,
        }
    }

    /// Returns the number of checkpoints.
    pub fn checkpoints(&self) -> usize {
        self.slot_memories.checkpoints()
    }

    /// Returns the total size of all checkpoints in bytes.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.slot_memories.checkpoint_bytes()
    }

    /// Checks the remembered sessions and slots, and that each key belongs to its session.
    pub(crate) fn check_remembered(&self) -> Result<(), String> {
        self.ended.check(self.header.limits.ended_sessions_max)?;
        self.slot_memories.check(self.slot_memory_limits())?;
        if self.session_keys.len() != self.sessions.len() {
            return Err(format!(
                "there are {} keys, but {} sessions",
                self.session_keys.len(),
                self.sessions.len()
            ));
        }
        for (id, session) in self.sessions() {
            if self.session_keys.get(&session.key) != Some(&id) {
                return Err(format!("the key of session {id} belongs to another session"));
            }
        }
        Ok(())
    }
}
