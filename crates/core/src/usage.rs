//! Counts what each principal uses, so that one of them can't fill the cluster.

use std::collections::BTreeMap;
use std::ops::Add;

use serde::{Deserialize, Serialize};

use crate::ids::Principal;

/// What a principal uses, or the most that it may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub sessions: u64,
    /// One for each lock of each acquisition, and one for each lock-delay that the principal's lost holds have caused.
    pub locks: u64,
    /// The estimated memory of the principal's sessions, acquisitions, lock-delays and checkpoints, and of the results
    /// that are kept to answer retried requests.
    pub bytes: u64,
}

impl Usage {
    /// The limits of a new principal.
    pub const DEFAULT_LIMITS: Self = Self { sessions: 20_000, locks: 100_000, bytes: 32 << 20 };

    pub(crate) fn bytes(bytes: u64) -> Self {
        Self { bytes, ..Self::default() }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            sessions: self.sessions.saturating_add(other.sessions),
            locks: self.locks.saturating_add(other.locks),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// The usage of each principal. Invariant: principals that use nothing have no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usages(BTreeMap<Principal, Usage>);

impl Usages {
    pub(crate) fn of(&self, principal: &Principal) -> Usage {
        self.0.get(principal).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, principal: &Principal, more: Usage) {
        if let Some(usage) = self.0.get_mut(principal) {
            *usage = *usage + more;
        } else if more != Usage::default() {
            self.0.insert(principal.clone(), more);
        }
    }

    pub(crate) fn subtract(&mut self, principal: &Principal, less: Usage) {
        let Some(usage) = self.0.get_mut(principal) else { return };
        usage.sessions = usage.sessions.saturating_sub(less.sessions);
        usage.locks = usage.locks.saturating_sub(less.locks);
        usage.bytes = usage.bytes.saturating_sub(less.bytes);
        if *usage == Usage::default() {
            self.0.remove(principal);
        }
    }
}
