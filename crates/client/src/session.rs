//! The session: it keeps a lease alive and acquires locks.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{LockName, SessionId};
use tokio::sync::{oneshot, watch};

use crate::driver::{Command, SessionHandle, SessionState};
use crate::error::CallError;
use crate::guard_set::GuardSet;
use crate::lock::AcquireBuilder;
use crate::spec::Part;

/// The registration of this process with the cluster. It owns the locks, and is kept alive in the background.
///
/// Clones are the same session. It is closed when the last clone and the last guard are dropped.
#[derive(Clone, Debug)]
pub struct Session {
    pub(crate) handle: Arc<SessionHandle>,
}

impl Session {
    pub(crate) fn new(handle: Arc<SessionHandle>) -> Self {
        Self { handle }
    }

    /// Returns the ID that the cluster gave to this session.
    pub fn id(&self) -> SessionId {
        self.handle.shared.id()
    }

    /// Returns the current state. This compares the local lease with the clock, so the result is correct even right after a
    /// pause of the process.
    pub fn state(&self) -> SessionState {
        self.handle.shared.state()
    }

    /// Returns a channel that is notified when the state changes. It keeps only the latest state.
    ///
    /// `Suspended` arrives up to 0.1 s after [`Session::state`] and [`LockGuard::check`](crate::LockGuard::check) report it,
    /// or 0.2 s if the client's runtime is blocked.
    pub fn states(&self) -> watch::Receiver<SessionState> {
        self.handle.watched_states()
    }

    /// Returns how long you can rely on the session without another keepalive. `None` means that you can't rely on it now.
    pub fn remaining(&self) -> Option<Duration> {
        self.handle.shared.remaining()
    }

    /// Prepares a request for a lock. If two tasks of one session request the same lock, only one of them gets it at a time.
    pub fn lock(&self, lock: LockName) -> AcquireBuilder {
        AcquireBuilder::new(self.handle.clone(), vec![lock.into()])
    }

    /// Prepares a request for several locks. They are granted together, under one token. Each lock can be named only once.
    ///
    /// If you join other holders of a shared lock, you get their token for that lock.
    pub fn lock_all<P: Into<Part>>(&self, parts: impl IntoIterator<Item = P>) -> AcquireBuilder<GuardSet> {
        AcquireBuilder::new(self.handle.clone(), parts.into_iter().map(Into::into).collect())
    }

    /// Closes the session. This frees its locks without a lock-delay and ends its waits. Stop the work first, because the
    /// guards become invalid immediately. If the locks must be freed in a certain order, release them before you call this.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the cluster didn't respond in time. The client then continues in the background.
    pub async fn close(self) -> Result<(), CallError> {
        let (reply, response) = oneshot::channel();
        self.handle.client.send(Command::Close { session: self.handle.shared.clone(), reply }).await?;
        response.await.unwrap_or(Err(CallError::ClientClosed))
    }

    /// Sends a keepalive now and waits for the response.
    ///
    /// # Errors
    ///
    /// `SessionLost` if the session has ended, and `Unavailable` if the cluster didn't respond in time.
    pub async fn renew_now(&self) -> Result<(), CallError> {
        let (reply, response) = oneshot::channel();
        self.handle.client.send(Command::Renew { session: self.handle.shared.clone(), reply }).await?;
        response.await.unwrap_or(Err(CallError::ClientClosed))
    }
}
