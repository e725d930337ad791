//! Tests the links from this voter to all others, with messages that need several packets, and measures their round trips.
//!
//! While a leader works, followers send each other nothing. So without these tests, a broken link between two of them would show
//! only when the leader fails. The same holds for a wrong MTU in a cluster whose entries happen to be small.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use palisade_core::ids::NodeId;
use palisade_raft::PeerNode;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

use crate::monitoring::vitals::Links;
use crate::node_state::NodeState;
use crate::status::links::{PADDING_BYTES, TIMES_KEPT, echo, other_voters};

const TEST_EVERY: Duration = Duration::from_secs(2);
/// Replaces `TEST_EVERY` after a failed test, and while the round trip of a link is uncertain.
const RETRY: Duration = Duration::from_millis(250);
const CONNECT_EVERY: Duration = Duration::from_secs(1);
/// A link is broken once this many tests in a row have failed.
const FAILURES_MAX: u32 = 3;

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
    if link.channel.is_some() && echo(state, id, &link.peer, link.channel.as_ref(), 0).await.is_none() {
        return (None, Duration::ZERO);
    }
    let round_trip = sent.elapsed();
    (echo(state, id, &link.peer, link.channel.as_ref(), PADDING_BYTES).await, round_trip)
}
