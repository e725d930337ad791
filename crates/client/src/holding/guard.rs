//! The guard of a held lock: checks whether the lock can still be relied on, and releases it.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{AcquisitionId, ClientName, LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::reply::EndReason;
use palisade_core::token::Token;
use palisade_proto::convert::common;
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::sync::oneshot;

use crate::connection::wire;
use crate::driver::pause::LockLost;
use crate::driver::{HeldPart, SessionState};
use crate::error::{CallError, LostReason, ReleaseError};

/// How often `LockGuard::suspended` checks the maximum hold time and the progress timeout. One long sleep until the deadline
/// could end too late, because Tokio's timers don't count the time during which the machine is suspended.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Released {
    /// Usually `EndReason::Released`. It is `Forgotten` if the client had to repeat the release, and the cluster no longer
    /// remembers how the hold ended.
    pub ended: EndReason,
}

/// One held slot of a lock. An ordinary lock has one slot, and a semaphore has several. Dropping the guard releases the slot in
/// the background. Call [`LockGuard::release`] instead if you want to know whether the release worked.
///
/// The token never changes. If you acquire the lock again, you get a new guard.
#[derive(Debug)]
#[must_use = "a dropped guard releases its lock"]
pub struct LockGuard {
    pub(crate) held: Arc<HeldPart>,
    /// Whether the release was already requested. If so, dropping the guard does nothing.
    released: bool,
}

impl LockGuard {
    pub(crate) fn new(held: Arc<HeldPart>) -> Self {
        Self { held, released: false }
    }

    /// Drops the guard without releasing the slot.
    pub(crate) fn disarm(mut self) -> Arc<HeldPart> {
        self.released = true;
        self.held.clone()
    }

    /// The fencing token. Send it with each write. The resource rejects it as soon as it has accepted a newer one.
    pub fn token(&self) -> Token {
        self.held.token
    }

    /// The index of the log entry that granted the lock, plus the token base. It equals the token, unless this holder joined a
    /// shared lock later.
    pub fn grant_index(&self) -> u64 {
        self.held.grant_index
    }

    /// The slot that this guard holds. It is 0 for a lock that isn't a semaphore.
    pub fn slot(&self) -> Slot {
        self.held.slot
    }

    /// The name of the lock.
    pub fn lock(&self) -> &LockName {
        &self.held.lock
    }

    /// The ID of the request that acquired the lock.
    pub fn acquisition(&self) -> AcquisitionId {
        self.held.acquisition.id
    }

    /// Returns how long nobody can acquire the slot if this session expires.
    pub fn lock_delay(&self) -> Duration {
        self.held.lock_delay
    }

    /// Returns the state of the session, with two exceptions. It returns `Lost` if this lock is lost, even if the session is
    /// alive. It returns `Suspended` if the maximum hold time or the progress timeout has passed.
    pub fn state(&self) -> SessionState {
        self.held.state()
    }

    /// Returns how long you can rely on the lock without another keepalive or progress report. `None`: you can't rely on it
    /// now.
    pub fn remaining(&self) -> Option<Duration> {
        self.held.remaining()
    }

    /// Fails if you can no longer rely on the lock. Call it before each write. It can't replace the check of the token at the
    /// resource, because a write can arrive late.
    ///
    /// # Errors
    ///
    /// Fails if the local lease, the maximum hold time or the progress timeout has run out, if a resource rejected the token,
    /// or if the cluster ended the hold. Stop the work and acquire the lock again.
    pub fn check(&self) -> Result<(), NotHolding> {
        let (lock, token) = (&self.held.lock, self.held.token);
        match self.held.reason() {
            Some(LostReason::Rejected { lowest_accepted }) => {
                Err(NotHolding::Rejected { lock: lock.clone(), token, lowest_accepted })
            }
            Some(_) => Err(NotHolding::Lost { lock: lock.clone(), token }),
            None if self.held.remaining().is_none() => {
                Err(NotHolding::DeadlinePassed { lock: lock.clone(), token })
            }
            None => Ok(()),
        }
    }

    /// Does the same as [`LockGuard::check`]. If a pause of this process has cost the lock, the error also says how long it was.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::check`].
    pub fn ensure_held(&self) -> Result<(), LockLost> {
        self.check().map_err(|reason| {
            let session = &self.held.acquisition.session;
            let pause = session.client.pauses.during_lease(session.shared.deadline(), session.shared.now());
            LockLost { reason, pause, is_overdue: self.held.acquisition.is_overdue() }
        })
    }

