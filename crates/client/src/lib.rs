//! The Rust client of Palisade. It acquires locks, keeps their session alive, and notices when they are lost.
//!
//! ```no_run
//! # async fn work() -> Result<(), Box<dyn std::error::Error>> {
//! let client = palisade_client::connect_default()?;
//! let guard = client.lock("orders/shard-7").await?;
//! guard.check()?; // Check before each write, and send guard.token() with the write.
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! - [`connect()`] takes the addresses of the nodes, and [`connect_context`] the name or path of a context.
//! - A [`Context`] has the addresses of the nodes, their certificate authority, and your access token.
//! - A [`Client`] has one connection to the cluster. It repeats requests after a lost connection or a leader change.
//! - A [`Session`] is kept alive in the background. A [`LockGuard`] represents one held lock, and a [`GuardSet`] several.
//! - An [`Election`] chooses a leader, [`Shards`] share work among processes, and a [`Watch`] follows the events of locks.
//! - [`Client::once`] runs a scheduled job on only one of your machines.
//! - Each kind of operation has its own error type in [`error`]. Each variant says whether the operation took effect.
//!
//! The rest is for *resources*, the storage or services that a lock protects:
//!
//! - [`Client::require_current`] fails unless a sequencer (a signed proof of a grant) is still current.
//! - A [`FloorWatch`] follows the token floors, which are the lowest tokens that can still be valid.
//! - [`EarlyFencing`] confirms to the cluster that the resource rejects old tokens, so that a lock-delay can end early.
//! - A [`RejectionReporter`] reports rejected writes to the cluster.
//!
//! The guard notices when its lease has run out. But a write can already be on its way at that moment, and only the resource
//! can reject it, by its token.

#![warn(missing_docs)]

mod access;
mod admin;
mod backup;
mod check;
mod client;
mod config;
mod connect;
mod connector;
mod context;
mod credentials;
mod deadline;
mod driver;
mod early_fencing;
mod election;
pub mod error;
mod floor_watch;
mod guard;
mod guard_set;
mod holder;
mod known_nodes;
mod lock;
mod nodes;
mod nodes_file;
mod once;
mod pause;
mod rejections;
mod session;
mod shards;
mod spec;
mod state_file;
pub mod watch;
mod wire;

pub use access::CredentialKind;
pub use check::{CheckResult, CurrentHold};
pub use client::Client;
pub use config::{ClientConfig, ConfigError};
pub use connect::{connect, connect_context, connect_default};
pub use context::{Context, ContextError, ContextFolder, ContextInUse};
pub use driver::SessionState;
pub use early_fencing::{EarlyFencing, FloorToRaise};
pub use election::{Election, Leader, Leadership, Observer};
pub use error::{AcquireError, CallError, Effect, HoldError, LostReason, OpenError, ReleaseError};
pub use floor_watch::{FloorWatch, PendingFloor, WatchedFloor};
pub use guard::{LockGuard, Released};
pub use guard_set::GuardSet;
pub use known_nodes::Discovery;
pub use lock::AcquireBuilder;
pub use once::{OnceError, OnceRecord, RecordError, Run};
pub use pause::{LockLost, Pause};
pub use rejections::RejectionReporter;
pub use session::Session;
pub use shards::{Shard, Shards, ShardsBuilder};
pub use spec::Part;
pub use watch::{Watch, WatchUpdate};

// Types of other crates that this API takes or returns, so that a program needs only this crate.
pub use palisade_core::held_lock::{HeldLock, NotHolding};
pub use palisade_core::ids::{
    AcquisitionId, ClientName, Incarnation, LockName, LockPrefix, NameError, Principal, RequestNumber,
    ResourceName, SessionId, Slot, TaskName, WallTime,
};
pub use palisade_core::mode::Mode;
pub use palisade_core::payload::{Payload, PayloadTooLong};
pub use palisade_core::rejections::{Reason, Refused, RejectedBy, Rejections, StaleHolder};
pub use palisade_core::reply::{EndReason, HolderView, PreviousHolder};
pub use palisade_core::rights::{Right, RightError, Verb};
pub use palisade_core::sequencer_check::{CheckError, SequencerChecker};
pub use palisade_core::token::Token;
/// Clocks, networks and random numbers, for [`Client::with_host`].
pub use palisade_host as host;
/// The messages of the gRPC API. Methods that list locks or sessions, or that change settings, use them unchanged.
pub use palisade_proto::v1;
