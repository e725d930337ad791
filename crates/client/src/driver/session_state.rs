//! Keeps the state of a session. The client's background task writes it, and sessions and lock guards read it.
//!
//! Readers look at the clock as well. So a deadline that has passed counts immediately, even if the task has not run
//! since, for example because the process was suspended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use palisade_core::ids::SessionId;
use palisade_core::reply::EndReason;
use palisade_host::{Moment, SharedClock};
use tokio::sync::watch;

use super::{ClientHandle, Dropped, watchdog};
use crate::driver::deadline::remaining_until;
use crate::error::LostReason;

/// The state of a session, as far as the client can know it (`docs/internals/spec.md`, section 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionState {
    /// The lease is valid. You can rely on the locks.
    Active,
    /// The lease wasn't renewed in time, so stop the work. The cluster may still keep the session and its locks.
    Suspended,
    /// The session was suspended, but the cluster has kept it, with the same locks and tokens. `Active` follows.
    Reconnected,
    /// The session has ended, and its locks are lost. The state no longer changes.
    Lost(LostReason),
}

/// The state of one session. The client's task writes it, and guards read it.
#[derive(Debug)]
pub(crate) struct SessionShared {
    id: SessionId,
    clock: SharedClock,
    /// The end of the local lease, in nanoseconds of the clock.
    deadline: AtomicU64,
    /// If true, the session is lost when its local lease ends, instead of being suspended. `Client::lock` sets this after the
    /// grant, for the session that it opens for its lock.
    ends_with_lease: AtomicBool,
    /// When such a session is lost at the latest, because its lock has a maximum hold time. `u64::MAX` means never.
    hold_end: AtomicU64,
    states: watch::Sender<SessionState>,
    is_watched: AtomicBool,
}

impl SessionShared {
    pub(crate) fn new(id: SessionId, clock: SharedClock, deadline: Moment) -> Self {
        let states = watch::Sender::new(SessionState::Active);
        Self {
            id,
            clock,
            deadline: AtomicU64::new(deadline.as_nanos()),
            ends_with_lease: AtomicBool::new(false),
            hold_end: AtomicU64::new(u64::MAX),
            states,
            is_watched: AtomicBool::new(false),
        }
    }

    pub(crate) fn id(&self) -> SessionId {
        self.id
    }

    pub(crate) fn now(&self) -> Moment {
        self.clock.now()
    }

    pub(crate) fn deadline(&self) -> Moment {
        Moment::from_nanos(self.deadline.load(Ordering::Acquire))
    }

    /// Moves the end of the local lease to `deadline`, unless it is already later. Responses can arrive in another order than
    /// their requests were sent.
    pub(crate) fn extend(&self, deadline: Moment) {
        self.lose_if_lease_ended();
        self.deadline.fetch_max(deadline.as_nanos(), Ordering::AcqRel);
    }

    /// Returns the state that was last written, without checking the clock.
    pub(crate) fn reported(&self) -> SessionState {
        *self.states.borrow()
    }

    /// From now on, the session is lost as soon as its local lease ends, and a late renewal can't bring it back. The client's
    /// task then stops renewing the session, but doesn't close it. Closing would free the lock immediately, while the work may
    /// still run. So the session expires on the cluster, and the lock-delay follows.
    pub(crate) fn end_with_lease(&self) {
        self.ends_with_lease.store(true, Ordering::SeqCst);
    }

    /// Undoes `end_with_lease`, unless the lease has ended. Call this only when no work runs under the session's locks.
    pub(crate) fn outlast_lease(&self) {
        if !self.lose_if_lease_ended() {
            self.ends_with_lease.store(false, Ordering::SeqCst);
        }
    }

    /// Makes `end_with_lease` also apply at the end of a maximum hold time.
    pub(crate) fn end_with_hold(&self, end: Moment) {
        self.hold_end.store(end.as_nanos(), Ordering::SeqCst);
    }

    /// Marks the session as lost if `end_with_lease` was called, and the local lease or the maximum hold time has ended. Returns
    /// whether the session is lost for one of these reasons.
    pub(crate) fn lose_if_lease_ended(&self) -> bool {
        if !self.ends_with_lease.load(Ordering::SeqCst) {
            return false;
        }
        if self.state() == SessionState::Suspended {
            self.report(SessionState::Lost(LostReason::LeaseEnded));
        }
        if self.now().as_nanos() >= self.hold_end.load(Ordering::SeqCst) {
            self.report(SessionState::Lost(LostReason::Ended(EndReason::Overdue)));
        }
        matches!(self.reported(), SessionState::Lost(reason) if reason.is_local_deadline())
    }

    /// Returns whether the local lease or the maximum hold time has ended.
    pub(super) fn is_past_a_deadline(&self) -> bool {
        self.now().as_nanos() >= self.deadline().as_nanos().min(self.hold_end.load(Ordering::SeqCst))
    }