    /// Waits until the lock is lost or released, and returns the reason.
    ///
    /// A lock from [`Client::lock`](crate::Client::lock) is lost as soon as its local lease or its maximum hold time ends. A lock
    /// of a `Session` that you opened yourself only gets the state `Suspended` then. So does any lock whose progress timeout has
    /// passed. For a suspended lock, this future continues to wait until the client learns that the hold has ended. To stop your
    /// work in time, use [`LockGuard::suspended`].
    pub fn lost(&self) -> impl Future<Output = LostReason> + Send + 'static {
        let held = self.held.clone();
        async move { held.until(HeldPart::reason).await }
    }

    /// Waits until the work must stop. Returns `Lost` if the lock is lost, and `Suspended` if the local lease, the maximum hold
    /// time or the progress timeout has run out.
    pub fn suspended(&self) -> impl Future<Output = SessionState> + Send + 'static {
        let held = self.held.clone();
        async move {
            let mut states = held.acquisition.session.watched_states();
            let stopped =
                states.wait_for(|state| matches!(state, SessionState::Suspended | SessionState::Lost(_)));
            tokio::select! {
                reason = held.until(HeldPart::reason) => SessionState::Lost(reason),
                state = stopped => match state {
                    Ok(state) => *state,
                    Err(_) => SessionState::Lost(LostReason::ClientClosed),
                },
                () = wait_for_hold_deadline(&held) => SessionState::Suspended,
            }
        }
    }

    /// Waits until another client is waiting for the lock.
    pub fn contended(&self) -> impl Future<Output = ()> + Send + 'static {
        let held = self.held.clone();
        async move {
            held.until(|held| (held.is_contended() || held.reason().is_some()).then_some(())).await;
            if !held.is_contended() {
                // Otherwise a task that still waits here would keep the session and the client alive.
                drop(held);
                std::future::pending().await
            }
        }
    }

    /// Returns the sequencer, a signed JWT that proves this grant to other services. Unless you requested it with
    /// `with_sequencer`, the first call fetches it from the cluster.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `Refused` if the lock is no longer held.
    pub async fn sequencer(&self) -> Result<String, CallError> {
        if let Some(sequencer) = self.held.sequencer.get() {
            return Ok(sequencer.clone());
        }
        self.refresh_sequencer().await
    }

    /// Fetches a newly signed sequencer. Use it if a resource doesn't know the key that signed the earlier one, for example
    /// after a key rotation. Keep the result, because `sequencer` continues to return the first one.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::sequencer`].
    pub async fn refresh_sequencer(&self) -> Result<String, CallError> {
        let held = &self.held;
        let session = &held.acquisition.session;
        let message = v1::GetSequencerRequest {
            // The session key isn't needed, because the client has already sent it on this stream (it has bound the session).
            key: String::new(),
            number: held.acquisition.id.number.0,
            lock: held.lock.as_str().to_owned(),
            slot: held.slot.0,
        };
        let response =
            session.client.request(Some(session.shared.clone()), Op::GetSequencer(message)).await?;
        let sequencer = match response.result {
            Ok(ResponseBody::GetSequencer(response)) => response.sequencer,
            Ok(_) => return Err(wire::unexpected()),
            Err(error) => return Err(wire::call_error(error)),
        };
        // An earlier sequencer stays, because callers of `HeldLock::sequencer` may still have a reference to it.
        let _ = self.held.sequencer.set(sequencer.clone());
        Ok(sequencer)
    }

    /// Releases the slot. Stop the work first. If you drop the future, the release continues in the background.
    ///
    /// # Errors
    ///
    /// See [`ReleaseError`].
    pub async fn release(self) -> Result<Released, ReleaseError> {
        // `disarm` comes only after the client's background task has received the request. If the caller drops this future
        // earlier, the guard's `Drop` still releases the slot.
        let response = self.held.request_release(Some(self.held.part_index)).await?;
        let earlier_loss = self.held.own_reason();
        self.disarm().lose(LostReason::Ended(EndReason::Released));
        wait_for_release(response, earlier_loss).await
    }
}

/// Waits for the response to a release. `earlier_loss` is the reason why the lock was lost before the release, if it was. A
/// `NotHeld` error gets this reason if the response names none.
pub(crate) async fn wait_for_release(
    response: oneshot::Receiver<Result<Result<ResponseBody, v1::Error>, CallError>>,
    earlier_loss: Option<LostReason>,
) -> Result<Released, ReleaseError> {
    let outcome = match response.await.unwrap_or(Err(CallError::ClientClosed))? {
        Ok(ResponseBody::Release(released)) => {
            match common::ended_from(released.ended).unwrap_or(EndReason::Released) {
                ended @ (EndReason::Released | EndReason::Forgotten) => Ok(Released { ended }),
                ended => Err(ReleaseError::NotHeld { ended: Some(ended), superseded_by: None }),
            }
        }
        Ok(_) => Err(ReleaseError::Unavailable),
        Err(error) => Err(wire::release_error(error)),
    };
    outcome.map_err(|error| error.with_reason(earlier_loss))
}

/// Waits until the maximum hold time or the progress timeout has passed. If the holder has set neither, this waits forever.
async fn wait_for_hold_deadline(held: &HeldPart) {
    let deadlines = &held.acquisition.deadlines;
    if !deadlines.is_set() {
        return std::future::pending().await;
    }
    // Until the first progress report has a response, `remaining` returns `None`, and no deadline can pass.
    while deadlines.remaining(held.acquisition.session.shared.now()).is_none_or(|left| !left.is_zero()) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        if !self.released {
            self.held.release();
        }
    }
}

impl HeldLock for LockGuard {
    // The issuer is the cluster that granted the lock. A fence compares it to reject sequencers from other clusters. A guard
    // comes from the client of the writing process itself, so it returns `None`, which skips that comparison.
    fn issuer(&self) -> Option<&str> {
        None
    }

    fn lock(&self) -> &LockName {
        &self.held.lock
    }

    fn slot(&self) -> Slot {
        self.held.slot
    }

    fn mode(&self) -> Mode {
        self.held.mode
    }

    fn token(&self) -> Token {
        self.held.token
    }

    fn sequencer(&self) -> Option<&str> {
        self.held.sequencer.get().map(String::as_str)
    }

    fn client(&self) -> Option<&ClientName> {
        Some(&self.held.acquisition.session.client.settings.name)
    }

    fn acquisition(&self) -> Option<AcquisitionId> {
        Some(self.held.acquisition.id)
    }

    fn is_after_release(&self) -> bool {
        self.held.previous.as_ref().is_some_and(|previous| previous.ended.is_release())
    }

    fn check(&self) -> Result<(), NotHolding> {
        Self::check(self)
    }

    fn rejected(&self, lowest_accepted: Token) {
        self.held.lose(LostReason::Rejected { lowest_accepted });
    }
}
