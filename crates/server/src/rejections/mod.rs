//! Adds up the writes that resources report to the leader, and detects stale holders that don't stop.
//!
//! The leader continues from the sums in the lock table, and answers all reads from its own copy. `coordinator/rejections.rs`
//! records the changes in the log. Storms are only in memory, so a new leader detects them again.

mod storm;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use palisade_core::ids::{LockName, ResourceName, WallTime};
use palisade_core::rejections::{Refused, StaleHolder};
use palisade_core::reports::{ReportChanges, Reports, Staleness, Sum};
use palisade_core::rights::Rights;
use palisade_host::Moment;
use palisade_proto::convert::rejections::{self as convert, Listing, Report};
use palisade_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::storm::{STORM_WINDOW, Storm};
use crate::metrics::Metrics;

/// Maximum number of rejections in the view of one lock. It shows the latest.
const SHOWN_MAX: usize = 16;

/// Limits for reported rejections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RejectionLimits {
    /// If one resource rejects one stale holder this often within 10 s, it is a rejection storm.
    pub storm_rejections: u64,
}

impl Default for RejectionLimits {
    fn default() -> Self {
        Self { storm_rejections: 10 }
    }
}

/// The current time: `moment` measures durations, and `wall` is shown to people.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    pub(crate) moment: Moment,
    pub(crate) wall: WallTime,
}

/// The writes that resources have reported.
pub(crate) struct Rejections {
    limits: RejectionLimits,
    inner: Mutex<Inner>,
    /// Notified after each report.
    pub(crate) reported: Notify,
}

type Key = (StaleHolder, ResourceName);

#[derive(Default)]
struct Inner {
    reports: Reports,
    /// Invariant: each key is also in `reports`, which limits their number.
    storms: BTreeMap<Key, Storm>,
    /// The last time that storms were checked.
    checked: Option<Moment>,
}

impl Rejections {
    pub(crate) fn new(limits: RejectionLimits) -> Self {
        Self { limits, inner: Mutex::default(), reported: Notify::new() }
    }

    /// Adds a report of a resource.
    pub(crate) fn report(&self, now: Now, report: Report, metrics: &Metrics) {
        let Report { resource, rejections, ago } = report;
        let at = WallTime(now.wall.0.saturating_sub(ago.0.saturating_mul(1_000)));
        metrics.rejections_reported(&rejections);
        let inner = &mut *self.inner.lock();
        for (writer, writes) in rejections.accepted {
            inner.reports.add_accepted((writer, resource.clone()), writes);
        }
        for (holder, refused) in rejections.stale {
            let key = (holder.clone(), resource.clone());
            if inner.reports.add_rejected(key.clone(), refused, at) {
                audit(&resource, &holder, refused);
            }
            // A storm counts rejections when their report arrives, even if they happened earlier.
            if inner.storms.entry(key).or_default().add(
                now.moment,
                refused.count,
                self.limits.storm_rejections,
            ) {
                metrics.storms.inc();
                let StaleHolder { lock, slot, presented, client, .. } = holder;
                let client = client.as_ref().map_or("", |client| client.as_str());
                tracing::warn!(
                    %lock, slot = slot.0, token = presented.get(), client, %resource, lowest_accepted = refused.lowest_accepted.get(),
                    within = ?STORM_WINDOW, at_least = self.limits.storm_rejections,
                    "rejection storm began: a stale holder repeats its rejected writes"
                );
            }
        }
        let forgotten = inner.reports.rejected.forgotten;
        inner.reports.forget_oldest();
        if inner.reports.rejected.forgotten > forgotten {
            inner.storms.retain(|key, _| inner.reports.rejected.get(&key.0.lock, key).is_some());
        }
        metrics.storms_active.set(inner.count_storms());
        self.reported.notify_one();
    }

    /// Ends storms that are over. It checks them at most once a second, so frequent calls are cheap.
    pub(crate) fn end_storms(&self, now: Moment, metrics: &Metrics) {
        let mut inner = self.inner.lock();
        if inner.checked.is_some_and(|checked| now.since(checked) < Duration::from_secs(1)) {
            return;
        }
        inner.checked = Some(now);
        for ((holder, resource), storm) in &mut inner.storms {
            let Some(over) = storm.end(now) else { continue };
            let StaleHolder { lock, slot, presented, client, .. } = holder;
            let client = client.as_ref().map_or("", |client| client.as_str());
            tracing::warn!(
                %lock, slot = slot.0, token = presented.get(), client, %resource, rejected = over.rejected,
                lasted = ?over.lasted, "rejection storm ended"
            );
        }
        metrics.storms_active.set(inner.count_storms());
    }

