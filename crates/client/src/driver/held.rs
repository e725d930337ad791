//! Keeps the state of held locks, which the client's background task writes and the lock guards read.
//!
//! One acquire request can be granted several locks or slots, its *parts*. Each has a `HeldPart`, and they all share one
//! `HeldAcquisition`.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use palisade_core::ids::{AcquisitionId, LockName, Millis, Slot};
use palisade_core::mode::Mode;
use palisade_core::reply::{EndReason, Grant, GrantedPart, PreviousHolder};
use palisade_core::token::Token;
use palisade_proto::v1;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::sync::{Notify, oneshot};

use super::session_state::lost_reason;
use super::{Command, Dropped, SessionHandle, SessionState};
use crate::driver::deadline::HoldDeadlines;
use crate::error::{CallError, LostReason};

/// An acquisition that was granted. All its parts share this value.
#[derive(Debug)]
pub(crate) struct HeldAcquisition {
    pub(crate) session: Arc<SessionHandle>,
    pub(crate) id: AcquisitionId,
    /// The deadlines that the holder set itself, in addition to the lease.
    pub(crate) deadlines: HoldDeadlines,
    /// The revision of the metadata that was sent last. 0 if none was sent after the grant.
    pub(crate) metadata_revision: AtomicU64,
    /// The number of progress reports that were sent.
    pub(crate) progress_reports: AtomicU64,
}

impl HeldAcquisition {
    pub(crate) fn new(session: Arc<SessionHandle>, grant: &Grant) -> Self {
        let duration = |millis: Millis| Duration::from_millis(millis.0);
        let deadlines = session
            .client
            .settings
            .hold_deadlines(grant.hold_max.map(duration), grant.progress_timeout.map(duration));
        Self {
            session,
            id: grant.acquisition,
            deadlines,
            metadata_revision: AtomicU64::new(0),
            progress_reports: AtomicU64::new(0),
        }
    }

    /// Returns whether the maximum hold time has passed.
    pub(crate) fn is_overdue(&self) -> bool {
        self.deadlines.hold_end().is_some_and(|end| end <= self.session.shared.now())
    }

    /// Returns the time until the lease or one of the holder's own deadlines ends. `None` if one has ended.
    fn remaining(&self) -> Option<Duration> {
        let lease = self.session.shared.remaining()?;
        match self.deadlines.remaining(self.session.shared.now()) {
            Some(left) if left.is_zero() => None,
            Some(left) => Some(lease.min(left)),
            None => Some(lease),
        }
    }
}

/// One held slot. Each one has its own guard.
pub(crate) struct HeldPart {
    pub(crate) acquisition: Arc<HeldAcquisition>,
    /// The index of this part in the grant.
    pub(crate) part_index: usize,
    pub(crate) lock: LockName,
    pub(crate) slot: Slot,
    pub(crate) mode: Mode,
    pub(crate) token: Token,
    pub(crate) grant_index: u64,
    pub(crate) lock_delay: Duration,
    /// The previous holder of the slot, if the grant named one.
    pub(crate) previous: Option<Arc<PreviousHolder>>,
    /// Empty until the grant or a later request returns one.
    pub(crate) sequencer: OnceLock<String>,
    /// The revision of the checkpoint that was sent last. 0 if this holder has sent none.
    pub(crate) checkpoint_revision: AtomicU64,
    /// Whether the cluster has reported that another client waits for the lock.
    contended: AtomicBool,
    /// Why the hold ended, which includes a release. Empty as long as no end is known.
    lost: OnceLock<LostReason>,
    /// Notified when `contended` or `lost` is set.
    pub(crate) changed: Notify,
}

/// Omits the sequencer, which is a bearer credential.
impl fmt::Debug for HeldPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldPart")
            .field("acquisition", &self.acquisition)
            .field("lock", &self.lock)
            .field("slot", &self.slot)
            .field("mode", &self.mode)
            .field("token", &self.token)
            .field("lost", &self.lost.get())
            .finish_non_exhaustive()
    }
}

