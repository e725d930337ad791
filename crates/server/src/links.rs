//! Tests the links from this voter to all others, with messages that need several packets, and measures their round trips.
//!
//! While a leader works, followers send each other nothing. So without these tests, a broken link between two of them would show
//! only when the leader fails. The same holds for a wrong MTU in a cluster whose entries happen to be small.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::Padding;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_raft::PeerNode;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::state::NodeState;
use crate::vitals::Links;

/// More than a jumbo frame.
const PADDING_BYTES: usize = 10_000;
const TEST_EVERY: Duration = Duration::from_secs(2);
/// Replaces `TEST_EVERY` after a failed test, and while the round trip of a link is uncertain.
const RETRY: Duration = Duration::from_millis(250);
const CONNECT_EVERY: Duration = Duration::from_secs(1);
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// Replaces `RESPONSE_WAIT` for a new connection, whose handshakes take two more round trips.
const CONNECT_WAIT: Duration = Duration::from_secs(2);
/// The round trip of a link is the shortest of this many tests, so that a short pause of a node doesn't count.
const TIMES_KEPT: usize = 3;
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
    /// How long the latest tests on this connection took, without the one that has opened it.
    times: VecDeque<Duration>,
}

impl Link {
    fn new(peer: PeerNode) -> Self {
        Self { peer, channel: None, failures: 0, has_passed: false, times: VecDeque::new() }
    }

    /// Records a test. `channel` is `None` if it has failed.
    fn record(&mut self, channel: Option<Channel>, took: Duration) {
        if channel.is_none() {
            self.times.clear();
        } else if self.channel.is_some() {
            self.times.truncate(TIMES_KEPT - 1);
            self.times.push_front(took);
        }
        self.failures = if channel.is_some() { 0 } else { self.failures.saturating_add(1) };
        self.has_passed |= channel.is_some();
        self.channel = channel;
    }

    fn round_trip(&self) -> Option<Duration> {
        self.times.iter().min().copied().filter(|_| self.times.len() == TIMES_KEPT)
    }

    /// Returns whether the link isn't measured, or may just have become slower than `limit`.
    fn is_uncertain(&self, limit: Duration) -> bool {
        self.round_trip().is_none_or(|time| time < limit && self.times.front() >= Some(&limit))
    }
}

/// Returns no node unless this one votes.
fn other_voters(state: &NodeState) -> BTreeMap<NodeId, PeerNode> {
    let mut members = state.replica.membership();
    let votes = members.voters.remove(&state.node);
    members.nodes.into_iter().filter(|(id, _)| votes && members.voters.contains(id)).collect()
}

/// Returns the time in which the nearest majority responds to this voter. It is zero if that isn't known.
pub(crate) fn majority_round_trip(state: &NodeState) -> Duration {
    let others_needed = state.replica.membership().voters.len() / 2;
    let links = state.vitals.links.lock();
    others_needed.checked_sub(1).and_then(|last| links.round_trips.get(last).copied()).unwrap_or_default()
}

/// Returns a result for each link. `run` needs seconds to give up on the link to a new voter, which may never have worked, and to
/// measure a slow one. So this function tests such links itself.
pub(crate) async fn current(state: &NodeState) -> Links {
    let mut links = state.vitals.links.lock().clone();
    let voters = other_voters(state);
    let is_untested = |id: &NodeId| !links.proven.contains(&id.0) && !links.unreached.contains(&id.0);
    let tests = voters.iter().filter(|(id, _)| is_untested(id)).map(async |(id, peer)| {
        let link = Link::new(peer.clone());
        let test = timeout(FIRST_RESPONSE_WAIT, echo(state, *id, &link, PADDING_BYTES));
        (id.0, matches!(test.await, Ok(Some(_))))
    });
    let estimates = links.unmeasured.iter().map(async |id| {
        let (peer, channel) = (voters.get(&NodeId(*id))?, links.channels.get(id)?);
        estimate(state, NodeId(*id), &Link { channel: Some(channel.clone()), ..Link::new(peer.clone()) })
            .await
    });
    let (results, estimates) = join(join_all(tests), join_all(estimates)).await;
    for (id, has_passed) in results {
        if has_passed { &mut links.reached } else { &mut links.unreached }.push(id);
    }
    links.round_trips.extend(estimates.into_iter().flatten());
    links.round_trips.sort_unstable();
    links
}

