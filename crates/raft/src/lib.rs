//! The replicated log: it stores commands on a majority of the nodes, and applies them to the lock table on each node.
//!
//! The library openraft implements the Raft algorithm. This crate gives it storage, a network and a state machine.
//!
//! Start with [`Replica`], one node's part of the log. The server proposes commands to it, and passes it an
//! [`Observer`]: a callback for every command that is applied to the [`LockTable`](palisade_core::table::LockTable).
//!
//! - [`engine`] stores the log, the vote and the node's identity. [`snapshot_store`] stores snapshots.
//! - [`codec`] defines the bytes of everything that is stored or sent.
//! - `raft_replica` implements `Replica`. `replica` has the types that it exchanges with the server.
//! - `log_store` and `state_machine` implement openraft's storage traits.
//! - `compaction` limits the size of the log, and repairs damage in it.
//! - `network` connects the nodes, `timeouts` has its deadlines, and `elections` keeps slow elections from interrupting each other.
//! - `types` binds openraft's generic types to Palisade's. No other crate depends on openraft.

pub mod codec;
mod compaction;
mod elections;
pub mod engine;
mod error;
mod flush_meter;
mod log_sizes;
mod log_store;
mod log_window;
mod network;
mod raft_replica;
mod replay;
mod replica;
mod run_in_background;
mod runtime;
mod seed;
mod snapshot_data;
mod snapshot_repair;
pub mod snapshot_store;
mod state_hash;
mod state_machine;
mod test_setting;
mod timeouts;
mod types;
mod version;

#[cfg(test)]
mod conformance;
#[doc(hidden)]
pub mod testing;

pub use engine::memory::MemoryEngine;
pub use engine::{Damage, Engine, EngineKind, Identity, save_identity};
pub use error::{
    BootstrapError, ConfirmError, IdentifyError, OpenError, ProposeError, ReplicaFailure, StartError, Stopped,
};
pub use flush_meter::{FlushMeter, FlushTimes};
pub use network::credentials::{Credentials, Stranger};
pub use palisade_core::ids::RaftIndex;
pub use raft_replica::Replica;
pub use raft_replica::members::{Follower, Members};
pub use replay::replay;
pub use replica::{
    Committed, Introduction, Leadership, LoadLevel, Observer, Outcome, PeerKeys, PeerNode, Proposal,
    RaftStatus, ReplicaConfig, Role, Sink, SizeLimit,
};
pub use runtime::seed_randomness;
pub use seed::Seed;
pub use snapshot_repair::LOG_IS_FULL;
pub use snapshot_store::{FileSnapshots, MemorySnapshots, SnapshotStore};
pub use state_hash::StateHash;
pub use version::{TooOld, newest_version, program_version};

/// Maximum size of an encoded command in bytes, including its version byte. The server rejects larger requests.
pub use codec::log::COMMAND_BYTES_MAX;

/// Prefix of the log targets of openraft's API. These modules log the errors that they return, including the expected ones while
/// a node stops. This crate handles each returned error, so the messages are only useful for debugging.
pub const RAFT_API_LOG_TARGET: &str = "openraft::raft::";
