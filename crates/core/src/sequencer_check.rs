//! The interface for verifying sequencers by RPC. `palisade-client` implements it and `palisade-fence` calls it, so neither
//! crate has to depend on the other.

use std::error::Error;

use crate::ids::{LockName, Slot};
use crate::token::Token;

/// Asks the cluster about sequencers. The `Client` in `palisade-client` implements this trait.
pub trait SequencerChecker: Send + Sync + 'static {
    /// Succeeds only if the sequencer is genuine, is for `lock`, and its holder held that lock at some point during the call.
    fn confirm_current(
        &self,
        lock: &LockName,
        sequencer: &str,
    ) -> impl Future<Output = Result<(), CheckError>> + Send;
}

/// The reason why a resource must reject a request after checking its sequencer by RPC.
///
/// Convert it to the `FenceError` in `palisade-fence` to get the documented HTTP status and gRPC code.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    #[error("the sequencer is empty; send the grant's sequencer with the request")]
    Missing,
    #[error("malformed sequencer: {0}; send it exactly as you got it from the cluster")]
    Malformed(String),
    /// The cluster didn't sign this text as a sequencer.
    #[error("the sequencer's signature is invalid; reject the request")]
    Forged,
    /// The signing key belongs to another cluster, was dropped, or never existed.
    #[error(
        "the cluster doesn't know the signing key {kid:?}; the holder can get a new sequencer and retry once"
    )]
    UnknownKey { kid: String },
    #[error("the sequencer is for {presented}, not for {expected}; reject the request")]
    WrongLock { presented: LockName, expected: LockName },
    /// The sequencer is genuine, but its hold has ended.
    #[error("{lock} is no longer held under token {token}; reject the request")]
    Stale {
        lock: LockName,
        slot: Slot,
        token: Token,
        /// The token of a newer holder, or `None` if the responding node knows of none.
        superseded_by: Option<Token>,
    },
    /// The signature is valid, but the cluster has no record of the hold.
    #[error("the cluster has no record of granting {lock} under token {token}; reject the request")]
    NeverGranted { lock: LockName, token: Token },
    /// The cluster gave no verdict, so the sender may still hold its lock. The source is the client's `CallError`.
    #[error("could not check the sequencer: {0}")]
    Undecided(#[source] Box<dyn Error + Send + Sync>),
}
