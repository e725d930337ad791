//! Handles the reports in which resources say which writes they have accepted and rejected, and the requests that list these
//! writes.
//!
//! The leader sums up the reports in memory, and `tasks/reports.rs` copies the sums to the log. The reports are
//! only for display and alerts, so the leader accepts them without confirming its leadership.

use palisade_core::ids::{LockName, WallTime};
use palisade_proto::convert::{BadArgument, rejections as convert};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::{Call, Coordinator};
use crate::monitoring::rejections::Now;

impl Call<'_> {
    pub(crate) fn report_rejections(&self, request: &v1::ReportRejectionsRequest) -> Option<Proposal> {
        let Coordinator { state, leader, .. } = &**self.coordinator;
        let report = match convert::report_from(request, state.wall_time()) {
            Ok(report) => report,
            Err(bad) => return self.fail(bad),
        };
        let now = Now { moment: state.host.clock.now(), wall: state.wall_time() };
        state.replica.read(|table| leader.rejections.report(now, report, table.history(), &state.metrics));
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
                let mut list =
                    coordinator.leader.rejections.list(&list, &rights, coordinator.state.wall_time());
                list.rejections = super::lists::page(list.rejections, &mut list.more);
                response::Result::ListRejections(list)
            }),
            Err(bad) => self.fail(bad),
        }
    }
}
