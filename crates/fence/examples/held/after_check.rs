//! Pauses a process at the worst moment: after the holder has checked its lock, and before the resource checks the token.

use palisade_fence::{AcquisitionId, ClientName, HeldLock, LockName, Mode, NotHolding, Slot, Token};

use crate::pause::Pause;

/// Wraps a held lock, and pauses the process after `check` has succeeded. A fence calls `check` first and compares the token
/// afterwards, so the pause falls between the two.
pub(crate) struct PausedAfterCheck<'a> {
    pub(crate) held: &'a dyn HeldLock,
    pub(crate) pause: &'a Pause,
}

impl HeldLock for PausedAfterCheck<'_> {
    fn check(&self) -> Result<(), NotHolding> {
        self.held.check()?;
        self.pause.here();
        Ok(())
    }

    fn issuer(&self) -> Option<&str> {
        self.held.issuer()
    }

    fn lock(&self) -> &LockName {
        self.held.lock()
    }

    fn slot(&self) -> Slot {
        self.held.slot()
    }

    fn mode(&self) -> Mode {
        self.held.mode()
    }

    fn token(&self) -> Token {
        self.held.token()
    }

    fn sequencer(&self) -> Option<&str> {
        self.held.sequencer()
    }

    fn client(&self) -> Option<&ClientName> {
        self.held.client()
    }

    fn acquisition(&self) -> Option<AcquisitionId> {
        self.held.acquisition()
    }

    fn rejected(&self, lowest_accepted: Token) {
        self.held.rejected(lowest_accepted);
    }
}
