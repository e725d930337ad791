//! Deadlines that holders set themselves (`docs/internals/spec.md`, section 4): the maximum hold time (`hold_max`) and the progress
//! timeout.
//!
//! The client sends a first progress report as soon as it has the grant. `hold_max` starts when the leader receives this report.
//! The progress timeout starts again with each report. The first report itself must arrive within the shorter of the two times,
//! counted from the grant.
//!
//! The holder counts the same deadlines from the time at which it *sent* the reports. So it considers its hold ended before the
//! leader does.
//!
//! A pause of the leader extends the time for the next report, because the leader could not receive one meanwhile. It doesn't
//! extend `hold_max`.

use std::time::Duration;

use palisade_core::command::{EndOverdue, MissedDeadline};
use palisade_core::ids::{AcquisitionId, LogIndex};
use palisade_core::session::{AcquisitionState, ProgressReports};
use palisade_core::table::LockTable;
use palisade_host::Moment;

use super::requests::PENDING_MAX;
use super::timers::{Deadline, Key, PendingCount};
use super::{LeaseClock, PendingActivity};

/// The timers of an acquisition that holds locks and has a `hold_max`, a progress timeout, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Holder {
    /// The log entry that granted the acquisition.
    pub(super) grant: LogIndex,
    /// The maximum hold time, including the maximum clock drift. `None` if the holder has set none.
    hold_max: Option<Duration>,
    /// The log entries of the first and the last report, as copied from the lock table.
    reports: ProgressReports,
    /// The end of `hold_max`. `None` before the first progress report.
    hold_max_end: Option<Moment>,
    /// The deadline for the next report. `None` if the holder has reported and has no progress timeout.
    report: Option<Deadline>,
    /// The value that `report.at` had before the last report was applied.
    ///
    /// `update_holder` doesn't know when a report was received, so it counts the new deadline from the time of applying, which is
    /// too late. `report_committed` corrects this. `Deadline::renew` never moves a deadline back, so `report_committed` first
    /// restores this value, and then renews from the time of receipt.
    previous_deadline: Moment,
    /// The number of reports that aren't in the log yet. They delay the deadline of `report`, but not `hold_max_end`.
    pending: PendingCount,
    /// The time of this holder's entry in the queue of timers.
    pub(super) check_at: Moment,
}

impl Holder {
    /// Returns the earlier deadline. There is always at least one.
    fn next(&self) -> Option<Moment> {
        let report = self.report.as_ref().map(|deadline| deadline.at);
        [self.hold_max_end, report].into_iter().flatten().min()
    }

    /// Returns when the holder must be checked next. While a report is pending, this can be later than its deadline.
    fn next_check(&self, now: Moment) -> Moment {
        let report = self.report.as_ref().map(|deadline| self.pending.next_check(deadline.at, now));
        [self.hold_max_end, report].into_iter().flatten().min().unwrap_or(now)
    }

    /// Returns the deadline that has passed, if any. A missed progress deadline names the last applied report. If a newer report
    /// gets into the log before the `EndOverdue` command, the lock table sees the difference and lets the hold continue.
    fn overdue(&self, now: Moment) -> Option<MissedDeadline> {
        if self.hold_max_end.is_some_and(|at| at <= now) {
            return Some(MissedDeadline::HoldMax);
        }
        let report = self.report.as_ref().map(|deadline| self.pending.next_check(deadline.at, now));
        let late = report.is_some_and(|at| at <= now);
        late.then_some(MissedDeadline::Progress { report: self.reports.last })
    }
}

impl LeaseClock {
    /// Starts the deadlines of a holder, if it has any. `hold_max` continues after a change of leader. The time for the next
    /// report starts again, because a report may have been lost while there was no leader.
    pub(super) fn start_holder(&mut self, now: Moment, id: AcquisitionId, table: &LockTable) {
        let Some((acquisition, grant, reports)) = holding(table, id) else { return };
        let options = &acquisition.options;
        let with_drift = |time: Option<_>| time.map(Self::with_drift);
        let (hold_max, progress_timeout) =
            (with_drift(options.hold_max), with_drift(options.progress_timeout));
        let report = match reports.last {
            Some(_) => progress_timeout,
            None => hold_max.into_iter().chain(progress_timeout).min(),
        };
        let first_report = reports.first.map(|index| self.applied_times.applied_by(index, now));
        let hold_max_end = first_report.zip(hold_max).map(|(started, length)| started + length);
        let report = report.map(|length| Deadline::new(now, length));
        if hold_max_end.is_none() && report.is_none() {
            return;
        }
        let pending = PendingCount::default();
        let mut holder = Holder {
            grant,
            hold_max,
            reports,
            hold_max_end,
            report,
            previous_deadline: now,
            pending,
            check_at: now,
        };
        holder.check_at = holder.next_check(now);
        self.timers.insert_holder(id, holder);
    }

