//! One Palisade node.
//!
//! Start with [`Node`], which builds and runs a node from a [`ServerConfig`]. A client's request passes through these modules:
//!
//! 1. `api` receives it.
//! 2. `stream` passes it to the leader, through `forward` if another node leads.
//! 3. On the leader, `coordinator` proposes it to the Raft log.
//! 4. The *apply loop* applies the committed entry to the *lock table*, which is the replicated state machine. It sends the
//!    response and any events to the clients (`observer`, `event_routes`).
//!
//! Other important modules:
//!
//! - `lease` measures time on the leader, and `lease_proposer` proposes the end of sessions and lock-delays.
//! - `leadership_checks` confirms with a majority that this node still leads.
//! - `fitness` notices that this node is unfit to lead, and hands over.
//! - `watches` reports what happens to locks. It runs on every node.
//! - `members` creates the cluster, and adds and removes nodes.

mod api;
mod audit;
mod config;
mod coordinator;
mod dns;
mod drain;
mod error;
mod event_routes;
mod failure;
mod fitness;
mod follow;
mod forward;
mod health;
mod io_threads;
mod keyring;
mod keys;
mod leadership;
mod leadership_checks;
mod lease;
mod lease_proposer;
mod links;
mod listen;
mod lock_view;
mod loopback;
mod members;
mod metrics;
mod news;
mod node;
mod observer;
mod overlaps;
mod port;
mod process_health;
mod rates;
mod rejections;
mod repeats;
mod restart;
mod shares;
mod signer;
mod state;
mod state_check;
mod status;
mod storage;
mod storage_checks;
mod stream;
mod tasks;
mod timing;
mod trace;
mod upgrade;
mod vitals;
mod watches;

#[doc(hidden)]
pub use api::{compat::session_key, decoders};
pub use config::{ApiLimits, InitialMember, KeySource, RejectionLimits, ServerConfig, Storage, WatchLimits};
pub use coordinator::{BackupSource, backup_page, hash_key};
pub use failure::NodeError;
pub use keys::{ClusterKey, KeyError, RotationStep, TokenClaims};
pub use members::JoinError;
pub use metrics::Metrics;
pub use node::Node;
pub use restart::keep_running;
pub use storage::{NodeStorage, change_engine, read_stopped_node};
pub use tasks::Failure;
pub use timing::Timing;

pub use palisade_raft::{EngineKind, OpenError, RAFT_API_LOG_TARGET};
