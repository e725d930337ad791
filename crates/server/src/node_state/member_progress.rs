//! Measures at the leader which members keep up with the log.
//!
//! A member has *caught up* if it has responded within the last second, and has all entries that were committed at the
//! measurement before last, 1 to 2 s ago. The lag is measured in time, because no number of missing entries fits all clusters:
//! 1,000 entries are a moment under load, but can be the whole log of a quiet cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_core::ids::{NodeId, RaftIndex};
use palisade_raft::Follower;
use tokio::time::Instant;

/// Time between two calls of [`Progress::measure`].
pub(crate) const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// The measurements of one term.
pub(crate) struct Progress {
    leading_since: Instant,
    /// The last committed entry at the last two measurements, the earlier one first.
    committed: [RaftIndex; 2],
    caught_up_since: BTreeMap<NodeId, Instant>,
    /// Since when this leader knows each member. `None` before the first measurement.
    known_since: Option<BTreeMap<NodeId, Instant>>,
}

impl Progress {
    pub(crate) fn new(committed: RaftIndex) -> Self {
        Self {
            leading_since: Instant::now(),
            committed: [committed; 2],
            caught_up_since: BTreeMap::new(),
            known_since: None,
        }
    }

    pub(crate) fn measure(&mut self, committed: RaftIndex, followers: &BTreeMap<NodeId, Follower>) {
        self.committed = [self.committed[1], committed];
        let caught_up = followers.iter().filter(|(_, follower)| self.has_caught_up(follower));
        let since = |id| self.caught_up_since.get(id).copied().unwrap_or_else(Instant::now);
        self.caught_up_since = caught_up.map(|(id, _)| (*id, since(id))).collect();
        self.known_since = Some(followers.keys().map(|id| (*id, self.known_since(*id))).collect());
    }

    /// Returns the time since a member's last response, or since this leader knows the member.
    pub(crate) fn silence(&self, id: NodeId, follower: Option<&Follower>) -> Duration {
        follower.and_then(|follower| follower.silence).unwrap_or_else(|| self.known_since(id).elapsed())
    }

    fn known_since(&self, id: NodeId) -> Instant {
        let Some(known) = &self.known_since else { return self.leading_since };
        known.get(&id).copied().unwrap_or_else(Instant::now)
    }

    /// Returns how long a member has kept up with the log, or `None` if it is behind or silent.
    pub(crate) fn caught_up_for(&self, id: NodeId, follower: Option<&Follower>) -> Option<Duration> {
        self.has_caught_up(follower?)
            .then(|| self.caught_up_since.get(&id).map_or(Duration::ZERO, Instant::elapsed))
    }

    fn has_caught_up(&self, follower: &Follower) -> bool {
        follower.matched >= Some(self.committed[0])
            && follower.silence.is_some_and(|silence| silence <= MEASURE_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the leader removes a new learner as gone before its first response (seed 6102 of the simulation).
    #[test]
    fn a_new_member_is_not_silent_since_the_start_of_the_term() {
        let minute = Duration::from_secs(60);
        let mut progress = Progress { leading_since: Instant::now() - minute, ..Progress::new(RaftIndex(0)) };
        let followers = |ids: &[u64]| {
            ids.iter().map(|id| (NodeId(*id), Follower { matched: None, silence: None })).collect()
        };
        progress.measure(RaftIndex(0), &followers(&[1]));
        assert!(progress.silence(NodeId(2), None) < minute);
        progress.measure(RaftIndex(0), &followers(&[1, 2]));
        assert!(progress.silence(NodeId(2), None) < minute);
        assert!(progress.silence(NodeId(1), None) >= minute);
    }
}