impl HeldPart {
    pub(crate) fn new(
        acquisition: Arc<HeldAcquisition>,
        part_index: usize,
        grant_index: u64,
        part: GrantedPart,
        sequencer: Option<String>,
    ) -> Self {
        Self {
            acquisition,
            part_index,
            lock: part.lock,
            slot: part.slot,
            mode: part.mode,
            token: part.token,
            grant_index,
            lock_delay: Duration::from_millis(part.delay.0),
            previous: part.inherited,
            sequencer: sequencer.map_or_else(OnceLock::new, OnceLock::from),
            checkpoint_revision: AtomicU64::new(0),
            contended: AtomicBool::new(false),
            lost: OnceLock::new(),
            changed: Notify::new(),
        }
    }

    /// Requests the release of one part, or of the whole acquisition if `part_index` is `None`. Returns the channel on which
    /// the response arrives.
    pub(crate) async fn request_release(
        &self,
        part_index: Option<usize>,
    ) -> Result<oneshot::Receiver<Result<Result<ResponseBody, v1::Error>, CallError>>, CallError> {
        let (reply, response) = oneshot::channel();
        let session = &self.acquisition.session;
        if session.shared.lose_if_lease_ended() {
            return Err(CallError::SessionLost(lost_reason(&session.shared)));
        }
        let acquisition = self.acquisition.id;
        let command = Command::Release { acquisition, session: session.shared.clone(), part_index, reply };
        session.client.send(command).await?;
        Ok(response)
    }

    /// Releases the slot in the background.
    pub(crate) fn release(&self) {
        // A lock from `Client::lock` isn't released after its local lease has ended. The work was interrupted, and one of its
        // writes may still be on its way. A release would give the lock to the next holder immediately. So the client lets the
        // session expire instead, and the lock-delay follows.
        if self.acquisition.session.shared.lose_if_lease_ended() {
            return;
        }
        // The same applies to any lock after its maximum hold time. The cluster is about to end that hold.
        if self.acquisition.is_overdue() {
            return self.lose(LostReason::Ended(EndReason::Overdue));
        }
        self.lose(LostReason::Ended(EndReason::Released));
        self.acquisition.session.client.clean_up(Dropped::Guard(self.acquisition.id, self.part_index));
    }

    /// Marks the slot as lost. If it was lost before, the first reason stays.
    pub(crate) fn lose(&self, reason: LostReason) {
        if self.lost.set(reason).is_ok() {
            self.changed.notify_waiters();
        }
    }

    /// Marks the slot as lost because the cluster ended the hold. `ended` is `None` if the cluster has forgotten why.
    pub(crate) fn end(&self, ended: Option<EndReason>) {
        self.lose(LostReason::Ended(ended.unwrap_or(EndReason::Forgotten)));
    }

    /// Records that another client waits for the lock.
    pub(crate) fn set_contended(&self) {
        self.contended.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.contended.load(Ordering::Acquire)
    }

    /// Returns why this slot was lost, without looking at the session.
    pub(crate) fn own_reason(&self) -> Option<LostReason> {
        self.lost.get().copied()
    }

    /// Returns why this slot or its session was lost. `None` if neither is lost.
    pub(crate) fn reason(&self) -> Option<LostReason> {
        if let Some(reason) = self.own_reason() {
            return Some(reason);
        }
        match self.acquisition.session.shared.reported() {
            SessionState::Lost(reason) => Some(reason),
            SessionState::Active | SessionState::Suspended | SessionState::Reconnected => None,
        }
    }

    /// Returns the state of this slot. It is also `Suspended` if one of the holder's own deadlines has passed.
    pub(crate) fn state(&self) -> SessionState {
        match self.reason() {
            Some(reason) => SessionState::Lost(reason),
            None if self.acquisition.remaining().is_none() => SessionState::Suspended,
            None => self.acquisition.session.shared.state(),
        }
    }

    /// Returns how long the holder can rely on the slot. `None` if it can't rely on it now.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        if self.own_reason().is_some() { None } else { self.acquisition.remaining() }
    }

    /// Calls `find` after each change until it returns a value.
    pub(crate) async fn until<T>(&self, mut find: impl FnMut(&Self) -> Option<T>) -> T {
        let mut states = self.acquisition.session.watched_states();
        loop {
            // Register for the notification before the check. Otherwise a change between the check and the wait would
            // be missed.
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(value) = find(self) {
                return value;
            }
            tokio::select! {
                biased;
                () = changed => {}
                Ok(()) = states.changed() => {}
            }
        }
    }
}
