//! Commands that change principals.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{KeyId, Millis, Principal};
use crate::rights::Right;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeAccess {
    pub principal: Principal,
    pub change: AccessChange,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates the principal.
    Add { credential: NewCredential, rights: Vec<Right> },
    /// Replaces the credential. The previous one stays valid during the overlap.
    Renew { credential: NewCredential, overlap: Millis },
    /// Makes the previous credential invalid, if it has this generation. The leader proposes this when the overlap has
    /// passed.
    EndOverlap { generation: u64 },
    /// Adds and removes rights, and sets limits.
    Update { allow: Vec<Right>, disallow: Vec<Right>, limits: NewLimits },
    /// Makes all credentials invalid and ends the principal's waits. Its sessions end only if `end_sessions` is true.
    /// The rights stay, for a later renewal.
    Revoke { end_sessions: bool },
    /// Deletes the principal and ends its sessions.
    Remove,
    /// Ends all sessions of the principal, as `EndSession` does for one session. `lock_delay` has the same meaning.
    EndSessions { lock_delay: Option<Millis> },
}

/// A [`Credential`](crate::access::Credential) that has no generation yet. The generation follows from the index of the
/// log entry, so the lock table adds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredential {
    /// The cluster key that issues the access token. `None` for client certificates.
    pub key: Option<KeyId>,
    /// Identifies the admin's request, so that a retry doesn't issue a second credential. 0 means unknown.
    pub request_id: u64,
}

/// The most sessions, locks and bytes of memory that a principal may use (see `Usage`). `None` keeps the current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewLimits {
    pub sessions: Option<u64>,
    pub locks: Option<u64>,
    pub bytes: Option<u64>,
}

/// Describes the change for the audit log.
impl fmt::Display for ChangeAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let principal = &self.principal;
        match &self.change {
            AccessChange::Add { rights, .. } => {
                write!(f, "add {principal}")?;
                rights.iter().try_for_each(|right| write!(f, ", allow {right}"))
            }
            AccessChange::Update { allow, disallow, limits } => {
                write!(f, "change {principal}")?;
                allow.iter().try_for_each(|right| write!(f, ", allow {right}"))?;
                disallow.iter().try_for_each(|right| write!(f, ", disallow {right}"))?;
                let limits =
                    [("sessions", limits.sessions), ("locks", limits.locks), ("bytes", limits.bytes)];
                limits.iter().try_for_each(|(name, max)| {
                    max.map_or(Ok(()), |max| write!(f, ", limit {name} to {max}"))
                })
            }
            AccessChange::Renew { overlap, .. } => write!(f, "renew {principal}, overlap {overlap} ms"),
            AccessChange::EndOverlap { .. } => write!(f, "end the overlap of {principal}"),
            AccessChange::Revoke { .. } => write!(f, "revoke {principal}"),
            AccessChange::Remove => write!(f, "remove {principal}"),
            AccessChange::EndSessions { .. } => write!(f, "end the sessions of {principal}"),
        }
    }
}
