//! Reports to the cluster which writes a resource has rejected and accepted, so that admins see which holders are stale.
//!
//! No write waits for a report. The resource counts its rejections, and the reporter takes the counts at most once a second. If
//! a report fails, its counts are added to the next one. If only the response was lost, they count twice.

use std::fmt;
use std::time::Duration;

use palisade_core::ids::{Millis, ResourceName};
use palisade_core::rejections::Rejections;
use palisade_host::Moment;
use palisade_proto::convert::rejections::{Report, report};
use palisade_proto::v1;

use crate::client::Client;
use crate::error::CallError;
use crate::floor_watch::Task;
use crate::spec::millis;
use crate::wire::call;

/// Time between two reports of one reporter.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The same while nothing is rejected. Otherwise a few healthy resources would use up the reports that their address may send.
const ACCEPTED_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the rejected writes of one resource, until it is dropped.
pub struct RejectionReporter {
    _task: Task,
}

impl fmt::Debug for RejectionReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RejectionReporter").finish_non_exhaustive()
    }
}

impl Client {
    /// Reports writes that a resource rejected. `ago` is the time since the last of them. The reports are only for admins: the
    /// cluster doesn't end any hold because of them.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn report_rejections(
        &self,
        resource: &ResourceName,
        rejections: Rejections,
        ago: Duration,
    ) -> Result<(), CallError> {
        let ago = Millis(millis(ago));
        let request = report(Report { resource: resource.clone(), rejections, ago });
        call!(self, ReportRejections, request).map(drop)
    }

    /// Reports rejected writes at most once a second, until the reporter is dropped. `take` returns the rejections since it was
    /// last called. `FenceStats::take_rejections` of `palisade-fence` does that. Accepted writes are reported every 5 s.
    pub fn rejection_reporter(
        &self,
        resource: ResourceName,
        take: impl Fn() -> Rejections + Send + 'static,
    ) -> RejectionReporter {
        let task = self.handle.runtime.spawn(run(self.clone(), resource, take));
        RejectionReporter { _task: Task(task.abort_handle()) }
    }

    /// Lists stale holders whose writes were rejected, the latest first.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_rejections(
        &self,
        request: v1::ListRejectionsRequest,
    ) -> Result<v1::ListRejectionsResponse, CallError> {
        call!(self, ListRejections, request)
    }

    /// Lists the writes under a lock that resources have accepted and reported, the latest first.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_writes(
        &self,
        request: v1::ListWritesRequest,
    ) -> Result<v1::ListWritesResponse, CallError> {
        call!(self, ListWrites, request)
    }
}

async fn run(client: Client, resource: ResourceName, take: impl Fn() -> Rejections + Send) {
    let now = || client.handle.host.clock.now();
    let mut unreported = Unreported::default();
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        unreported.add(take(), now());
        let Some((rejections, ago)) = unreported.next(now()) else { continue };
        match client.report_rejections(&resource, rejections, ago).await {
            Ok(()) => unreported.clear(now()),
            // The cluster would refuse the same report again.
            Err(CallError::Refused { name, message }) => {
                tracing::warn!(%resource, name, message, "dropped a report of rejected writes, because the cluster refused it");
                unreported.clear(now());
            }
            Err(CallError::Unavailable { last }) => {
                tracing::debug!(%resource, last, "could not report rejected writes; trying again");
            }
            Err(CallError::SessionLost(_) | CallError::ClientClosed) => return,
        }
    }
}

/// Rejections that the cluster hasn't received yet. [`Rejections`] limits their number.
#[derive(Default)]
struct Unreported {
    rejections: Rejections,
    /// When the last of them was taken. `None` if there are none.
    last: Option<Moment>,
    /// When the previous report was sent. `None` before the first one.
    reported: Option<Moment>,
}

impl Unreported {
    fn add(&mut self, new: Rejections, now: Moment) {
        if !new.is_empty() {
            self.last = Some(now);
        }
        self.rejections.add(new);
    }

    /// Returns the next report, and the time since the last rejection in it. `None` if there is nothing to report.
    fn next(&self, now: Moment) -> Option<(Rejections, Duration)> {
        let is_due = self.reported.is_none_or(|reported| now.since(reported) >= ACCEPTED_INTERVAL);
        let last = self.last.or((is_due && !self.rejections.accepted.is_empty()).then_some(now))?;
        Some((self.rejections.clone(), now.since(last)))
    }

    fn clear(&mut self, now: Moment) {
        *self = Self { reported: Some(now), ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{LockName, Slot, WallTime};
    use palisade_core::rejections::{Reason, Writer, Writes};
    use palisade_core::token::Token;

    use super::*;

    fn rejections(count: u64) -> Rejections {
        let mut rejections = Rejections::default();
        if count > 0 {
            rejections.add_other(Reason::Forged, count);
        }
        rejections
    }

    #[test]
    fn accepted_writes_wait_for_their_interval_or_a_rejection() {
        let at = |seconds| Moment::from_nanos(1) + Duration::from_secs(seconds);
        let (lock, token) = (LockName::new("a").unwrap(), Token::new(7).unwrap());
        let mut written = Rejections::default();
        written.add_accepted(Writer { lock, slot: Slot(0), token, client: None }, Writes::one(WallTime(1)));
        let mut unreported = Unreported::default();
        unreported.clear(at(0));
        unreported.add(written.clone(), at(1));
        assert_eq!([4, 5].map(|second| unreported.next(at(second))), [None, Some((written, Duration::ZERO))]);
        unreported.add(rejections(1), at(2));
        assert!(unreported.next(at(2)).is_some_and(|(report, _)| report.accepted.len() == 1));
    }

    #[test]
    fn a_failed_report_is_added_to_the_next_one() {
        let at = |seconds| Moment::from_nanos(1) + Duration::from_secs(seconds);
        let mut unreported = Unreported::default();
        unreported.add(rejections(0), at(1));
        assert_eq!(unreported.next(at(1)), None, "nothing was rejected");
        unreported.add(rejections(2), at(2));
        assert_eq!(unreported.next(at(2)), Some((rejections(2), Duration::ZERO)));
        unreported.add(rejections(3), at(5));
        unreported.add(rejections(0), at(9));
        assert_eq!(unreported.next(at(9)), Some((rejections(5), Duration::from_secs(4))));
        unreported.clear(at(9));
        assert_eq!(unreported.next(at(10)), None);
    }
}
