//! Describes when the leader accepts a request. The table in `api/operations.rs` gives these properties to each operation.

use palisade_raft::LoadLevel;

use crate::limits::principal_shares::Counted;
use crate::security::access::Access;

/// The properties of a request, from its row in the table of operations in `api/operations.rs`.
pub(crate) struct Operation<'a> {
    /// The name of the gRPC method in snake case. It is also the HTTP path and the label in metrics.
    pub(crate) name: &'static str,
    pub(crate) access: Access<'a>,
    pub(crate) load: Load,
    pub(crate) limit: Limit,
    pub(crate) stalled: WhileStalled,
    /// True for a read that can have a large response. Refusing it costs the client no lease or lock.
    pub(crate) is_large_read: bool,
}

/// How early an operation is refused when the load on the log rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// Refused first, because it starts new work.
    NewWork,
    /// Refused only at a higher load, because it continues or ends existing work.
    WorkUnderWay,
    /// Accepted at any load: reads, requests that keep leases alive, reports of rejections, revocations, and changes of nodes.
    Always,
}

impl Load {
    pub(crate) fn is_accepted(self, level: LoadLevel) -> bool {
        match self {
            Self::NewWork => level == LoadLevel::Normal,
            Self::WorkUnderWay => level != LoadLevel::LeasesOnly,
            Self::Always => true,
        }
    }
}

/// The limit of a node that counts a unary call while it waits for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Calls,
    /// Renewals have their own limit, so that calls that wait for locks can't block them.
    Keepalives,
    /// So have releases and batches. Otherwise the calls that wait for a lock could block its release.
    Releases,
}

impl Limit {
    /// Returns the share of its principal that such a call counts against.
    pub(crate) fn counted(self) -> Counted {
        match self {
            Self::Calls => Counted::Call,
            Self::Keepalives => Counted::Keepalive,
            Self::Releases => Counted::Release,
        }
    }
}

/// What a leader does with a request while it can't commit entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhileStalled {
    /// Holders can keep their sessions, because that needs no log entry.
    Accepted,
    Refused,
}
