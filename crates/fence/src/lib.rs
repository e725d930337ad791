//! Rejects writes of processes that have lost their lock without noticing.
//!
//! A lock service can't stop a paused holder from writing when it wakes up, so the protected resource has to reject that write.
//! Each grant of a lock has a token that is higher than all earlier ones. The resource stores the highest token that it has
//! accepted, the *high-water mark*, and rejects lower ones in one atomic step with the write (Kleppmann 2016).
//!
//! A new holder first *claims* the resource: it raises the high-water mark to its own token, without changing any data.
//!
//! ```
//! use palisade_fence::adapters::memory::MemoryResource;
//! use palisade_fence::fence::{Fence, Scope};
//! use palisade_fence::trusted::TrustedToken;
//! use palisade_fence::{ClusterId, LockName, Token};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster: ClusterId = "0123456789abcdef0123456789abcdef".parse()?;
//! let lock = LockName::new("orders/shard-7")?;
//! let orders = Fence::new(MemoryResource::new(Vec::new()), Scope::new(cluster, lock.clone()));
//!
//! // Two holders, one after the other. The first is paused after its claim.
//! let paused = TrustedToken::exclusive(lock.clone(), Token::new(34).ok_or("no token")?);
//! orders.claim(&paused)?;
//!
//! // The second holder claims before it reads, so the first one can no longer change the data after this read.
//! let holder = TrustedToken::exclusive(lock, Token::new(41).ok_or("no token")?);
//! let count = orders.claim_and_read(&holder, |orders| Ok(orders.len()))?;
//! orders.write(&holder, |orders| {
//!     orders.push(format!("order {count}"));
//!     Ok(())
//! })?;
//!
//! // The first wakes up and writes.
//! let rejected = orders.write(&paused, |orders| {
//!     orders.push("a stale order".to_owned());
//!     Ok(())
//! });
//! assert!(rejected.is_err_and(|error| error.is_stale()));
//! assert_eq!(orders.adapter().read(|orders| orders.clone())?, ["order 0"]);
//! # Ok(())
//! # }
//! ```
//!
//! Callers that you don't trust must send a *sequencer*. It contains lock, slot, mode and token, and is signed by the cluster.
//! A [`Verifier`](verifier::Verifier) checks it with the cluster's public keys, offline, and returns a
//! [`VerifiedSequencer`](verifier::VerifiedSequencer). The fence takes it like any other [`HeldLock`]:
//!
//! ```
//! # use palisade_fence::ClusterId;
//! # use palisade_fence::{adapters::memory::MemoryResource, error::FenceError, fence::Fence};
//! # use palisade_fence::{keys::{KeyError, KeySet}, verifier::Verifier};
//! fn verifier(cluster: ClusterId, jwks: &str) -> Result<Verifier, KeyError> {
//!     Ok(Verifier::new(cluster, KeySet::from_jwks(jwks)?))
//! }
//!
//! fn handle(
//!     verifier: &Verifier,
//!     orders: &Fence<MemoryResource<Vec<String>>>,
//!     sequencer: &str,
//!     order: String,
//! ) -> Result<(), FenceError> {
//!     let held = verifier.verify(sequencer)?;
//!     orders.write(&held, |orders| {
//!         orders.push(order);
//!         Ok(())
//!     })
//! }
//! ```
//!
//! # Rules
//!
//! - **Claim before you read**: see [`Fence::claim_and_read`](fence::Fence::claim_and_read).
//! - **Compare the token in the same step as the write.** A holder can be paused between an earlier check and its write.
//! - A [`Stale`](error::FenceError::Stale) token stays rejected. The holder must stop, and acquire the lock again.
//! - **Keep the high-water marks as long as the data**, in the same store. If you restore the data from a backup, set the marks to
//!   the tokens of the current holders: see [`Fence::reset_high_water_mark`](fence::Fence::reset_high_water_mark).
//!
//! # Modules
//!
//! - [`fence`] accepts or rejects tokens, by the rule in [`admit`]. The data is in one of the stores in [`adapters`].
//! - [`verifier`] and [`keys`] check that the cluster granted a token. [`trusted`] takes tokens without this check.
//! - [`stats`] counts decisions. [`error`] lists the errors, and [`error_response`] how a service reports them.
//! - `service` is a layer for HTTP and gRPC services, with the feature `tower`.
//! - `conformance` tests adapters, with the feature of the same name.
//!
// The snippets of the guides are parts of tests and examples, which `tests/tidy` compares them with. So they are no doctests.
#![cfg_attr(not(doctest), doc = include_str!("floors.md"))]
#![warn(missing_docs)]

pub mod adapters;
pub mod admit;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod error;
pub mod error_response;
pub mod fence;
pub mod keys;
#[cfg(feature = "tower")]
pub mod service;
pub mod stats;
pub mod trusted;
pub mod verifier;

// Types of another crate that this API takes or returns, so that a program needs only this crate.
pub use palisade_core::held_lock::{HeldLock, NotHolding};
pub use palisade_core::ids::{
    AcquisitionId, ClientName, ClusterId, Incarnation, KeyId, LockName, NameError, RequestNumber,
    ResourceName, SessionId, Slot, WallTime,
};
pub use palisade_core::mode::Mode;
pub use palisade_core::rejections::{Reason, Refused, RejectedBy, Rejections, StaleHolder};
pub use palisade_core::sequencer::{Sequencer, SequencerHeader};
pub use palisade_core::sequencer_check::{CheckError, SequencerChecker};
pub use palisade_core::signed_floor::FloorStatement;
pub use palisade_core::token::Token;
