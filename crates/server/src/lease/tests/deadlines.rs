//! Tests of the deadlines that holders set themselves.

use std::time::Duration;

use palisade_core::command::{
    Acquire, AcquirePart, Command, EndOverdue, HoldOptions, LockDelay, MissedDeadline, Release,
    ReportProgress, Wait,
};
use palisade_core::ids::{AcquisitionId, LogIndex, Millis, RequestNumber, SessionId, Slot};
use palisade_core::mode::Mode;
use palisade_core::reply::{Applied, Reply};
use palisade_core::token::Token;

use super::super::PendingActivity;
use super::{Leader, MILLISECOND, lock};

const SECOND: Duration = Duration::from_secs(1);

/// A holder whose session doesn't expire during the test.
struct Holder {
    id: AcquisitionId,
    token: Token,
}

/// Returns options with these deadlines, in seconds.
fn options(hold_max: Option<u64>, progress_timeout: Option<u64>) -> HoldOptions {
    let seconds = |time: Option<u64>| time.map(|seconds| Millis(seconds * 1_000));
    HoldOptions {
        hold_max: seconds(hold_max),
        progress_timeout: seconds(progress_timeout),
        ..HoldOptions::default()
    }
}

/// Adds the maximum clock drift.
fn with_drift(seconds: u64) -> Duration {
    Duration::from_millis(seconds * 1_010)
}

impl Leader {
    fn request(&mut self, session: SessionId, number: u64, mode: Mode, options: HoldOptions) -> Reply {
        let part = AcquirePart {
            lock: lock(),
            mode,
            capacity: 1,
            slots: 1,
            delay: LockDelay::Explicit(Millis(15_000)),
            fenced_by: Vec::new(),
        };
        let acquire = Acquire {
            session,
            number: Some(RequestNumber(number)),
            first_incomplete: RequestNumber(0),
            parts: vec![part],
            wait: Wait::Unlimited,
            task: None,
            options,
        };
        self.apply(Command::Acquire(acquire)).reply
    }

    /// Opens a session, and acquires the lock with these options.
    fn new_holder(&mut self, options: HoldOptions) -> Holder {
        let session = self.open_with(Duration::from_secs(86_400));
        // Before its first keepalive, the session would expire after a minute.
        assert!(self.renew(session, self.now));
        let reply = self.request(session, 1, Mode::Exclusive, options);
        let Reply::Granted(grant) = reply else { panic!("{reply:?}") };
        Holder { id: grant.acquisition, token: grant.parts[0].token }
    }

    /// Receives a report. It is pending until `commit_report`.
    fn receive_report(&mut self, holder: &Holder) -> PendingActivity {
        let report = ReportProgress { acquisition: holder.id, token: holder.token, number: 0 };
        let activity =
            self.clock.begin_request(holder.id.session, &Command::ReportProgress(report), self.now);
        activity.expect("the session is not expiring")
    }

    /// Commits a report. Another report with the same `number` counts as a copy of it, unless the number is 0.
    fn commit_report(&mut self, holder: &Holder, activity: PendingActivity, number: u64) -> Applied {
        let (acquisition, token) = (holder.id, holder.token);
        let applied = self.apply(Command::ReportProgress(ReportProgress { acquisition, token, number }));
        let index = self.table.header().applied;
        self.clock.end_request(activity, Some(index));
        applied
    }

    /// Returns the commands that end overdue holders. Keeps all sessions alive.
    fn overdue(&mut self) -> Vec<EndOverdue> {
        let sessions: Vec<_> = self.table.sessions().map(|(id, _)| id).collect();
        for session in sessions {
            self.renew(session, self.now);
        }
        let due = self.due();
        let overdue = due.into_iter().filter_map(|command| match command {
            Command::EndOverdue(end) => Some(end),
            _ => None,
        });
        overdue.collect()
    }

    /// Moves the time to `at`. Checks that no holder is overdue 1 ms before, and that exactly one has `missed` its deadline at
    /// `at`. Returns the command that ends its hold.
    fn assert_overdue_at(&mut self, at: palisade_host::Moment, missed: MissedDeadline) -> EndOverdue {
        self.now = at - MILLISECOND;
        assert_eq!(self.overdue(), []);
        self.now = at;
        let due = self.overdue();
        assert_eq!(due.iter().map(|end| end.missed).collect::<Vec<_>>(), [missed]);
        due[0].clone()
    }

