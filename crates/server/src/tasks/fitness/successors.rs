//! Finds the voters to which an unfit leader can give the leadership.

use std::time::Duration;

use futures_util::future::join_all;
use palisade_core::ids::NodeId;
use palisade_raft::LOG_IS_FULL;

use crate::node_state::NodeState;
use crate::status;

/// The number of status requests that show how evenly another node responds.
const PROBES: usize = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// A node that doesn't respond within this time counts as not responding.
const PROBE_WAIT: Duration = Duration::from_millis(500);
/// A response is on time if it takes at most this much longer than the fastest one of the same node.
const DELAY_MAX: Duration = Duration::from_millis(25);

/// Returns other voters that could be elected without this node. If there are none, it is better to stay the leader, which can
/// still confirm keepalives.
pub(super) async fn electable(state: &NodeState) -> Vec<NodeId> {
    let (voters, limit) = (state.replica.membership().voters, state.config.timing.election_timeout());
    let followers = state.replica.followers().into_iter();
    let responding: Vec<NodeId> = followers
        .filter(|(id, follower)| {
            voters.contains(id) && follower.silence.is_some_and(|silence| silence <= limit)
        })
        .map(|(id, _)| id)
        .collect();
    let is_majority = |count: usize| count * 2 > voters.len();
    if is_majority(responding.len()) {
        return responding;
    }
    // A voter may only have lost its link to this node. Its votes count for those that still reach it.
    for follower in responding {
        let reached = status::report_of(state, follower).await.reached;
        if is_majority(1 + reached.iter().filter(|id| **id != state.node.0).count()) {
            return vec![follower];
        }
    }
    Vec::new()
}

/// Returns the other voters whose links to a majority are fast enough. If all links are slow, it is better to stay the leader,
/// which may still confirm keepalives.
pub(super) async fn near_a_majority(state: &NodeState) -> Vec<NodeId> {
    let voters = state.replica.membership().voters;
    let others = voters.iter().filter(|id| **id != state.node);
    let checks = others.map(async |id| {
        let near = status::report_of(state, *id).await.near;
        ((1 + near.len()) * 2 > voters.len()).then_some(*id)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// Returns the other voters that are ready and whose logs aren't full, if they are a majority. Otherwise a new leader would need a
/// follower with a full log for its commits, and could do even less than this one.
pub(super) async fn with_room(state: &NodeState) -> Vec<NodeId> {
    let voters = state.replica.membership().voters;
    let others = voters.iter().filter(|id| **id != state.node);
    let checks = others.map(async |id| {
        let report = status::report_of(state, *id).await;
        let is_ready = report.node.as_ref().is_some_and(|node| node.ready);
        (is_ready && !report.snapshot_problem.ends_with(LOG_IS_FULL)).then_some(*id)
    });
    let found: Vec<NodeId> = join_all(checks).await.into_iter().flatten().collect();
    if found.len() * 2 > voters.len() { found } else { Vec::new() }
}

/// Sends status requests to the other voters, and returns the voters that respond evenly.
pub(super) async fn responsive(state: &NodeState) -> Vec<NodeId> {
    let members = state.replica.members().into_iter();
    let others = members.filter(|(id, _, votes)| *votes && *id != state.node);
    let wait = state.replica.stretch(PROBE_WAIT);
    let probes = others.map(async |(id, peer, _)| {
        let mut times = Vec::new();
        for _ in 0..PROBES {
            let sent = state.host.clock.now();
            let response = status::of_peer(state, id, &peer.peer_address);
            let responded = matches!(tokio::time::timeout(wait, response).await, Ok(Ok(_)));
            times.push(responded.then(|| state.host.clock.now().since(sent)));
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        responds_evenly(&times).then_some(id)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Returns whether most responses of a node took about as long as the fastest one. A `None` is a missing response.
///
/// Comparing with the fastest response cancels out the network delay, so a distant node passes. A node that is paused most of the
/// time fails, because it responds quickly only between its pauses. The leader's own pauses distort few measurements, because it
/// sends each request right after it has woken up.
fn responds_evenly(times: &[Option<Duration>]) -> bool {
    let Some(fastest) = times.iter().flatten().min() else { return false };
    let on_time = times.iter().flatten().filter(|time| **time <= *fastest + DELAY_MAX).count();
    on_time * 2 > times.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_node_responds_evenly_and_a_throttled_one_does_not() {
        // 0 stands for a missing response.
        let times = |millis: &[u64]| -> Vec<_> {
            millis.iter().map(|millis| (*millis > 0).then(|| Duration::from_millis(*millis))).collect()
        };
        assert!(responds_evenly(&times(&[80, 81, 85, 80, 230, 90])));
        assert!(!responds_evenly(&times(&[1, 200, 150, 90, 2, 240])));
        assert!(!responds_evenly(&times(&[1, 0, 0, 0])), "most responses are missing");
        assert!(!responds_evenly(&times(&[0, 0])), "the node is down");
        assert!(!responds_evenly(&[]));
    }
}