    /// Adjusts the deadlines after a report, or after a change of what the acquisition holds. A report counts from now,
    /// until `report_committed` corrects this to its receipt.
    pub(super) fn update_holder(&mut self, now: Moment, id: AcquisitionId, table: &LockTable) {
        if !self.timers.holders.contains_key(&id) {
            return;
        }
        let Some((acquisition, _, reports)) = holding(table, id) else {
            return self.timers.forget_holder(id);
        };
        let progress_timeout = acquisition.options.progress_timeout.map(Self::with_drift);
        let Some(holder) = self.timers.holders.get_mut(&id) else { return };
        if reports == holder.reports {
            return;
        }
        holder.previous_deadline = holder.report.as_ref().map_or(now, |deadline| deadline.at);
        holder.report = progress_timeout.map(|length| Deadline::new(now, length));
        if holder.reports.first.is_none() {
            holder.hold_max_end = holder.hold_max.map(|length| now + length);
        }
        holder.reports = reports;
    }

    /// Like `begin_activity`, for a progress report. It also delays the deadline of the holder's next report.
    pub(super) fn begin_report(&mut self, id: AcquisitionId, received: Moment) -> Option<PendingActivity> {
        let mut activity = self.begin_activity(id.session, received)?;
        if let Some(holder) = self.timers.holders.get_mut(&id) {
            holder.pending.add(received + PENDING_MAX);
            activity.report_for = Some(id);
        }
        Some(activity)
    }

    /// Corrects the holder's deadlines after its report was committed as the entry `index`, so that they count from the receipt
    /// of the report. Does nothing if `activity` isn't a progress report, or if that entry isn't the holder's last report.
    pub(super) fn report_committed(&mut self, activity: &PendingActivity, index: LogIndex) {
        let (Some(id), received) = (activity.report_for, activity.received) else { return };
        let Some(holder) = self.timers.holders.get_mut(&id) else { return };
        if holder.reports.last != Some(index) {
            return;
        }
        if let Some(deadline) = &mut holder.report {
            deadline.at = holder.previous_deadline;
            deadline.renew(received);
        }
        if holder.reports.first == Some(index) {
            holder.hold_max_end = holder.hold_max.map(|length| received + length);
        }
    }

    /// Notes that a report is no longer pending.
    pub(super) fn end_report(&mut self, id: AcquisitionId) {
        let Some(holder) = self.timers.holders.get_mut(&id) else { return };
        holder.pending.remove();
        if !holder.pending.is_zero() {
            return;
        }
        if let Some(check_at) = holder.next().filter(|next| *next < holder.check_at) {
            self.timers.move_to(Key::Holder(id), check_at);
        }
    }

    /// Returns the command that ends the hold, if the holder has missed a deadline. Otherwise returns `Err` with the time of the
    /// next check, or `Err(None)` if the acquisition has no timer.
    pub(super) fn overdue(
        &self,
        now: Moment,
        epoch: LogIndex,
        acquisition: AcquisitionId,
    ) -> Result<EndOverdue, Option<Moment>> {
        let holder = self.timers.holders.get(&acquisition).ok_or(None)?;
        let missed = holder.overdue(now).ok_or(Some(holder.next_check(now)))?;
        Ok(EndOverdue { epoch, acquisition, grant: holder.grant, missed })
    }

    /// Extends the time for the next report after this node was paused, because it could not receive reports.
    pub(super) fn extend_reports(&mut self, now: Moment, gap: Duration) {
        for deadline in self.timers.holders.values_mut().filter_map(|holder| holder.report.as_mut()) {
            deadline.extend(now, gap);
        }
    }
}

/// Returns an acquisition that holds locks, with its grant and its progress reports.
fn holding(
    table: &LockTable,
    id: AcquisitionId,
) -> Option<(&palisade_core::session::Acquisition, LogIndex, ProgressReports)> {
    let acquisition = table.session(id.session)?.acquisitions.get_full(id.number)?;
    match &acquisition.state {
        AcquisitionState::Holding { grant, reports, .. } => Some((acquisition, *grant, *reports)),
        AcquisitionState::Waiting => None,
    }
}
