//! Keeps the addresses of all members known, and tells the status and callers when DNS is in the way.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::NodeId;
use palisade_host::dns::{self, Trouble};
use palisade_proto::v1;
use tokio::time::sleep;

use crate::coordinator::Coordinator;
use crate::error;

const CHECK_EVERY: Duration = Duration::from_secs(1);
const LOOK_UP_EVERY: Duration = Duration::from_secs(10);

/// Runs forever. A learner, for example, only talks to the leader, but needs the next leader's address in a failover.
pub(crate) async fn run(coordinator: Arc<Coordinator>) {
    let (node, net) = (&coordinator.config.name, &coordinator.host.net);
    let mut had_trouble = false;
    loop {
        for (_, address) in other_members(&coordinator) {
            dns::prefetch(net, &address, LOOK_UP_EVERY);
        }
        let trouble = describe(&coordinator);
        match &trouble {
            Some(why) if !had_trouble => tracing::warn!(%node, why, "DNS is slow or failing"),
            None if had_trouble => tracing::info!(%node, "DNS works again"),
            Some(_) | None => {}
        }
        had_trouble = trouble.is_some();
        sleep(CHECK_EVERY).await;
    }
}

fn other_members(coordinator: &Coordinator) -> impl Iterator<Item = (NodeId, String)> {
    let members = coordinator.replica.membership().nodes.into_iter();
    members.filter(|(id, _)| *id != coordinator.node).map(|(id, peer)| (id, peer.peer_address))
}

fn troubles(coordinator: &Coordinator) -> impl Iterator<Item = (NodeId, Trouble)> {
    other_members(coordinator)
        .filter_map(|(id, address)| Some((id, dns::trouble(&coordinator.host.net, &address)?)))
}

/// Describes the lookups of other members that fail or are slow, if there are any.
pub(crate) fn describe(coordinator: &Coordinator) -> Option<String> {
    let texts: Vec<_> = troubles(coordinator).map(|(_, trouble)| trouble.text).collect();
    (!texts.is_empty()).then(|| texts.join(", and "))
}

/// Returns the error for a request that this node can't pass to a leader. If DNS is the cause, the cluster may well have one.
pub(crate) fn no_leader_error(coordinator: &Coordinator) -> v1::Error {
    let Some((_, trouble)) = troubles(coordinator).find(|(_, trouble)| !trouble.has_addresses) else {
        return error::no_quorum();
    };
    let message =
        format!("this node reaches no leader, and {}; try another node (nothing has changed)", trouble.text);
    v1::Error { message, ..error::no_quorum() }
}

/// Returns the names of the voters for which DNS has never given this node an address.
pub(crate) fn unresolved_voters(coordinator: &Coordinator) -> Vec<String> {
    let voters = coordinator.replica.membership().voters;
    let unresolved = other_members(coordinator)
        .filter(|(id, address)| voters.contains(id) && !dns::has_addresses(&coordinator.host.net, address));
    let mut names: Vec<_> = unresolved.map(|(id, _)| coordinator.member(id).name).collect();
    names.sort();
    names
}
