//! Commands of admins, and the confirmation of token floors by resources.

use serde::{Deserialize, Serialize};

use super::ClusterVersion;
use crate::history::HistorySizes;
use crate::ids::{LockName, LockPrefix, Millis, Principal, ResourceName, SessionId, Slot};
use crate::limits::Limits;
use crate::lock::DelayRule;
use crate::token::Token;

/// Takes a slot away from all holders that have this token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BreakLock {
    pub lock: LockName,
    pub slot: Slot,
    /// The token of the holds to end. If the slot has a newer holder, the command has no effect.
    pub token: Token,
    /// The lock-delay that follows. `None` means the holder's TTL plus its lock-delay, because the holder may
    /// keep working until its lease ends.
    pub lock_delay: Option<Millis>,
    /// The admin who sent the command.
    pub by: Principal,
}

/// Ends a session on behalf of an admin. Its slots enter lock-delay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndSession {
    pub session: SessionId,
    /// The lock-delay of all its slots. `None` means the session's TTL plus the lock-delay of each slot.
    pub lock_delay: Option<Millis>,
    /// The admin who sent the command.
    pub by: Principal,
}

/// Sets the capacity of a lock that is in use.
///
/// While the lock stays in use, the admin's capacity overrides any capacity above 1 in an acquire request. A request
/// with a capacity of 1 is refused if the admin's is higher, because its client expects to be the only holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetCapacity {
    pub lock: LockName,
    /// The new number of slots. Slots beyond it aren't granted again once they are free.
    pub capacity: u32,
}

/// Limits the lock-delays that holders can choose for a prefix. If several prefixes match, the longest one
/// counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDelayRule {
    /// A byte prefix. If empty, the rule applies to all locks.
    pub prefix: LockPrefix,
    /// `None` removes the rule.
    pub rule: Option<DelayRule>,
}

/// Replaces all limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLimits {
    pub limits: Limits,
    pub history: HistorySizes,
}

/// Confirms that a resource rejects tokens below a floor for a slot in lock-delay. The lock-delay ends early once all
/// resources that it waits for have confirmed (early fencing).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmFloor {
    pub resource: ResourceName,
    pub lock: LockName,
    pub slot: Slot,
    /// The resource rejects all tokens below this one. It must be at least the token base plus the index of the entry
    /// that started the lock-delay, which is higher than the token of the lost holder.
    pub floor: Token,
    pub by: Principal,
}

/// Raises the cluster version.
///
/// The encoded entry begins with the new version. A node that doesn't support this version can't read the entry and
/// stops. So it never applies later entries differently from the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetVersion {
    pub version: ClusterVersion,
}
