//! Transfers the leadership to another node if this one is too slow to lead (docs/spec.md, section 3).
//!
//! A node that gets little CPU time, or is paused again and again, can stay the leader: it wakes up often enough to send
//! heartbeats. But each request waits until it wakes up. So a leader measures how long it is paused. If it is paused at least
//! half of the time, it transfers the leadership to a node that responds *evenly*, that is, with nearly constant latency.
//!
//! Nodes that are equally slow must not pass the leadership back and forth. Such nodes respond unevenly, so they don't
//! get it. Also, each node transfers the leadership at most once within [`TRANSFER_INTERVAL_MIN`].

use std::time::Duration;

use futures_util::future::join_all;
use palisade_core::ids::NodeId;
use palisade_host::{Moment, PauseMeter};

use crate::coordinator::Coordinator;
use crate::status;

/// The leader sleeps for this time, again and again, and measures how late it wakes up. A CPU quota usually stops a process for
/// up to 100 ms at a time, so longer sleeps would hide such pauses.
const TICK: Duration = Duration::from_millis(25);
/// The leader adds up its pauses over a window of this length, and then decides whether it is too slow.
const WINDOW: Duration = Duration::from_secs(10);
/// The shortest time between two transfers by the same node. If the node is elected again during this time, it stays the leader
/// even if it is slow.
const TRANSFER_INTERVAL_MIN: Duration = Duration::from_secs(300);
/// The number of status requests that show how evenly another node responds.
const PROBES: usize = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// A node that doesn't respond within this time counts as not responding.
const PROBE_WAIT: Duration = Duration::from_millis(500);
/// A response is on time if it takes at most this much longer than the fastest one of the same node.
const DELAY_MAX: Duration = Duration::from_millis(25);
/// The transfer is given up after this time.
const TRANSFER_WAIT: Duration = Duration::from_secs(2);

/// Monitors this node's pauses while it leads. Never returns: the caller drops the future when the leadership changes.
///
/// `last_transfer` is the time of this node's last transfer. The caller stores it, because it is needed again in later terms.
pub(crate) async fn run(coordinator: &Coordinator, last_transfer: &mut Option<Moment>) {
    let clock = &coordinator.host.clock;
    loop {
        let lost = measure_lost_time(coordinator).await;
        let since_transfer = last_transfer.map(|at| clock.now().since(at));
        if !is_too_slow(lost, since_transfer) {
            continue;
        }
        let successors = find_responsive_nodes(coordinator).await;
        let lost_percent = lost.as_millis() * 100 / WINDOW.as_millis();
        if successors.is_empty() {
            tracing::warn!(lost_percent, "this leader is often paused, but no other node responds evenly");
            continue;
        }
        tracing::warn!(lost_percent, "this leader is often paused; transferring the leadership");
        *last_transfer = Some(clock.now());
        coordinator.replica.transfer_leadership_to(successors, TRANSFER_WAIT).await;
    }
}

/// Returns the time that this node lost within one [`WINDOW`], because it was suspended or got no CPU time.
async fn measure_lost_time(coordinator: &Coordinator) -> Duration {
    let clock = &coordinator.host.clock;
    let (start, mut meter, mut lost) = (clock.now(), PauseMeter::default(), Duration::ZERO);
    loop {
        let now = clock.now();
        lost += meter.tick(now, TICK);
        if now.since(start) >= WINDOW {
            return lost;
        }
        tokio::time::sleep(TICK).await;
    }
}

/// Returns whether a leader that lost this time within one [`WINDOW`] should transfer the leadership.
fn is_too_slow(lost: Duration, since_transfer: Option<Duration>) -> bool {
    lost >= WINDOW / 2 && since_transfer.is_none_or(|since| since >= TRANSFER_INTERVAL_MIN)
}

/// Sends status requests to the other voters, and returns the voters that respond evenly.
async fn find_responsive_nodes(coordinator: &Coordinator) -> Vec<NodeId> {
    let members = coordinator.replica.members().into_iter();
    let others = members.filter(|(id, _, votes)| *votes && *id != coordinator.node);
    let probes = others.map(async |(id, peer, _)| {
        let mut times = Vec::new();
        for _ in 0..PROBES {
            let sent = coordinator.host.clock.now();
            let response = status::of_peer(coordinator, id, &peer.peer_address);
            let responded = matches!(tokio::time::timeout(PROBE_WAIT, response).await, Ok(Ok(_)));
            times.push(responded.then(|| coordinator.host.clock.now().since(sent)));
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

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_leader_that_loses_half_of_its_time_is_too_slow() {
        assert!(is_too_slow(WINDOW / 2, None));
        assert!(is_too_slow(WINDOW * 5 / 6, None), "a sixth of a core");
        assert!(!is_too_slow(WINDOW / 3, None));
    }

    #[test]
    fn a_node_waits_before_it_transfers_again() {
        assert!(!is_too_slow(WINDOW, Some(MINUTE)));
        assert!(is_too_slow(WINDOW, Some(TRANSFER_INTERVAL_MIN)));
    }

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