    /// Reads the deadline while the state is locked. So a concurrent renewal either prevents the change or sees it.
    pub(super) fn suspend_if_lease_ended(&self) {
        self.states.send_if_modified(|current| {
            let is_live = matches!(current, SessionState::Active | SessionState::Reconnected);
            let changes = is_live && self.deadline() <= self.now();
            if changes {
                *current = SessionState::Suspended;
            }
            changes
        });
    }

    /// Changes the state, unless the session is lost.
    pub(crate) fn report(&self, state: SessionState) {
        self.states.send_if_modified(|current| {
            let changes = !matches!(current, SessionState::Lost(_)) && *current != state;
            if changes {
                *current = state;
            }
            changes
        });
    }

    /// Returns the current state. Unlike `reported`, this checks the clock, so it returns `Suspended` as soon as the lease
    /// ends.
    pub(crate) fn state(&self) -> SessionState {
        match self.reported() {
            lost @ SessionState::Lost(_) => lost,
            SessionState::Suspended => SessionState::Suspended,
            state @ (SessionState::Active | SessionState::Reconnected) => {
                if remaining_until(self.deadline(), self.clock.now()).is_some() {
                    state
                } else {
                    SessionState::Suspended
                }
            }
        }
    }

    /// Returns the rest of the local lease. `None` if it has ended.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        match self.reported() {
            SessionState::Lost(_) | SessionState::Suspended => None,
            SessionState::Active | SessionState::Reconnected => {
                remaining_until(self.deadline(), self.clock.now())
            }
        }
    }

    pub(crate) fn states(&self) -> watch::Receiver<SessionState> {
        self.states.subscribe()
    }
}

/// All handles and guards of a session share this value. The session is closed when the last of them is dropped.
#[derive(Debug)]
pub(crate) struct SessionHandle {
    pub(crate) shared: Arc<SessionShared>,
    pub(crate) client: Arc<ClientHandle>,
}

impl SessionHandle {
    /// Returns a channel that reports the end of the lease even while the client's runtime isn't running.
    pub(crate) fn watched_states(&self) -> watch::Receiver<SessionState> {
        if self.client.has_watchdog && !self.shared.is_watched.swap(true, Ordering::Relaxed) {
            watchdog::watch(&self.shared);
        }
        self.shared.states()
    }
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        // A session that was lost with its local lease must expire on the cluster instead (see `end_with_lease`).
        if !self.shared.lose_if_lease_ended() {
            self.client.clean_up(Dropped::Session(self.shared.id()));
        }
    }
}

/// Returns why the client's task no longer knows this session.
pub(crate) fn lost_reason(shared: &SessionShared) -> LostReason {
    match shared.reported() {
        SessionState::Lost(reason) => reason,
        // The task reports `Lost` before it forgets a session, so this is only a fallback.
        SessionState::Active | SessionState::Suspended | SessionState::Reconnected => {
            LostReason::Ended(EndReason::Closed)
        }
    }
}

#[cfg(test)]
mod tests {
    use palisade_host::{Clock, ManualClock};

    use super::*;

    fn session(clock: &Arc<ManualClock>, lease: Duration) -> SessionShared {
        SessionShared::new(SessionId(7), clock.clone(), clock.now() + lease)
    }

    #[test]
    fn a_session_is_suspended_the_moment_its_lease_ends() {
        let clock = Arc::new(ManualClock::default());
        let session = session(&clock, Duration::from_secs(9));
        assert_eq!(session.state(), SessionState::Active);
        clock.advance(Duration::from_secs(300));
        assert_eq!(session.state(), SessionState::Suspended);
        assert_eq!(session.remaining(), None);
    }

    #[test]
    fn a_lost_session_stays_lost() {
        let clock = Arc::new(ManualClock::default());
        let session = session(&clock, Duration::from_secs(9));
        session.report(SessionState::Lost(LostReason::Unknown));
        session.extend(clock.now() + Duration::from_secs(60));
        session.report(SessionState::Active);
        assert_eq!(session.state(), SessionState::Lost(LostReason::Unknown));
        assert_eq!(session.remaining(), None);
    }

    #[test]
    fn a_session_that_ends_with_its_lease_ignores_late_renewals() {
        let clock = Arc::new(ManualClock::default());
        let session = session(&clock, Duration::from_secs(9));
        session.end_with_lease();
        assert!(!session.lose_if_lease_ended());
        clock.advance(Duration::from_secs(9));
        session.extend(clock.now() + Duration::from_secs(9));
        assert_eq!(session.state(), SessionState::Lost(LostReason::LeaseEnded));
    }

    #[test]
    fn a_response_to_an_older_request_keeps_the_lease() {
        let clock = Arc::new(ManualClock::default());
        let session = session(&clock, Duration::from_secs(9));
        session.extend(clock.now() + Duration::from_secs(3));
        assert_eq!(session.remaining(), Some(Duration::from_secs(9)));
    }
}
