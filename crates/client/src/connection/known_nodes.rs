//! Keeps what a client learns about its cluster: the addresses of the members, and the newest incarnation.
//!
//! A client starts with its configured addresses, the *endpoints*. Nodes then send it the addresses that all *members*
//! advertise. A client behind a port mapping can't reach those addresses. So the client accepts the list only after it has
//! connected to one address that is on the list.
//!
//! Each bootstrap of a cluster begins a new *incarnation*, with a higher token base. Nodes of an earlier incarnation may still
//! run, and could grant locks that the new cluster grants too. So the client remembers the highest token base that it has seen,
//! and refuses nodes with a lower one.

use std::sync::atomic::{AtomicU64, Ordering};

use palisade_proto::v1;
use parking_lot::Mutex;
use tonic::Status;

use crate::connection::nodes_file::NodesFile;

/// Maximum number of learned addresses. It limits the time that the client needs to try all nodes.
const MEMBERS_MAX: usize = 32;

/// Whether a client also connects to members of the cluster that aren't among its configured endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Discovery {
    /// The client only uses its endpoints. If `ClientConfig::follow_leader` is set, it also connects to the leader.
    Off,
    /// The client also uses the members that it learns from the nodes. So it keeps working even after all its endpoints were
    /// replaced.
    InMemory,
    /// Like `InMemory`, but the client also saves the members and the incarnation next to its context file, for the next
    /// process.
    Saved,
}

#[derive(Debug)]
pub(crate) struct KnownNodes {
    /// The configured addresses. Invariant: there is at least one.
    endpoints: Vec<String>,
    discovery: Discovery,
    /// Where to save what the client learns. `None` unless `discovery` is `Saved` and the context comes from a file.
    file: Option<NodesFile>,
    /// The highest token base that a node has sent, or that was saved in the file. 0 if none is known.
    token_base: AtomicU64,
    members: Mutex<Members>,
}

#[derive(Debug)]
struct Members {
    addresses: Vec<String>,
    /// Whether this process has reached a member at its advertised address.
    are_reachable: bool,
}

impl KnownNodes {
    pub(crate) fn new(endpoints: Vec<String>, discovery: Discovery, file: Option<NodesFile>) -> Self {
        // Read the file even with discovery off. A client that asks only one particular node must still refuse that node if it
        // belongs to an earlier incarnation.
        let (saved, token_base) = file.as_ref().and_then(NodesFile::read).unwrap_or_default();
        let (file, addresses) =
            if discovery == Discovery::Saved { (file, saved) } else { (None, Vec::new()) };
        let members = Mutex::new(Members { addresses, are_reachable: false });
        Self { endpoints, discovery, file, token_base: AtomicU64::new(token_base), members }
    }

    /// Returns all addresses. Endpoints that aren't members come last, because their nodes may have been removed.
    pub(crate) fn all(&self) -> Vec<String> {
        self.candidates(usize::MAX)
    }

    /// Returns the addresses to try, given the number of attempts that have failed in a row.
    ///
    /// An endpoint that isn't a member may be a removed machine, and connecting to it could hang until a timeout. So once the
    /// members are known to be reachable, such endpoints are left out at first. They are added when `failures` reaches the
    /// number of the remaining addresses.
    pub(crate) fn candidates(&self, failures: usize) -> Vec<String> {
        let members = self.members.lock();
        // A single endpoint always comes first, because it is a load balancer or the one node that the user wants to ask.
        let is_preferred =
            |endpoint: &String| self.endpoints.len() == 1 || members.addresses.contains(endpoint);
        let (mut addresses, others): (Vec<_>, Vec<_>) =
            self.endpoints.iter().cloned().partition(is_preferred);
        for member in &members.addresses {
            if !addresses.contains(member) {
                addresses.push(member.clone());
            }
        }
        if !members.are_reachable || addresses.len() <= failures.max(1) {
            addresses.extend(others);
        }
        addresses
    }

