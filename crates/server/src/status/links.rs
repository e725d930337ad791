//! Measures the links from this voter to the others. `tasks/link_checks.rs` does that regularly, and a status adds the links for
//! which that task has no result yet.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use palisade_core::ids::NodeId;
use palisade_proto::raft::v1::Padding;
use palisade_proto::raft::v1::relay_client::RelayClient;
use palisade_raft::PeerNode;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Request;
use tonic::transport::Channel;

use crate::monitoring::vitals::Links;
use crate::node_state::NodeState;

/// More than a jumbo frame.
pub(crate) const PADDING_BYTES: usize = 10_000;
const RESPONSE_WAIT: Duration = Duration::from_secs(1);
/// Replaces `RESPONSE_WAIT` for a new connection, whose handshakes take two more round trips.
const CONNECT_WAIT: Duration = Duration::from_secs(2);
/// The round trip of a link is the shortest of this many tests, so that a short pause of a node doesn't count.
pub(crate) const TIMES_KEPT: usize = 3;
/// A status waits this long for the first test of a link. Its caller waits twice as long.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_millis(500);
/// The connection needs no pings, because a failed test replaces it.
const KEEPALIVE: Duration = Duration::from_secs(3_600);

/// Returns no node unless this one votes.
pub(crate) fn other_voters(state: &NodeState) -> BTreeMap<NodeId, PeerNode> {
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

/// Returns a result for each link. The task needs seconds to give up on the link to a new voter, which may never have worked, and to
/// measure a slow one. So this function tests such links itself.
pub(crate) async fn current(state: &NodeState) -> Links {
    let mut links = state.vitals.links.lock().clone();
    let voters = other_voters(state);
    let is_untested = |id: &NodeId| !links.proven.contains(&id.0) && !links.unreached.contains(&id.0);
    let tests = voters.iter().filter(|(id, _)| is_untested(id)).map(async |(id, peer)| {
        let test = timeout(FIRST_RESPONSE_WAIT, echo(state, *id, peer, None, PADDING_BYTES));
        (id.0, matches!(test.await, Ok(Some(_))))
    });
    let estimates = links.unmeasured.iter().map(async |id| {
        let (peer, channel) = (voters.get(&NodeId(*id))?, links.channels.get(id)?);
        estimate(state, NodeId(*id), peer, channel).await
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
async fn estimate(state: &NodeState, id: NodeId, peer: &PeerNode, channel: &Channel) -> Option<Duration> {
    let deadline = Instant::now() + FIRST_RESPONSE_WAIT;
    let mut shortest = FIRST_RESPONSE_WAIT;
    for _ in 0..TIMES_KEPT {
        let sent = Instant::now();
        let Ok(response) = timeout_at(deadline, echo(state, id, peer, Some(channel), 0)).await else { break };
        response?;
        shortest = shortest.min(sent.elapsed());
        if shortest < state.config.timing.election_min / 2 {
            break;
        }
    }
    Some(shortest)
}

/// Sends `bytes` of padding on the connection `open`, or else on a new one. Returns the connection if the peer has responded.
pub(crate) async fn echo(
    state: &NodeState,
    id: NodeId,
    peer: &PeerNode,
    open: Option<&Channel>,
    bytes: usize,
) -> Option<Channel> {
    let connect = || {
        let net = state.replica.net_to(Some(&peer.name));
        palisade_host::channel(net, &peer.peer_address, KEEPALIVE).ok()
    };
    let channel = open.cloned().or_else(connect)?;
    let mut request = Request::new(Padding { bytes: vec![0; bytes].into() });
    state.replica.credentials().stamp(request.metadata_mut(), id);
    let wait = state.replica.stretch(if open.is_some() { RESPONSE_WAIT } else { CONNECT_WAIT });
    timeout(wait, RelayClient::new(channel.clone()).echo(request)).await.ok()?.ok()?;
    Some(channel)
}
