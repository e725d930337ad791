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

mod admin;
mod client;
mod connection;
mod driver;
pub mod error;
mod holding;
mod recipes;
mod resource;

pub use admin::access::CredentialKind;
pub use client::Client;
pub use client::connect::{connect, connect_context, connect_default};
pub use client::watch::{self, Watch, WatchUpdate};
pub use connection::config::{ClientConfig, ConfigError};
pub use connection::context::{Context, ContextError, ContextFolder, ContextInUse};
pub use connection::known_nodes::Discovery;
pub use driver::SessionState;
pub use driver::pause::{LockLost, Pause};
pub use driver::spec::Part;
pub use error::{AcquireError, CallError, Effect, HoldError, LostReason, OpenError, ReleaseError};
pub use holding::guard::{LockGuard, Released};
pub use holding::guard_set::GuardSet;
pub use holding::lock::AcquireBuilder;
pub use holding::session::Session;
pub use recipes::election::{Election, Leader, Leadership, Observer};
pub use recipes::once::{OnceError, OnceRecord, RecordError, Run};
pub use recipes::shards::{Shard, Shards, ShardsBuilder};
pub use resource::check::{CheckResult, CurrentHold};
pub use resource::early_fencing::{EarlyFencing, FloorToRaise};
pub use resource::floor_watch::{FloorWatch, PendingFloor, WatchedFloor};
pub use resource::rejections::RejectionReporter;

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
