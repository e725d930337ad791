//! Notices that this leader is too slow to lead.
//!
//! A node that gets little CPU time, or is paused again and again, can stay the leader: it wakes up often enough to send
//! heartbeats. But each request waits until it wakes up. So a leader measures how long it is paused. It is unfit if that is at least
//! half of the time.

use std::time::Duration;

use palisade_host::PauseMeter;

use super::hand_over::{Handovers, Unfit};
use crate::node_state::NodeState;

/// The leader sleeps for this time, again and again, and measures how late it wakes up. A CPU quota usually stops a process for
/// up to 100 ms at a time, so longer sleeps would hide such pauses.
const TICK: Duration = Duration::from_millis(25);
/// The leader adds up its pauses over a window of this length, and then decides whether it is too slow.
const WINDOW: Duration = Duration::from_secs(10);

/// Runs forever, but measures only while this node serves as the leader.
pub(super) async fn run(state: &NodeState, handovers: &Handovers) {
    loop {
        let serving = state.starts_serving().await;
        tokio::select! {
            biased;
            () = state.stopped_serving(serving) => {}
            () = monitor(state, handovers) => {}
        }
    }
}

async fn monitor(state: &NodeState, handovers: &Handovers) {
    loop {
        let lost = measure_lost_time(state).await;
        if is_too_slow(lost) {
            let lost_percent = lost.as_millis() * 100 / WINDOW.as_millis();
            handovers.hand_over(state, Unfit::OftenPaused { lost_percent }).await;
        }
    }
}

/// Returns the time that this node lost within one [`WINDOW`], because it was suspended or got no CPU time.
async fn measure_lost_time(state: &NodeState) -> Duration {
    let clock = &state.host.clock;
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

/// Returns whether a leader that lost this time within one [`WINDOW`] is unfit.
fn is_too_slow(lost: Duration) -> bool {
    lost >= WINDOW / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_loses_half_of_its_time_is_too_slow() {
        assert!(is_too_slow(WINDOW / 2));
        assert!(is_too_slow(WINDOW * 5 / 6), "a sixth of a core");
        assert!(!is_too_slow(WINDOW / 3));
    }
}
