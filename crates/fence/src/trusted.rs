//! Tokens without a signature, for callers that you trust.

use std::sync::atomic::{AtomicU64, Ordering};

use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::token::Token;

/// A token without a signature. Accept it only from callers that you trust. The fence can't notice if another cluster
/// granted it.
///
/// A malicious caller could send the highest possible token, 2^53 - 1. Then all real holders are rejected until an
/// admin resets the high-water mark. For requests from other callers, use a sequencer and a
/// [`Verifier`](crate::verifier::Verifier).
#[derive(Debug)]
pub struct TrustedToken {
    lock: LockName,
    slot: Slot,
    mode: Mode,
    token: Token,
    /// After a fence has rejected this token, the lowest token that the fence still accepted. 0 until then.
    lowest_accepted: AtomicU64,
}

impl TrustedToken {
    /// Creates the token of an exclusive holder of slot 0.
    pub fn exclusive(lock: LockName, token: Token) -> Self {
        Self::new(lock, Slot(0), Mode::Exclusive, token)
    }

    /// Creates the token of any holder.
    pub fn new(lock: LockName, slot: Slot, mode: Mode, token: Token) -> Self {
        Self { lock, slot, mode, token, lowest_accepted: AtomicU64::new(0) }
    }
}

impl HeldLock for TrustedToken {
    fn issuer(&self) -> Option<&str> {
        None
    }

    fn lock(&self) -> &LockName {
        &self.lock
    }

    fn slot(&self) -> Slot {
        self.slot
    }

    fn mode(&self) -> Mode {
        self.mode
    }

    fn token(&self) -> Token {
        self.token
    }

    fn sequencer(&self) -> Option<&str> {
        None
    }

    fn check(&self) -> Result<(), NotHolding> {
        match Token::new(self.lowest_accepted.load(Ordering::Acquire)) {
            None => Ok(()),
            Some(lowest_accepted) => {
                Err(NotHolding::Rejected { lock: self.lock.clone(), token: self.token, lowest_accepted })
            }
        }
    }

    fn rejected(&self, lowest_accepted: Token) {
        self.lowest_accepted.fetch_max(lowest_accepted.get(), Ordering::AcqRel);
    }
}