    /// Returns the latest rejections for one lock.
    pub(crate) fn of(&self, lock: &LockName, now: WallTime) -> Vec<v1::Rejection> {
        let inner = self.inner.lock();
        let (sums, _) = latest(inner.reports.rejected.of_lock(lock), WallTime(0), SHOWN_MAX);
        sums.into_iter().map(|(key, sum)| inner.to_proto(key, sum, now)).collect()
    }

    /// Returns the rejections for all locks with a prefix, the latest first.
    pub(crate) fn list(
        &self,
        listing: &Listing,
        rights: &Rights,
        now: WallTime,
    ) -> v1::ListRejectionsResponse {
        let inner = self.inner.lock();
        let rejected = &inner.reports.rejected;
        let listed = rejected.iter().filter(|((holder, _), _)| {
            holder.lock.as_str().starts_with(listing.prefix.as_str())
                && rights.may_observe(holder.lock.as_str())
        });
        let (sums, more) = latest(listed, listing.since, listing.limit);
        v1::ListRejectionsResponse {
            rejections: sums.into_iter().map(|(key, sum)| inner.to_proto(key, sum, now)).collect(),
            more,
            known_since_us: rejected.known_since.0,
            forgotten: rejected.forgotten,
        }
    }

    /// Returns the accepted writes under one lock, the latest first.
    pub(crate) fn list_writes(
        &self,
        lock: &LockName,
        since: WallTime,
        limit: usize,
    ) -> v1::ListWritesResponse {
        let inner = self.inner.lock();
        let accepted = &inner.reports.accepted;
        let (sums, more) = latest(accepted.of_lock(lock), since, limit);
        let writes = sums.into_iter().map(|((writer, resource), sum)| v1::ResourceWrites {
            resource: resource.as_str().to_owned(),
            accepted: Some(convert::accepted(writer, sum.writes)),
        });
        v1::ListWritesResponse { writes: writes.collect(), more, known_since_us: accepted.known_since.0 }
    }

    /// Returns the next changes that the lock table lacks.
    pub(crate) fn changes_since(&self, stored: &Reports) -> Option<ReportChanges> {
        self.inner.lock().reports.changes_since(stored)
    }

    /// Continues from these sums, because this node began or stopped to lead.
    pub(crate) fn reset(&self, reports: Reports, metrics: &Metrics) {
        *self.inner.lock() = Inner { reports, ..Inner::default() };
        metrics.storms_active.set(0);
    }
}

impl Inner {
    fn count_storms(&self) -> u64 {
        self.storms.values().filter(|storm| storm.is_on()).count() as u64
    }

    fn to_proto(&self, key: &Key, sum: &Sum<Staleness>, now: WallTime) -> v1::Rejection {
        let (writes, Staleness { lowest_accepted, above, gap_max }) = (sum.writes, sum.details);
        v1::Rejection {
            resource: key.1.as_str().to_owned(),
            stale: Some(convert::refusal(&key.0, &Refused { count: writes.count, lowest_accepted, above })),
            first_at_us: writes.first_at.0,
            last_at_us: writes.last_at.0,
            last_ago_ms: now.0.saturating_sub(writes.last_at.0) / 1_000,
            gap_max,
            storm: self.storms.get(key).is_some_and(Storm::is_on),
        }
    }
}

/// Returns the sums with the latest writes since a time, and whether there are more than `limit`.
fn latest<'a, K, D>(
    sums: impl Iterator<Item = (K, &'a Sum<D>)>,
    since: WallTime,
    limit: usize,
) -> (Vec<(K, &'a Sum<D>)>, bool) {
    let mut sums: Vec<_> = sums.filter(|(_, sum)| sum.writes.last_at >= since).collect();
    sums.sort_unstable_by_key(|(_, sum)| Reverse((sum.writes.last_at, sum.revision)));
    let more = sums.len() > limit;
    sums.truncate(limit);
    (sums, more)
}

/// Writes one line to the audit log for each stale holder and resource. The line of the grant has the same token.
fn audit(resource: &ResourceName, holder: &StaleHolder, refused: Refused) {
    let StaleHolder { lock, slot, presented, client, acquisition } = holder;
    let client = client.as_ref().map_or("", |client| client.as_str());
    let acquisition = acquisition.map(|acquisition| acquisition.to_string()).unwrap_or_default();
    tracing::info!(
        target: "audit", token = presented.get(), %lock, slot = slot.0, acquisition, client, %resource,
        lowest_accepted = refused.lowest_accepted.get(), "rejected by a resource"
    );
}

#[cfg(test)]
mod tests;
