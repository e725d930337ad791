//! One Palisade node.
//!
//! Start with [`Node`], which builds and runs a node from a [`ServerConfig`]. A client's request passes through these modules:
//!
//! 1. `api` receives it.
//! 2. `stream` passes it to the leader, through `relay` if another node leads.
//! 3. On the leader, `coordinator` proposes it to the Raft log.
//! 4. The *apply loop* applies the committed entry to the *lock table*, which is the replicated state machine. It sends the
//!    response and any events to the clients (`tasks/observer.rs`).
//!
//! The modules form layers, and each imports only those below it. `ARCHITECTURE.md` lists them in order.

mod api;
mod config;
mod coordinator;
mod error;
mod lease;
mod limits;
mod members;
mod monitoring;
mod node;
mod node_state;
mod relay;
mod security;
mod status;
mod stream;
mod tasks;
mod watches;

#[doc(hidden)]
pub use api::decoders;
pub use config::timing::Timing;
pub use config::{ApiLimits, InitialMember, KeySource, RejectionLimits, ServerConfig, Storage, WatchLimits};
pub use coordinator::{BackupSource, backup_page, hash_key};
pub use members::JoinError;
pub use monitoring::metrics::Metrics;
pub use node::Node;
pub use node::error::NodeError;
pub use node::restart::keep_running;
pub use node::storage::{NodeStorage, read_stopped_node};
pub use security::keys::{ClusterKey, KeyError, RotationStep, TokenClaims};
pub use tasks::Failure;

pub use palisade_raft::{EngineKind, OpenError, RAFT_API_LOG_TARGET, SizeLimit};
