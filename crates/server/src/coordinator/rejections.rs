//! Handles the reports in which resources say which writes they have accepted and rejected, and the requests that list these
//! writes.
//!
//! The leader sums up the reports in memory, and copies the sums to the log from time to time, so that the next leader has
//! them. The reports are only for display and alerts, so the leader accepts them without confirming its leadership.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::command::{Command, RecordReports};
use palisade_core::ids::{LockName, WallTime};
use palisade_proto::convert::{BadArgument, rejections as convert};
use palisade_proto::v1::{self, response};
use palisade_raft::{LoadLevel, Proposal};

use super::{Call, Coordinator};
use crate::rejections::Now;

/// Minimum time between two log entries with reports.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Copies the changed sums to the log, and never returns. If a proposal fails, the log is overloaded, or not all changes
    /// fit into one entry, the remaining changes go into the next entry.
    pub(crate) async fn record_reports(self: Arc<Self>) {
        loop {
            self.leader.rejections.reported.notified().await;
            while let Some(record) = self.unrecorded_reports() {
                if self.replica.load_level() == LoadLevel::Normal {
                    let _ = self.replica.propose(Command::RecordReports(record)).await;
                }
                tokio::time::sleep(RECORD_INTERVAL).await;
            }
        }
    }

    fn unrecorded_reports(&self) -> Option<RecordReports> {
        let epoch = self.serving()?.epoch;
        let changes = self.replica.read(|table| self.leader.rejections.changes_since(table.reports()))?;
        Some(RecordReports { epoch, changes })
    }

    pub(crate) fn wall_time(&self) -> WallTime {
        WallTime(self.host.clock.wall_micros())
    }
}

impl Call<'_> {
    pub(crate) fn report_rejections(&self, request: &v1::ReportRejectionsRequest) -> Option<Proposal> {
        let report = match convert::report_from(request, self.coordinator.wall_time()) {
            Ok(report) => report,
            Err(bad) => return self.fail(bad),
        };
        let now = Now { moment: self.coordinator.host.clock.now(), wall: self.coordinator.wall_time() };
        let Coordinator { replica, leader, metrics, .. } = &**self.coordinator;
        replica.read(|table| leader.rejections.report(now, report, table.history(), metrics));
        self.answer(response::Result::ReportRejections(v1::ReportRejectionsResponse {}))
    }

    pub(crate) fn list_writes(&self, request: &v1::ListWritesRequest) -> Option<Proposal> {
        let (since, limit) = (WallTime(request.since_us), convert::list_limit(request.limit));
        match LockName::new(&request.lock) {
            Ok(lock) => self.read_list(move |coordinator, _| {
                let mut list = coordinator.leader.rejections.list_writes(&lock, since, limit);
                list.writes = super::lists::page(list.writes, &mut list.more);
                response::Result::ListWrites(list)
            }),
            Err(bad) => self.fail(BadArgument::from(bad)),
        }
    }

    pub(crate) fn list_rejections(&self, request: &v1::ListRejectionsRequest) -> Option<Proposal> {
        let rights = self.rights();
        match convert::list_rejections(request) {
            Ok(list) => self.read_list(move |coordinator, _| {
                let mut list = coordinator.leader.rejections.list(&list, &rights, coordinator.wall_time());
                list.rejections = super::lists::page(list.rejections, &mut list.more);
                response::Result::ListRejections(list)
            }),
            Err(bad) => self.fail(bad),
        }
    }
}
