//! Decides what a request or a keepalive does to the lease of its session.
//!
//! The coordinator calls `begin_…` when a message arrives, and `end_…` when it has the result. Any other event can come in
//! between. These functions make all decisions about that, so that `tests/search` can try them in every order.

use std::time::Duration;

use palisade_core::command::Command;
use palisade_core::ids::{AcquisitionId, LogIndex, SessionId};
use palisade_host::Moment;

use super::LeaseClock;
use super::timers::Key;

/// A pending request or keepalive delays the expiry of its session for at most this time. Afterwards, the expiry is proposed
/// anyway. If the request still gets into the log before the expiry, the lock table ignores the expiry.
pub(super) const PENDING_MAX: Duration = Duration::from_secs(10);

/// A request or keepalive that the leader has received, but not yet committed or confirmed. It delays the expiry of its session
/// until it is ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the session expires late if the activity is never ended"]
pub(crate) struct PendingActivity {
    session: SessionId,
    pub(super) received: Moment,
    /// The lease epoch in which the activity began. If this node is elected again, it creates new timers, whose counts of pending
    /// activity don't include this one. `end_activity` must not decrement them then.
    epoch: Option<LogIndex>,
    /// If the request is a progress report: the acquisition that it is for.
    pub(super) report_for: Option<AcquisitionId>,
}

/// What must happen before a keepalive may be confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// A majority confirms that this node still leads.
    Leadership,
    /// The keepalive is also committed, because its lease is long.
    LogEntry,
}

impl LeaseClock {
    /// Accepts a command of a session. Returns `None` if the session's expiry has been proposed. The command must not be
    /// proposed then.
    pub(crate) fn begin_request(
        &mut self,
        session: SessionId,
        command: &Command,
        received: Moment,
    ) -> Option<PendingActivity> {
        match command {
            Command::ReportProgress(report) => self.begin_report(report.acquisition, received),
            _ => self.begin_activity(session, received),
        }
    }

    /// Ends a request. `entry` is its place in the log, or `None` if it has failed or its outcome is unknown. The lease needs no
    /// change, because `applied` has renewed it.
    pub(crate) fn end_request(&mut self, activity: PendingActivity, entry: Option<LogIndex>) {
        if let Some(index) = entry {
            self.report_committed(&activity, index);
        }
        self.end_activity(activity);
    }

    /// Accepts a keepalive. Returns `None` if the session has ended, or if its expiry has been proposed.
    pub(crate) fn begin_keepalive(
        &mut self,
        session: SessionId,
        received: Moment,
    ) -> Option<(PendingActivity, Proof)> {
        self.deadline(session)?;
        let activity = self.begin_activity(session, received)?;
        Some((activity, if self.is_kept_in_log(session) { Proof::LogEntry } else { Proof::Leadership }))
    }

    /// Ends a keepalive that has its [`Proof`]. Returns whether the client may be told that its lease is renewed. The new lease
    /// counts from the receipt of the keepalive.
    pub(crate) fn confirm_keepalive(&mut self, activity: PendingActivity) -> bool {
        let is_renewed = activity.epoch == self.epoch && self.can_confirm(activity.session);
        if let Some(lease) = self.timers.sessions.get_mut(&activity.session).filter(|_| is_renewed) {
            lease.renew(activity.received);
        }
        self.end_activity(activity);
        is_renewed
    }

    /// Returns whether a pending keepalive of the session may still be confirmed. It delays the expiry for at most `PENDING_MAX`,
    /// so a slow one can outlast the proposal of the expiry. For a lease that is kept in the log, the order of the entries decides.
    fn can_confirm(&self, session: SessionId) -> bool {
        self.timers
            .sessions
            .get(&session)
            .is_some_and(|lease| lease.expiring.is_none() || self.is_kept_in_log(session))
    }

    /// Delays the expiry of a session for at most [`PENDING_MAX`]. Returns `None` if the expiry has been proposed already.
    pub(super) fn begin_activity(&mut self, session: SessionId, received: Moment) -> Option<PendingActivity> {
        if let Some(lease) = self.timers.sessions.get_mut(&session) {
            if lease.expiring.is_some() {
                return None;
            }
            // The client is alive and may know its grants, so they need their lock-delay.
            lease.unnotified.clear();
            lease.pending.add(received + PENDING_MAX);
        }
        Some(PendingActivity { session, received, epoch: self.epoch, report_for: None })
    }

    /// Notes that a request or keepalive is no longer pending, and renews nothing.
    pub(crate) fn end_activity(&mut self, activity: PendingActivity) {
        if activity.epoch != self.epoch {
            return;
        }
        if let Some(acquisition) = activity.report_for {
            self.end_report(acquisition);
        }
        let Some(lease) = self.timers.sessions.get_mut(&activity.session) else { return };
        lease.pending.remove();
        // If the deadline passed while activity was pending, `due` has postponed the session's timer by up to `PENDING_MAX`.
        // Nothing is pending any more, so move the timer back to the deadline.
        if lease.pending.is_zero() && lease.expiring.is_none() && lease.check_at > lease.deadline.at {
            let deadline = lease.deadline.at;
            self.timers.move_to(Key::Session(activity.session), deadline);
        }
    }
}
