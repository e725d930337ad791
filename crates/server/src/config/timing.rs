//! The timeouts of Raft, and their limits. `Replica::stretch` derives the other deadlines of a node from them.

use std::time::Duration;

/// Several checks of the members take a few seconds without a message for a failure.
const HEARTBEAT_LIMIT: Duration = Duration::from_secs(1);
/// With longer timeouts, an election would outlast the 30 s that a unary call waits.
pub(crate) const ELECTION_MAX_LIMIT: Duration = Duration::from_secs(10);

/// The timeouts of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// Minimum of the random part of an election timeout.
    pub election_min: Duration,
    /// Maximum of the random part of an election timeout. It is also the length of Raft's leader lease: the time after a
    /// message from the leader in which a follower neither starts an election nor votes for another node.
    pub election_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(75),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
        }
    }
}

impl Timing {
    /// Returns the longest election timeout: the leader's lease plus the longest random wait.
    pub fn election_timeout(self) -> Duration {
        self.election_max * 2
    }

    /// Fails with the reason if a node can't run with these timeouts.
    pub fn check(self) -> Result<(), &'static str> {
        // Raft counts in whole milliseconds.
        if self.heartbeat.as_millis() == 0 {
            return Err("--heartbeat must be at least 1 ms");
        }
        // One late heartbeat must not start an election.
        if self.election_min < self.heartbeat.saturating_mul(2) {
            return Err("--election-min must be at least twice --heartbeat");
        }
        if self.election_max.as_millis() <= self.election_min.as_millis() {
            return Err("--election-max must be longer than --election-min");
        }
        if self.heartbeat > HEARTBEAT_LIMIT {
            return Err("--heartbeat must be at most 1 s");
        }
        if self.election_max > ELECTION_MAX_LIMIT {
            return Err("--election-max must be at most 10 s");
        }
        Ok(())
    }
}