/// Returns the round trip of a connection within `FIRST_RESPONSE_WAIT`. A slow test is repeated, because a node may have paused.
async fn estimate(state: &NodeState, id: NodeId, link: &Link) -> Option<Duration> {
    let deadline = Instant::now() + FIRST_RESPONSE_WAIT;
    let mut shortest = FIRST_RESPONSE_WAIT;
    for _ in 0..TIMES_KEPT {
        let sent = Instant::now();
        let Ok(response) = timeout_at(deadline, echo(state, id, link, 0)).await else { break };
        response?;
        shortest = shortest.min(sent.elapsed());
        if shortest < state.config.timing.election_min / 2 {
            break;
        }
    }
    Some(shortest)
}

/// Runs forever, and keeps `Vitals::links` up to date.
pub(crate) async fn run(state: Arc<NodeState>) {
    let mut links: BTreeMap<NodeId, Link> = BTreeMap::new();
    let limit = state.config.timing.election_min;
    loop {
        sleep(if links.values().any(|link| link.is_uncertain(limit)) { RETRY } else { TEST_EVERY }).await;
        let voters = other_voters(&state);
        links.retain(|id, link| voters.get(id) == Some(&link.peer));
        for (id, peer) in voters {
            links.entry(id).or_insert(Link::new(peer));
        }
        join_all(links.iter_mut().map(async |(id, link)| {
            let (channel, took) = test(&state, *id, link).await;
            link.record(channel, took);
        }))
        .await;
        *state.vitals.links.lock() = summarize(&links, limit);
    }
}

/// Runs forever, and keeps Raft's connections open on the links that work, so that a failover waits for no handshake.
///
/// It leaves out the other links. There, an attempt would take seconds to fail, and votes would wait behind it.
pub(crate) async fn keep_connected(state: Arc<NodeState>) {
    loop {
        sleep(CONNECT_EVERY).await;
        let reached = state.vitals.links.lock().reached.clone();
        join_all(reached.into_iter().map(|id| state.replica.connect_to(NodeId(id)))).await;
    }
}

fn summarize(links: &BTreeMap<NodeId, Link>, limit: Duration) -> Links {
    let ids = |is_listed: &dyn Fn(&Link) -> bool| {
        links.iter().filter(|(_, link)| is_listed(link)).map(|(id, _)| id.0).collect()
    };
    let mut round_trips: Vec<_> = links.values().filter_map(Link::round_trip).collect();
    round_trips.sort_unstable();
    Links {
        reached: ids(&|link| link.failures == 0),
        unreached: ids(&|link| link.failures >= FAILURES_MAX),
        proven: ids(&|link| link.has_passed),
        near: ids(&|link| link.round_trip().is_some_and(|time| time < limit)),
        round_trips,
        unmeasured: ids(&|link| link.round_trip().is_none()),
        channels: links.iter().filter_map(|(id, link)| Some((id.0, link.channel.clone()?))).collect(),
    }
}

/// Returns the connection if the test has passed, and the round trip if the link had a connection already.
///
/// The round trip is that of an empty message. With little bandwidth, the padding would make near nodes seem distant.
async fn test(state: &NodeState, id: NodeId, link: &Link) -> (Option<Channel>, Duration) {
    let sent = Instant::now();
    if link.channel.is_some() && echo(state, id, link, 0).await.is_none() {
        return (None, Duration::ZERO);
    }
    let round_trip = sent.elapsed();
    (echo(state, id, link, PADDING_BYTES).await, round_trip)
}

/// Returns the connection if the peer has responded.
async fn echo(state: &NodeState, id: NodeId, link: &Link, bytes: usize) -> Option<Channel> {
    let connect = || {
        let net = state.replica.net_to(Some(&link.peer.name));
        palisade_host::channel(net, &link.peer.peer_address, KEEPALIVE).ok()
    };
    let channel = link.channel.clone().or_else(connect)?;
    let mut request = Request::new(Padding { bytes: vec![0; bytes].into() });
    state.replica.credentials().stamp(request.metadata_mut(), id);
    let wait = state.replica.stretch(if link.channel.is_some() { RESPONSE_WAIT } else { CONNECT_WAIT });
    match timeout(wait, RelayClient::new(channel.clone()).echo(request)).await.ok()? {
        // Earlier releases don't have the call.
        Err(status) if status.code() != Code::Unimplemented => None,
        Ok(_) | Err(_) => Some(channel),
    }
}
