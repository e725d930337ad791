//! The session: it keeps a lease alive and acquires locks.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{LockName, SessionId};
use palisade_host::boot_id;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use tokio::sync::{oneshot, watch};

use crate::client::{Client, open_error};
use crate::driver::spec::Part;
use crate::driver::state_file::{Saved, proves_death};
use crate::driver::{Command, SessionHandle, SessionState};
use crate::error::{CallError, OpenError};
use crate::holding::guard_set::GuardSet;
use crate::holding::lock::AcquireBuilder;

/// The registration of this process with the cluster. It owns the locks, and is kept alive in the background.
///
/// Clones are the same session. It is closed when the last clone and the last guard are dropped.
#[derive(Clone, Debug)]
pub struct Session {
    pub(crate) handle: Arc<SessionHandle>,
}

impl Client {
    /// Opens a session. It is kept alive until it is closed, dropped or lost.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub async fn open_session(&self) -> Result<Session, OpenError> {
        self.open(self.new_key()).await.map(Session::new)
    }

    /// Opens a session after a restart of the program, and frees the locks that its previous process left behind. Each process
    /// saves the key of its session in the state file (`ClientConfig::state_file`). If the earlier process is proved to be
    /// dead, this call closes its session first, which frees its locks without a lock-delay.
    ///
    /// The earlier process is dead if this one can lock the state file, and the file was written during the same boot
    /// of this machine. Without this proof (the machine was rebooted, or the file is missing), the locks stay locked
    /// until the earlier lease and their lock-delays have passed. Don't resume a copy of a running process, such as a
    /// snapshot of a virtual machine, while the original still runs: the proof would be wrong.
    ///
    /// # Errors
    ///
    /// See [`OpenError`]. After `Unavailable`, call it again.
    pub async fn replace_session(&self) -> Result<Session, OpenError> {
        let Some(state) = &self.handle.state_file else {
            return Err(state_file_error("no state file is configured: set state_file in the configuration"));
        };
        let mut state = state.lock().await;
        if state.session.as_ref().is_some_and(|session| !matches!(session.reported(), SessionState::Lost(_)))
        {
            return Err(state_file_error(
                "this process already has a session with this state file: close that session first",
            ));
        }
        let boot = boot_id();
        if let Some(saved) = state.file.read()?
            && proves_death(saved.boot.as_ref(), boot.as_ref())
        {
            self.close_earlier(saved.key).await?;
        }
        // Write the new key before the session is opened. If this process dies in between, the next one can still close
        // the session.
        let key = self.new_key();
        let (file, saved) = (state.file.clone(), Saved { key: key.clone(), boot });
        let written = tokio::task::spawn_blocking(move || file.write(&saved)).await;
        written.unwrap_or_else(|error| Err(state_file_error(&error.to_string())))?;
        let handle = self.open(key).await?;
        state.session = Some(handle.shared.clone());
        Ok(Session::new(handle))
    }

    /// Closes the session of a dead process with two requests. `CloseSession` frees its locks. `Unlock` then makes the session
    /// key unusable, so that a delayed request of the dead process can't open a session with it. `Unlock` alone would free the
    /// locks too, but with the end reason "released". The next holder would then believe that the process had finished its
    /// work.
    async fn close_earlier(&self, key: String) -> Result<(), OpenError> {
        let close = Op::CloseSession(v1::CloseSessionRequest { key: key.clone(), if_unused: false });
        let closed = self.handle.request(None, close).await.map_err(open_error)?;
        if let Err(v1::Error { name, message, .. }) = closed.result {
            tracing::info!(name, message, "the session of the earlier process had already ended");
        }
        self.handle.request(None, Op::Unlock(v1::UnlockRequest { key })).await.map(drop).map_err(open_error)
    }
}

impl Session {
    fn new(handle: Arc<SessionHandle>) -> Self {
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

fn state_file_error(message: &str) -> OpenError {
    OpenError::StateFile { path: None, message: message.to_owned() }
}
