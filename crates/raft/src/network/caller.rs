//! Checks who sends a message to the peer port.
//!
//! Each call states the caller's node ID in its gRPC metadata. The caller's certificate contains its node name, which
//! TLS has verified. There are three cases:
//!
//! - The ID belongs to a member. Then the certificate must have that member's name.
//! - The ID is unknown. The caller wants to join, or it has joined and this node doesn't know that yet. Then it must
//!   prove that it has the cluster key.
//! - The cluster runs without TLS, so there is no name. Then only the metadata is checked (`credentials.rs`).

use palisade_core::ids::NodeId;
use palisade_host::Remote;
use tonic::{Request, Status};

use crate::raft_replica::Replica;
use crate::types::Vote;

/// One request can raise a node's term by at most this much. Otherwise a faulty or malicious node could send the
/// highest possible term, and there could never be another election. Real terms grow far more slowly: even with one
/// election per second, a node must be down for half a year to fall this far behind.
const TERM_STEP_MAX: u64 = 1 << 24;

impl Replica {
    /// Returns the node that sent a request. Fails if it isn't who it claims to be, or if it meant to call another node.
    pub fn admit<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let from = self.credentials().admit(request.metadata())?;
        let Some(name) = certified_name(request) else { return Ok(from) };
        let is_admitted = match self.membership().nodes.get(&from) {
            Some(member) => member.name == name,
            None => self.credentials().has_proof(name, request.metadata()),
        };
        if is_admitted {
            return Ok(from);
        }
        let why = format!(
            "the caller has the certificate of {name}, but no member has this name and the ID {from}"
        );
        Err(self.credentials().reject(why))
    }

    /// Fails unless the caller has the name of a member, or the cluster key. The call `Identify` uses this instead of
    /// `admit`, because its caller doesn't know this node's ID yet.
    pub(super) fn admit_name<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let Some(name) = certified_name(request) else { return Ok(()) };
        let is_member = self.membership().nodes.values().any(|member| member.name == name);
        if is_member || self.credentials().has_proof(name, request.metadata()) {
            return Ok(());
        }
        let why = format!("{name} isn't a member, and doesn't have the same cluster key as this node");
        Err(self.credentials().reject(why))
    }

    /// Checks the `Vote` of a Raft message, which is the term and the ID of the candidate or leader. That ID must be
    /// the sender's, and the term must be at most `TERM_STEP_MAX` ahead of this node's.
    pub(super) fn check_vote(&self, from: NodeId, vote: &Vote) -> Result<(), Status> {
        let claimed = vote.leader_id();
        let why = if claimed.voted_for != from.0 {
            format!("node {from} sent a message in the name of node {}", claimed.voted_for)
        } else if claimed.term.saturating_sub(self.leadership().borrow().term.0) > TERM_STEP_MAX {
            format!("node {from} sent the term {}, which is more than {TERM_STEP_MAX} ahead", claimed.term)
        } else {
            return Ok(());
        };
        Err(self.credentials().reject(why))
    }
}

/// Returns the node name in the caller's certificate. It is `None` only without TLS, because the handshake at the peer
/// port fails for a certificate without a name.
fn certified_name<T>(request: &Request<T>) -> Option<&str> {
    request.extensions().get::<Remote>()?.certificate_name()
}
