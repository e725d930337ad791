//! Tests the links from this voter to all others, with messages that need several packets.
//!
//! While a leader works, followers send each other nothing. So without these tests, a broken link between two of them would show
//! only when the leader fails. The same holds for a wrong MTU in a cluster whose entries happen to be small.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::Padding;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_raft::PeerNode;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request};

use super::Coordinator;

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;
const TEST_EVERY: Duration = Duration::from_secs(2);
/// Replaces `TEST_EVERY` after a failed test.
const RETRY: Duration = Duration::from_millis(250);
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// A link is broken once this many tests in a row have failed.
const FAILURES_MAX: u32 = 3;
/// The connection needs no pings, because a failed test replaces it.
const KEEPALIVE: Duration = Duration::from_secs(3_600);

/// The result of the latest tests.
#[derive(Clone, Default)]
pub(crate) struct Links {
    /// The IDs of the voters that have passed their latest test.
    pub(crate) reached: Vec<u64>,
    /// The IDs of the voters whose link is broken.
    pub(crate) unreached: Vec<u64>,
}

struct Link {
    peer: PeerNode,
    /// `None` until a test has passed.
    channel: Option<Channel>,
    failures: u32,
}

/// Runs forever, and keeps `Coordinator::links` up to date.
pub(crate) async fn run(coordinator: Arc<Coordinator>) {
    let mut links: BTreeMap<NodeId, Link> = BTreeMap::new();
    loop {
        sleep(if links.values().any(|link| link.failures > 0) { RETRY } else { TEST_EVERY }).await;
        let mut members = coordinator.replica.membership();
        let votes = members.voters.remove(&coordinator.node);
        members.nodes.retain(|id, _| votes && members.voters.contains(id));
        links.retain(|id, link| members.nodes.get(id) == Some(&link.peer));
        for (id, peer) in members.nodes {
            links.entry(id).or_insert(Link { peer, channel: None, failures: 0 });
        }
        join_all(links.iter_mut().map(async |(id, link)| {
            link.channel = echo(&coordinator, *id, link).await;
            link.failures = if link.channel.is_some() { 0 } else { link.failures.saturating_add(1) };
        }))
        .await;
        let ids = |has_failed: fn(u32) -> bool| {
            links.iter().filter(|(_, link)| has_failed(link.failures)).map(|(id, _)| id.0).collect()
        };
        *coordinator.links.lock() =
            Links { reached: ids(|times| times == 0), unreached: ids(|times| times >= FAILURES_MAX) };
    }
}

/// Returns the connection if the test has passed.
async fn echo(coordinator: &Coordinator, id: NodeId, link: &Link) -> Option<Channel> {
    let connect = || {
        let net = coordinator.replica.net_to(Some(&link.peer.name));
        palisade_host::channel(net, &link.peer.peer_address, KEEPALIVE).ok()
    };
    let channel = link.channel.clone().or_else(connect)?;
    let mut request = Request::new(Padding { bytes: vec![0; PADDING_BYTES].into() });
    coordinator.replica.credentials().stamp(request.metadata_mut(), id);
    match timeout(RESPONSE_WAIT, RelayClient::new(channel.clone()).echo(request)).await.ok()? {
        // Earlier releases don't have the call.
        Err(status) if status.code() != Code::Unimplemented => None,
        Ok(_) | Err(_) => Some(channel),
    }
}
