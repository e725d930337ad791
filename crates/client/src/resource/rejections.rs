//! Reports to the cluster which writes a resource has rejected and accepted, so that admins see which holders are stale.
//!
//! Reports are sent in the background, so they never delay a write. The resource (the storage or service that checks tokens)
//! counts its writes, and a `RejectionReporter` collects the counts once a second. If the cluster is unavailable, the counts
//! are added to the next report. If the failed report did arrive and only its response was lost, its writes are counted twice.

use std::fmt;
use std::time::Duration;

use palisade_core::ids::{Millis, ResourceName};
use palisade_core::rejections::Rejections;
use palisade_host::Moment;
use palisade_proto::convert::rejections::{Report, report};
use palisade_proto::v1;

use crate::client::Client;
use crate::connection::wire::call;
use crate::driver::spec::millis;
use crate::error::CallError;
use crate::resource::floor_watch::Task;

/// Shortest time between two reports of one reporter.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A report that has only accepted writes is sent at least this long after the previous report. A node limits the reports per
/// second from one IP address. With a shorter interval, resources that share an address could use up that limit in normal use.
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

    /// Starts a task that reports rejected writes at most once a second, until the reporter is dropped. While nothing is
    /// rejected, it reports accepted writes every 5 s.
    ///
    /// `take` must return the counts since its previous call. You can use `FenceStats::take_rejections` of `palisade-fence` for
    /// it.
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

    /// Lists the late writes that resources have accepted, the jobs that ran twice for a key, and the pauses that cost a lock.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_incident_details(
        &self,
        request: v1::ListIncidentDetailsRequest,
    ) -> Result<v1::ListIncidentDetailsResponse, CallError> {
        call!(self, ListIncidentDetails, request)
    }
}

async fn run(client: Client, resource: ResourceName, take: impl Fn() -> Rejections + Send) {
    let now = || client.handle.host.clock.now();
    let mut unreported = Unreported::default();
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        unreported.add(take(), now());
        let Some((rejections, ago)) = unreported.due_report(now()) else { continue };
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

/// The counts of rejected and accepted writes that the cluster hasn't received yet. They can't grow without limit during an
/// outage, because [`Rejections`] keeps only a limited number of holders.
#[derive(Default)]
struct Unreported {
    rejections: Rejections,
    /// When the reporter last collected a rejected write. `None` if `rejections` has no rejected writes.
    last_rejection: Option<Moment>,
    /// When the previous report was sent. `None` before the first one.
    reported_at: Option<Moment>,
}

impl Unreported {
    fn add(&mut self, new: Rejections, now: Moment) {
        // `is_empty` ignores accepted writes.
        if !new.is_empty() {
            self.last_rejection = Some(now);
        }
        self.rejections.add(new);
    }

    /// Returns the next report, and the time since the last rejection in it (0 if it has only accepted writes). `None` if no
    /// report is due.
    fn due_report(&self, now: Moment) -> Option<(Rejections, Duration)> {
        let is_due = self.reported_at.is_none_or(|reported| now.since(reported) >= ACCEPTED_INTERVAL);
        let last = self.last_rejection.or((is_due && !self.rejections.accepted.is_empty()).then_some(now))?;
        Some((self.rejections.clone(), now.since(last)))
    }

    fn clear(&mut self, now: Moment) {
        *self = Self { reported_at: Some(now), ..Self::default() };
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
        assert_eq!(
            [4, 5].map(|second| unreported.due_report(at(second))),
            [None, Some((written, Duration::ZERO))]
        );
        unreported.add(rejections(1), at(2));
        assert!(unreported.due_report(at(2)).is_some_and(|(report, _)| report.accepted.len() == 1));
    }

    #[test]
    fn a_failed_report_is_added_to_the_next_one() {
        let at = |seconds| Moment::from_nanos(1) + Duration::from_secs(seconds);
        let mut unreported = Unreported::default();
        unreported.add(rejections(0), at(1));
        assert_eq!(unreported.due_report(at(1)), None, "nothing was rejected");
        unreported.add(rejections(2), at(2));
        assert_eq!(unreported.due_report(at(2)), Some((rejections(2), Duration::ZERO)));
        unreported.add(rejections(3), at(5));
        unreported.add(rejections(0), at(9));
        assert_eq!(unreported.due_report(at(9)), Some((rejections(5), Duration::from_secs(4))));
        unreported.clear(at(9));
        assert_eq!(unreported.due_report(at(10)), None);
    }
}
