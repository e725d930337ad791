//! Detects a port that listens on loopback although the cluster has members on other machines, and a wildcard as the client address.
//!
//! This happens when `--peer-listen` or `--listen` is forgotten, or names a host that `/etc/hosts` maps to 127.0.1.1, as Debian does.
//! The node can call the others, so they would otherwise seem to be at fault. It still starts, because a proxy may forward to its port.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use palisade_host::names::resolve;
use tokio::time::sleep;

use crate::monitoring::health::{ADVERTISE_REACHABLE, LISTEN_BEYOND_LOOPBACK};
use crate::node_state::NodeState;

/// The pause after a failed lookup. In a first installation, the other machines may not have their DNS records yet.
const RETRY: Duration = Duration::from_secs(10);

/// Sets `Vitals::loopback` and logs a warning if a member's address isn't on loopback. `bound` is the peer port's loopback address.
pub(crate) async fn check_peer_port(state: Arc<NodeState>, bound: SocketAddr) {
    let Some(remote) = find_remote(&peer_addresses(&state)).await else { return };
    let text = format!(
        "{} listens for peers only on the loopback address {bound}, but its cluster includes {remote}.",
        state.config.name
    );
    tracing::warn!("{text} {LISTEN_BEYOND_LOOPBACK}");
    *state.vitals.loopback.lock() = Some(text);
}

/// Sets `Vitals::client_address` and logs a warning if clients on other machines can't use the address that this node gives them.
///
/// A loopback address in `--advertise` is deliberate, as with the published ports of containers.
pub(crate) async fn check_client_port(state: Arc<NodeState>, bound: SocketAddr) {
    let (name, advertise) = (&state.config.name, state.config.advertise.as_deref());
    let advertised = advertise.map_or(Some(bound), |address| address.parse().ok());
    let text = if let Some(wildcard) = advertised.filter(|address| address.ip().is_unspecified()) {
        format!("{name} tells clients to connect to {wildcard}, which isn't the address of any machine.")
    } else if advertise.is_none()
        && bound.ip().is_loopback()
        && let Some(remote) = find_remote(&peer_addresses(&state)).await
    {
        format!(
            "{name} listens for clients only on the loopback address {bound}, but its cluster includes {remote}."
        )
    } else {
        return;
    };
    tracing::warn!("{text} {ADVERTISE_REACHABLE}");
    *state.vitals.client_address.lock() = Some(text);
}

fn peer_addresses(state: &NodeState) -> BTreeSet<String> {
    let listed = state.config.members.iter().map(|member| member.peer_address.clone());
    let stored = state.replica.membership().nodes.into_values().map(|node| node.peer_address);
    listed.chain(stored).chain(state.config.join.iter().cloned()).collect()
}

/// Returns an address that resolves beyond loopback, or `None` once all are known not to.
async fn find_remote(addresses: &BTreeSet<String>) -> Option<String> {
    loop {
        let results = join_all(addresses.iter().map(|address| resolve(address))).await;
        for (address, result) in addresses.iter().zip(&results) {
            if result.as_ref().is_ok_and(|found| !found.iter().any(|one| is_local(one.ip()))) {
                return Some(address.clone());
            }
        }
        if results.iter().all(Result::is_ok) {
            return None;
        }
        sleep(RETRY).await;
    }
}

fn is_local(address: IpAddr) -> bool {
    address.to_canonical().is_loopback() || address.is_unspecified()
}
