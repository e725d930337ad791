//! The interface between lock holders and the resources that check their tokens.
//!
//! The client's lock guard implements [`HeldLock`] in the process of the holder. A verified sequencer
//! implements it in a service that received it with a request.

use crate::ids::{AcquisitionId, ClientName, LockName, Slot};
use crate::mode::Mode;
use crate::token::Token;

/// A hold of one slot under a token, as the holder describes it. It may have ended already.
pub trait HeldLock {
    /// Returns the cluster that granted the lock, as in the `iss` claim of a sequencer: `palisade:<cluster ID>`. A
    /// resource rejects locks of other clusters, but skips this comparison for `None`. Lock guards return `None`, and
    /// so do holds that the cluster has verified.
    fn issuer(&self) -> Option<&str>;

    fn lock(&self) -> &LockName;

    fn slot(&self) -> Slot;

    /// Returns the mode. By default, resources accept writes only from exclusive holders.
    fn mode(&self) -> Mode;

    fn token(&self) -> Token;

    /// Returns the signed sequencer, if there is one.
    fn sequencer(&self) -> Option<&str>;

    /// Returns the name of the client, if it is known. Used in messages and statistics.
    fn client(&self) -> Option<&ClientName> {
        None
    }

    /// Returns the acquisition, if it is known. Used in reports.
    fn acquisition(&self) -> Option<AcquisitionId> {
        None
    }

    /// Returns whether the previous holder is known to have released the lock. A database then waits longer for its commit.
    fn is_after_release(&self) -> bool {
        false
    }

    /// Returns an error if the holder's local lease has ended, or if a resource has rejected the token.
    ///
    /// Call it before each write. It only avoids useless work: the resource makes the decision.
    fn check(&self) -> Result<(), NotHolding>;

    /// Records that the resource has rejected the token, because it accepts only tokens from `lowest_accepted` on.
    /// After that, `check` fails. The exception is the client's `CurrentHold`, a hold that the cluster has verified:
    /// its `check` always succeeds.
    fn rejected(&self, lowest_accepted: Token);
}

/// The reason why a holder should stop its work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotHolding {
    /// One of the holder's deadlines has passed. It isn't known whether the lock is still held.
    #[error(
        "the local lease or deadline for {lock} (token {token}) has ended; stop the work and acquire the lock again"
    )]
    DeadlinePassed { lock: LockName, token: Token },
    /// The cluster has reported that the hold ended.
    #[error("{lock} is no longer held (token {token}); stop the work and acquire the lock again")]
    Lost { lock: LockName, token: Token },
    /// A resource has rejected the token, because it is below the high-water mark or the token floor.
    #[error(
        "a resource rejected token {token} of {lock}, because it requires at least {lowest_accepted}; stop the work and acquire the lock again"
    )]
    Rejected { lock: LockName, token: Token, lowest_accepted: Token },
}
