//! Derives the deadlines between nodes from the configured election timeouts.

use std::time::Duration;

use crate::replica::ReplicaConfig;

/// The `election_max` for which the constants of the nodes are chosen.
const ELECTION_MAX_DEFAULT: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) election_min: Duration,
    pub(crate) election_max: Duration,
}

impl Timeouts {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self { election_min: config.election_min, election_max: config.election_max }
    }

    /// Returns a deadline that was chosen for the default timeouts, lengthened by as much as the configured ones are longer.
    pub(crate) fn stretch(self, deadline: Duration) -> Duration {
        deadline.mul_f64(self.election_max.div_duration_f64(ELECTION_MAX_DEFAULT).max(1.0))
    }

    /// Returns how long a call may get no response. It is long, because a node flushes entries and votes before it responds.
    ///
    /// `keepalive` closes a dead connection earlier. So calls aren't canceled at a frozen node, where many canceled calls would
    /// exceed HTTP/2's limit on reset streams.
    pub(crate) fn stalled(self) -> Duration {
        (self.election_max * 5).max(Duration::from_secs(1))
    }

    /// Returns the interval of a connection's pings. A dead connection is detected within twice this time.
    pub(crate) fn keepalive(self) -> Duration {
        (self.election_max * 2).max(Duration::from_millis(500))
    }

    /// Returns how long one part of a snapshot may take, or a ping that waits behind such parts.
    pub(crate) fn bulk(self) -> Duration {
        self.stretch(Duration::from_secs(10))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_grow_with_the_timeouts_but_never_shrink() {
        let stretched = |millis| {
            let election_max = Duration::from_millis(millis);
            Timeouts { election_min: election_max / 2, election_max }
                .stretch(Duration::from_secs(2))
                .as_secs()
        };
        assert_eq!([100, 300, 1_200].map(stretched), [2, 2, 8]);
    }
}
