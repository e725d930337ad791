//! Sends openraft's messages between nodes, with the gRPC service `Peer`.
//!
//! A node opens two connections to each node that it calls: one for log entries and snapshots, and one for heartbeats,
//! votes and other small messages. So a follower that catches up doesn't delay the heartbeats.
//!
//! Start with `client`, which sends the messages, and `server`, which receives them. `credentials` and `caller` check
//! who sent a message, and `directory` keeps the connections.

pub(crate) mod append_gate;
mod append_pacing;
mod caller;
pub(crate) mod client;
pub(crate) mod credentials;
pub(crate) mod directory;
mod identify;
pub(crate) mod server;

use std::time::Duration;

use crate::replica::ReplicaConfig;

/// The timeouts of calls between nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// Timeout of votes and leadership transfers.
    pub(crate) small: Duration,
    /// Timeout of the response to log entries or a heartbeat. It is long, because a follower responds to entries only
    /// after its fsync, and its disk may be slow.
    pub(crate) stalled: Duration,
    /// Interval of the connection's keepalive pings. A dead connection is detected within twice this time.
    pub(crate) keepalive: Duration,
}

impl Timeouts {
    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self {
            small: config.election_min,
            stalled: (config.election_max * 5).max(Duration::from_secs(1)),
            keepalive: (config.election_max * 2).max(Duration::from_millis(500)),
        }
    }
}
