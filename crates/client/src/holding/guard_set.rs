//! The guards of several slots that were granted together.

use std::future::Future;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use palisade_core::held_lock::NotHolding;
use palisade_core::ids::{AcquisitionId, LockName};
use palisade_core::reply::EndReason;

use crate::driver::{HeldPart, SessionState};
use crate::error::{AcquireError, HoldError, LostReason, ReleaseError, RequestedLocks};
use crate::holding::guard::{LockGuard, Released, wait_for_release};

/// How often [`GuardSet::wait_until_usable`] checks the lease. Waiting for a change of the session's state isn't enough. The
/// local lease can end and be renewed again before the client's background task notices. The state then stays `Active`, and no
/// notification is sent.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// All slots of one acquisition, each with its own guard. Dropping the set releases them in the background.
///
/// [`GuardSet::into_guards`] returns the guards, so that you can release them one by one.
#[derive(Debug)]
#[must_use = "a dropped set releases its locks"]
pub struct GuardSet {
    /// The first guard has its own field, so that a set can't be empty.
    first: LockGuard,
    rest: Vec<LockGuard>,
}

impl GuardSet {
    /// Returns `None` if there are no parts.
    pub(crate) fn new(parts: Vec<Arc<HeldPart>>) -> Option<Self> {
        let mut guards = parts.into_iter().map(LockGuard::new);
        Some(Self { first: guards.next()?, rest: guards.collect() })
    }

    /// Returns the guard of each slot, in the order in which the request named the locks. There is at least one.
    pub fn guards(&self) -> impl Iterator<Item = &LockGuard> {
        std::iter::once(&self.first).chain(&self.rest)
    }

    /// Splits the set into its guards.
    pub fn into_guards(self) -> Vec<LockGuard> {
        std::iter::once(self.first).chain(self.rest).collect()
    }

    /// Returns the first guard and releases any others. It is meant for requests of a single slot, which have no others.
    pub(crate) fn into_first(self) -> LockGuard {
        self.first
    }

    /// Returns the guard of the first slot of a lock. `None` if the set doesn't contain this lock.
    pub fn of(&self, lock: &LockName) -> Option<&LockGuard> {
        self.guards().find(|guard| guard.lock() == lock)
    }

    /// The ID of the request that acquired the locks.
    pub fn acquisition(&self) -> AcquisitionId {
        self.first.acquisition()
    }

    /// Returns how long you can rely on all locks of the set without another keepalive or progress report. `None` means that
    /// you can't rely on one of them now.
    pub fn remaining(&self) -> Option<Duration> {
        // `None` is less than any time, so it is the minimum.
        self.guards().map(LockGuard::remaining).min().flatten()
    }

    /// Fails if you can no longer rely on one of the locks: see [`LockGuard::check`].
    ///
    /// # Errors
    ///
    /// The error of the first such lock.
    pub fn check(&self) -> Result<(), NotHolding> {
        self.guards().try_for_each(LockGuard::check)
    }

    /// Waits until one of the locks is suspended or lost: see [`LockGuard::suspended`].
    pub fn suspended(&self) -> impl Future<Output = SessionState> + Send + 'static {
        let mut parts: Vec<_> = self.guards().map(|guard| Box::pin(guard.suspended())).collect();
        std::future::poll_fn(move |context| {
            let stopped = parts.iter_mut().find_map(|part| match part.as_mut().poll(context) {
                Poll::Ready(state) => Some(state),
                Poll::Pending => None,
            });
            stopped.map_or(Poll::Pending, Poll::Ready)
        })
    }

    /// Releases all slots in one step. Stop the work first. If you drop the future, the release continues in the background.
    ///
    /// # Errors
    ///
    /// See [`ReleaseError`].
    pub async fn release(self) -> Result<Released, ReleaseError> {
        let response = self.first.held.request_release(None).await?;
        // If the lock was lost earlier, this is the reason. Read it before `lose` sets one.
        let earlier_loss = self.first.held.own_reason();
        for guard in self.into_guards() {
            guard.disarm().lose(LostReason::Ended(EndReason::Released));
        }
        wait_for_release(response, earlier_loss).await
    }

    /// Prepares a new grant before the caller gets it.
    ///
    /// A grant can arrive after the local lease has ended, so this first waits until a keepalive has renewed the lease. If the
    /// holder has set a maximum hold time or a progress timeout, this then sends the first progress report, from which both
    /// count.
    pub(crate) async fn wait_until_usable(self, locks: RequestedLocks) -> Result<Self, AcquireError> {
        let mut states = self.first.held.acquisition.session.shared.states();
        while self.remaining().is_none() {
            if let Some(reason) = self.guards().find_map(|guard| guard.held.reason()) {
                return Err(lost_before_use(locks, reason));
            }
            tokio::select! {
                changed = states.changed() => if changed.is_err() {
                    return Err(AcquireError::ClientClosed);
                },
                () = self.first.held.changed.notified() => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
        if self.first.held.acquisition.deadlines.is_set() {
            self.first.report_progress().await.map_err(|error| first_report_failed(locks, error))?;
        }
        Ok(self)
    }
}

/// Returns the error for a lock that was granted, but lost before the caller got its guard.
fn lost_before_use(lock: RequestedLocks, reason: LostReason) -> AcquireError {
    match reason {
        // The cluster ends a hold for these reasons while the session continues.
        LostReason::Ended(ended @ (EndReason::Overdue | EndReason::Broken)) => {
            AcquireError::Ended { lock, ended }
        }
        reason => AcquireError::SessionLost(reason),
    }
}

fn first_report_failed(lock: RequestedLocks, error: HoldError) -> AcquireError {
    match error {
        HoldError::NotHeld { ended, .. } => {
            AcquireError::Ended { lock, ended: ended.unwrap_or(EndReason::Forgotten) }
        }
        HoldError::SessionLost(reason) => AcquireError::SessionLost(reason),
        HoldError::Unavailable { .. } => AcquireError::Unavailable { lock },
        HoldError::Refused { name, message } => AcquireError::Refused { name, message },
        HoldError::ClientClosed => AcquireError::ClientClosed,
    }
}