    /// Returns whether a node advertises this address, which is then no load balancer.
    pub(crate) fn is_member(&self, address: &str) -> bool {
        self.members.lock().addresses.iter().any(|member| member == address)
    }

    /// Returns the candidate that follows `address`, or the first one if `address` isn't a candidate.
    pub(crate) fn after(&self, address: &str, failures: usize) -> String {
        let mut candidates = self.candidates(failures);
        let next = candidates.iter().rposition(|candidate| candidate == address).map_or(0, |index| index + 1);
        candidates.swap_remove(next % candidates.len())
    }

    /// Records the list of members in a `Leader` message from the node at `address`.
    pub(crate) fn record_members(&self, address: &str, leader: &v1::Leader) {
        if self.discovery == Discovery::Off || leader.members.is_empty() {
            return;
        }
        let named = &leader.members[..leader.members.len().min(MEMBERS_MAX)];
        let mut members = self.members.lock();
        members.are_reachable |= named.iter().any(|member| member == address);
        if members.are_reachable && members.addresses != named {
            members.addresses = named.to_vec();
            self.save(&members);
        }
    }

    /// Returns the token base of the newest incarnation, if any is known.
    pub(crate) fn token_base(&self) -> Option<u64> {
        Some(self.token_base.load(Ordering::Relaxed)).filter(|base| *base != 0)
    }

    /// Records the token base that a node has sent. Fails if the node belongs to an earlier incarnation.
    pub(crate) fn record_token_base(&self, token_base: u64) -> Result<(), Status> {
        if self.token_base.fetch_max(token_base, Ordering::Relaxed) < token_base {
            self.save(&self.members.lock());
        }
        self.check_incarnation(token_base)
    }

    /// Fails if `index` belongs to an earlier incarnation. It is a token base or the index of a log position. Such an index
    /// includes the token base of its incarnation, so it can be compared with the newest token base. 0 means unknown and is
    /// accepted.
    pub(crate) fn check_incarnation(&self, index: u64) -> Result<(), Status> {
        let newest = self.token_base.load(Ordering::Relaxed);
        if index == 0 || index >= newest {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "the node belongs to an earlier incarnation of the cluster: it is at {index}, but this client has seen the token \
             base {newest}. Stop the old nodes. If a clock was wrong at a bootstrap, bootstrap again with --tokens-above, or \
             delete the .nodes file next to the context and restart this client"
        )))
    }

    fn save(&self, members: &Members) {
        if let Some(file) = &self.file
            && let Err(error) = file.write(&members.addresses, self.token_base.load(Ordering::Relaxed))
        {
            // Many contexts are in a folder that isn't writable, for example a mounted secret.
            tracing::debug!(%error, "could not save the members next to the context");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a client with the endpoints a and b, to which the node at `address` has named the members b, c and d.
    fn informed_by(address: &str, discovery: Discovery) -> KnownNodes {
        let nodes = KnownNodes::new(vec!["a".to_owned(), "b".to_owned()], discovery, None);
        let members = ["b", "c", "d"].map(str::to_owned).to_vec();
        nodes.record_members(address, &v1::Leader { members, ..v1::Leader::default() });
        nodes
    }

    #[test]
    fn a_removed_endpoint_is_tried_after_all_members() {
        let nodes = informed_by("b", Discovery::InMemory);
        assert_eq!(nodes.all(), ["b", "c", "d", "a"]);
        assert_eq!(nodes.after("d", 2), "b");
        assert_eq!(nodes.after("d", 3), "a");
    }

    #[test]
    fn a_client_behind_a_port_mapping_keeps_its_endpoints() {
        assert_eq!(informed_by("a", Discovery::InMemory).all(), ["a", "b"]);
    }

    #[test]
    fn a_client_without_discovery_keeps_its_endpoints() {
        assert_eq!(informed_by("b", Discovery::Off).all(), ["a", "b"]);
    }
}