    /// Applies the command. Returns whether it ended a hold.
    fn ends_hold(&mut self, end: EndOverdue) -> bool {
        let held = self.table.counts().held;
        let command = Command::EndOverdue(end);
        self.apply(command.clone());
        self.clock.committed(self.now, &command);
        self.table.counts().held < held
    }
}

#[test]
fn without_a_report_the_shorter_deadline_counts_from_the_grant() {
    for (hold_max, progress_timeout, shorter) in
        [(Some(60), Some(5), 5), (Some(5), Some(60), 5), (Some(7), None, 7), (None, Some(9), 9)]
    {
        let mut leader = Leader::ready();
        let holder = leader.new_holder(options(hold_max, progress_timeout));
        let granted = leader.now;
        let end = leader
            .assert_overdue_at(granted + with_drift(shorter), MissedDeadline::Progress { report: None });
        assert_eq!((end.acquisition, end.grant), (holder.id, LogIndex(holder.token.get())));
        assert!(leader.ends_hold(end), "{hold_max:?} {progress_timeout:?}");
        leader.advance(Duration::from_secs(600));
        assert_eq!(leader.overdue(), [], "the holder no longer has a timer");
    }
}

#[test]
fn the_progress_timeout_counts_from_the_last_report() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(None, Some(5)));
    leader.advance(4 * SECOND);
    let received = leader.now;
    let activity = leader.receive_report(&holder);
    leader.advance(3 * SECOND);
    leader.commit_report(&holder, activity, 0);
    let report = Some(leader.table.header().applied);
    let end = leader.assert_overdue_at(received + with_drift(5), MissedDeadline::Progress { report });
    assert!(leader.ends_hold(end));
}

#[test]
fn the_maximum_hold_time_counts_from_the_first_report() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(Some(20), Some(5)));
    let activity = leader.receive_report(&holder);
    let received = leader.now;
    leader.advance(SECOND);
    leader.commit_report(&holder, activity, 0);
    for _ in 0..6 {
        leader.advance(3 * SECOND);
        assert_eq!(leader.overdue(), []);
        let activity = leader.receive_report(&holder);
        leader.commit_report(&holder, activity, 0);
    }
    let end = leader.assert_overdue_at(received + with_drift(20), MissedDeadline::HoldMax);
    // A report after the maximum hold time doesn't help.
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 0);
    assert!(leader.ends_hold(end));
}

#[test]
fn a_pending_report_delays_the_end_of_the_hold() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(None, Some(5)));
    leader.advance(with_drift(5) - MILLISECOND);
    let activity = leader.receive_report(&holder);
    leader.advance(3 * SECOND);
    assert_eq!(leader.overdue(), []);
    // The report wasn't committed.
    leader.clock.end_activity(activity);
    let due = leader.overdue();
    assert_eq!(due.len(), 1);
    // The `EndOverdue` command is proposed now. A report that comes before it in the log cancels it, and starts the timeout
    // again.
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 0);
    let (last, report) = (leader.now, Some(leader.table.header().applied));
    assert!(!leader.ends_hold(due[0].clone()));
    assert_eq!(leader.overdue(), []);
    leader.assert_overdue_at(last + with_drift(5), MissedDeadline::Progress { report });
}

#[test]
fn a_repeated_report_extends_nothing() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(None, Some(5)));
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 1);
    let (first, report) = (leader.now, Some(leader.table.header().applied));
    leader.advance(4 * SECOND);
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 1);
    leader.assert_overdue_at(first + with_drift(5), MissedDeadline::Progress { report });
}

#[test]
fn a_new_leader_restarts_the_progress_timeout() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(Some(20), Some(5)));
    leader.advance(4 * SECOND);
    leader.lead(2);
    let second = leader.now;
    leader.advance(4 * SECOND);
    assert_eq!(leader.overdue(), []);
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 0);
    let report = Some(leader.table.header().applied);
    leader.advance(SECOND);
    leader.lead(3);
    let third = leader.now;
    assert!(third > second);
    let end = leader.assert_overdue_at(third + with_drift(5), MissedDeadline::Progress { report });
    leader.lead(4);
    assert!(!leader.ends_hold(end), "a command of an earlier leader has no effect");
}

#[test]
fn a_new_leader_continues_the_maximum_hold_time() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(Some(20), None));
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 0);
    let received = leader.now;
    leader.advance(15 * SECOND);
    leader.lead(2);
    leader.assert_overdue_at(received + with_drift(20), MissedDeadline::HoldMax);
}

