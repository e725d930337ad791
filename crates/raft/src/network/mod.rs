//! Sends openraft's messages between nodes, with the gRPC service `Peer`.
//!
//! A node opens two connections to each node that it calls: one for log entries and snapshots, and one for heartbeats,
//! votes and other small messages. So a follower that catches up doesn't delay the heartbeats.
//!
//! Start with `client`, which sends the messages, and `server`, which receives them. `credentials` and `caller` check
//! who sent a message, and `directory` keeps the connections. `standby` opens them ahead of an election.

mod append_pacing;
mod append_results;
mod caller;
pub(crate) mod client;
pub(crate) mod clocks;
pub(crate) mod credentials;
pub(crate) mod directory;
mod identify;
pub(crate) mod server;
mod snapshot_sending;
mod standby;
