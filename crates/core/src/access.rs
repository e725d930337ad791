//! Callers, and the replicated state of each principal (docs/secure/access.md).
//!
//! The state contains no secret. An access token contains a principal, a *generation* and a MAC of both, which nodes
//! verify with the cluster key. The generation identifies the log entry that issued the access token. The lock table
//! stores which generations are valid, so it can revoke an access token without knowing it.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::ids::{KeyId, LockName, LockPrefix, Millis, Principal, SessionId, WallTime};
use crate::rights::{Rights, Verb};
use crate::usage::Usage;

/// The sender of a request, whose credential a node has verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    pub principal: Principal,
    /// The generation of the access token. `None` for a client certificate, and on a node with `--insecure`.
    pub generation: Option<u64>,
    /// Used for rate limits and the audit log. `None` if a node makes the request itself.
    pub address: Option<IpAddr>,
}

/// The credentials, rights and limits of a principal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The current credential. `None` if an admin has revoked it.
    pub credential: Option<Credential>,
    /// The previous credential, while it is still valid after a renewal.
    pub overlap: Option<Overlap>,
    pub rights: Rights,
    /// The limits that an admin has set, or the defaults. `LockTable::limits_of` returns the effective limits, which
    /// are lower if these exceed half of the cluster's limits.
    pub limits: Usage,
}

/// Describes an access token, or says that the principal uses client certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The token base plus the index of the issuing entry. So it never repeats, even if the principal or the cluster is
    /// created again.
    pub generation: u64,
    /// The cluster key that issued the access token. `None` for client certificates.
    pub key: Option<KeyId>,
    /// The ID of the request that issued this credential. If that request is repeated, it gets the same generation
    /// instead of a new one. 0 means unknown.
    pub request_id: u64,
}

/// The previous credential, which stays valid for some time after a renewal. When that time has passed, the leader
/// proposes `AccessChange::EndOverlap`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overlap {
    pub credential: Credential,
    pub began_at: WallTime,
    pub length: Millis,
}

impl Account {
    /// Returns the valid credentials, the newest first.
    pub fn credentials(&self) -> impl Iterator<Item = &Credential> {
        self.credential.iter().chain(self.overlap.iter().map(|overlap| &overlap.credential))
    }

    /// Returns whether the caller has one of the valid credentials. An access token matches the credential with the same
    /// generation. A client certificate has no generation, and matches a credential whose `key` is `None`.
    pub(crate) fn accepts(&self, caller: &Caller) -> bool {
        self.credentials().any(|valid| valid.key.is_some().then_some(valid.generation) == caller.generation)
    }
}

/// What a principal tried without the right to do it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    pub principal: Principal,
    pub verb: Verb,
    pub target: Target,
    /// The rights that the principal has.
    pub rights: Rights,
}

/// The object for which a request needs a right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Lock(LockName),
    Prefix(LockPrefix),
    /// All locks of a session. They aren't named, because the caller may have no right to see them.
    Session(SessionId),
    /// A new session of the caller.
    NewSession,
    Cluster,
}