#[test]
fn a_pause_extends_only_the_progress_timeout() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(Some(20), Some(5)));
    let activity = leader.receive_report(&holder);
    leader.commit_report(&holder, activity, 0);
    let (first, report) = (leader.now, Some(leader.table.header().applied));
    leader.advance(6 * SECOND);
    leader.clock.paused(leader.now, 4 * SECOND);
    assert_eq!(leader.overdue(), []);
    leader.assert_overdue_at(first + with_drift(5) + 4 * SECOND, MissedDeadline::Progress { report });
    // Pauses also extend the time for the next reports, but the maximum hold time still ends after 20 s.
    for _ in 0..2 {
        let activity = leader.receive_report(&holder);
        leader.commit_report(&holder, activity, 0);
        leader.advance(5 * SECOND);
        leader.clock.paused(leader.now, 5 * SECOND);
    }
    leader.now = first + with_drift(20);
    assert_eq!(leader.overdue().iter().map(|end| end.missed).collect::<Vec<_>>(), [MissedDeadline::HoldMax]);
}

#[test]
fn a_released_lock_is_never_overdue() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(Some(20), Some(5)));
    let (acquisition, token) = (holder.id, holder.token);
    leader.apply(Command::Release(Release { acquisition, part: None, token }));
    leader.advance(Duration::from_secs(60));
    assert_eq!(leader.overdue(), []);
    assert_eq!(leader.table.counts().held, 0);
}

#[test]
fn deadlines_start_with_the_grant() {
    let mut leader = Leader::ready();
    let first = leader.new_holder(HoldOptions::default());
    // A second acquisition of the same session waits for the lock.
    let waiter = leader.request(first.id.session, 2, Mode::Exclusive, options(None, Some(5)));
    assert!(matches!(waiter, Reply::Queued { .. }), "{waiter:?}");
    leader.advance(Duration::from_secs(60));
    assert_eq!(leader.overdue(), []);
    let (acquisition, token) = (first.id, first.token);
    leader.apply(Command::Release(Release { acquisition, part: Some((lock(), Some(Slot(0)))), token }));
    let granted = leader.now;
    let end = leader.assert_overdue_at(granted + with_drift(5), MissedDeadline::Progress { report: None });
    assert_eq!(end.acquisition.number, RequestNumber(2));
}

#[test]
fn a_pending_command_is_repeated_after_failure_or_timeout() {
    let mut leader = Leader::ready();
    leader.new_holder(options(None, Some(5)));
    leader.advance(with_drift(5));
    let first = leader.overdue();
    assert_eq!((first.len(), leader.overdue().len()), (1, 0));
    // A failed command is due again after 50 ms, and one without a result after 5 s.
    leader.clock.failed(leader.now, &Command::EndOverdue(first[0].clone()));
    leader.advance(Duration::from_millis(50));
    assert_eq!(leader.overdue(), first);
    leader.advance(Duration::from_secs(5));
    assert_eq!(leader.overdue(), first);
}

#[test]
fn a_failure_in_an_earlier_epoch_repeats_no_command() {
    let mut leader = Leader::ready();
    leader.new_holder(options(None, Some(5)));
    leader.advance(with_drift(5));
    let old = Command::EndOverdue(leader.overdue().remove(0));
    leader.lead(2);
    leader.advance(with_drift(5));
    assert_eq!(leader.overdue().len(), 1);
    leader.clock.failed(leader.now, &old);
    leader.advance(SECOND);
    assert_eq!(leader.overdue(), []);
}

#[test]
fn a_report_of_unknown_outcome_starts_hold_max_when_applied() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(Some(20), None));
    let activity = leader.receive_report(&holder);
    leader.clock.end_request(activity, None);
    leader.advance(SECOND);
    leader.apply(Command::ReportProgress(ReportProgress {
        acquisition: holder.id,
        token: holder.token,
        number: 0,
    }));
    leader.assert_overdue_at(leader.now + with_drift(20), MissedDeadline::HoldMax);
}

#[test]
fn a_failed_report_leaves_the_timer_at_the_deadline() {
    let mut leader = Leader::ready();
    let holder = leader.new_holder(options(None, Some(5)));
    let activity = leader.receive_report(&holder);
    leader.clock.end_request(activity, None);
    assert_eq!(leader.clock.timers.next(), Some(leader.now + with_drift(5)));
}
