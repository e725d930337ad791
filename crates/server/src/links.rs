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

use crate::coordinator::Coordinator;
use crate::vitals::Links;

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;
const TEST_EVERY: Duration = Duration::from_secs(2);
/// Replaces `TEST_EVERY` after a failed test.
const RETRY: Duration = Duration::from_millis(250);
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// A status waits this long for the first test of a link. Its caller waits twice as long.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_millis(500);
/// A link is broken once this many tests in a row have failed.
const FAILURES_MAX: u32 = 3;
/// The connection needs no pings, because a failed test replaces it.
const KEEPALIVE: Duration = Duration::from_secs(3_600);

struct Link {
    peer: PeerNode,
    /// `None` until a test has passed.
    channel: Option<Channel>,
    failures: u32,
    has_passed: bool,
}

impl Link {
    fn new(peer: PeerNode) -> Self {
        Self { peer, channel: None, failures: 0, has_passed: false }
    }
}

/// Returns no node unless this one votes.
fn other_voters(coordinator: &Coordinator) -> BTreeMap<NodeId, PeerNode> {
    let mut members = coordinator.replica.membership();
    let votes = members.voters.remove(&coordinator.node);
    members.nodes.into_iter().filter(|(id, _)| votes && members.voters.contains(id)).collect()
}

/// Returns a result for each link. `run` needs seconds to give up on the link to a new voter, which may never have worked. So this
/// function tests such links itself.
pub(crate) async fn current(coordinator: &Coordinator) -> Links {
    let (mut links, mut untested) = (coordinator.vitals.links.lock().clone(), other_voters(coordinator));
    untested.retain(|id, _| !links.proven.contains(&id.0) && !links.unreached.contains(&id.0));
    let tests = untested.into_iter().map(async |(id, peer)| {
        (
            id,
            matches!(
                timeout(FIRST_RESPONSE_WAIT, echo(coordinator, id, &Link::new(peer))).await,
                Ok(Some(_))
            ),
        )
    });
    for (id, has_passed) in join_all(tests).await {
        if has_passed { &mut links.reached } else { &mut links.unreached }.push(id.0);
    }
    links
}

/// Runs forever, and keeps `Vitals::links` up to date.
pub(crate) async fn run(coordinator: Arc<Coordinator>) {
    let mut links: BTreeMap<NodeId, Link> = BTreeMap::new();
    loop {
        sleep(if links.values().any(|link| link.failures > 0) { RETRY } else { TEST_EVERY }).await;
        let voters = other_voters(&coordinator);
        links.retain(|id, link| voters.get(id) == Some(&link.peer));
        for (id, peer) in voters {
            links.entry(id).or_insert(Link::new(peer));
        }
        join_all(links.iter_mut().map(async |(id, link)| {
            link.channel = echo(&coordinator, *id, link).await;
            link.failures = if link.channel.is_some() { 0 } else { link.failures.saturating_add(1) };
            link.has_passed |= link.channel.is_some();
        }))
        .await;
        let ids = |is_listed: fn(&Link) -> bool| {
            links.iter().filter(|(_, link)| is_listed(link)).map(|(id, _)| id.0).collect()
        };
        *coordinator.vitals.links.lock() = Links {
            reached: ids(|link| link.failures == 0),
            unreached: ids(|link| link.failures >= FAILURES_MAX),
            proven: ids(|link| link.has_passed),
        };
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
