//! Counts the rejected and accepted writes that resources report to the leader, and detects rejection storms and accepted
//! late writes.
//!
//! The leader keeps one *sum* for each holder and resource: the number of writes, and the times of the first and the last one.
//! `Rejections` has these sums in memory, and the leader answers all reads from there.
//!
//! `tasks/reports.rs` copies changed sums to the lock table through the log, so that a new leader can start from them.
//! Storms aren't copied, so a new leader has to detect them again.

mod late_writes;
mod storm;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use palisade_core::history::History;
use palisade_core::ids::{LockName, ResourceName, WallTime};
use palisade_core::rejections::{Refused, StaleHolder, Writer, Writes};
use palisade_core::reports::{ReportChanges, Reports, Staleness, Sum};
use palisade_core::rights::Rights;
use palisade_host::Moment;
use palisade_proto::convert::rejections::{self as convert, Listing, Report};
use palisade_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::late_writes::LateWrites;
use self::storm::{STORM_WINDOW, StormDetector};
use crate::config::RejectionLimits;
use crate::monitoring::metrics::Metrics;

/// Maximum number of sums of rejected writes that are returned with the state of one lock. The latest ones are chosen.
const SHOWN_MAX: usize = 16;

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
    /// Notified after each report. It wakes the task that copies the changed sums to the log.
    pub(crate) reported: Notify,
}

type Key = (StaleHolder, ResourceName);

#[derive(Default)]
struct Inner {
    reports: Reports,
    late_writes: LateWrites,
    /// Invariant: each key is also in `reports`, which limits their number.
    storms: BTreeMap<Key, StormDetector>,
    /// When `end_storms` last searched for storms that are over.
    last_check: Option<Moment>,
}

impl Rejections {
    pub(crate) fn new(limits: RejectionLimits) -> Self {
        Self { limits, inner: Mutex::default(), reported: Notify::new() }
    }

    /// Adds a report of a resource. `history` says which holders have lost their locks.
    pub(crate) fn report(&self, now: Now, report: Report, history: &History, metrics: &Metrics) {
        let Report { resource, rejections, ago } = report;
        // `ago` is the time since the last rejection in the report, in milliseconds. `WallTime` has microseconds.
        let at = WallTime(now.wall.0.saturating_sub(ago.0.saturating_mul(1_000)));
        metrics.rejections_reported(&rejections);
        let inner = &mut *self.inner.lock();
        inner.add_accepted(&resource, rejections.accepted, history, metrics);
        for (holder, refused) in rejections.stale {
            let key = (holder.clone(), resource.clone());
            if inner.reports.add_rejected(key.clone(), refused, at) {
                audit(&resource, &holder, refused);
            }
            // For storm detection, rejections count at the time when their report arrives, even if they happened earlier.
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
                    "rejection storm began: a stale holder keeps retrying its rejected writes"
                );
            }
        }
        // The number of sums is limited. If old ones are removed, their storm detectors are removed too.
        let forgotten = inner.reports.rejected.forgotten;
        inner.reports.forget_oldest();
        if inner.reports.rejected.forgotten > forgotten {
            inner.storms.retain(|key, _| inner.reports.rejected.get(&key.0.lock, key).is_some());
        }
        metrics.storms_active.set(inner.count_storms());
        self.reported.notify_one();
    }

    /// Ends the storms that had no rejection within `STORM_WINDOW`. It searches at most once a second, so frequent calls are
    /// cheap.
    pub(crate) fn end_storms(&self, now: Moment, metrics: &Metrics) {
        let mut inner = self.inner.lock();
        if inner.last_check.is_some_and(|at| now.since(at) < Duration::from_secs(1)) {
            return;
        }
        inner.last_check = Some(now);
        for ((holder, resource), storm) in &mut inner.storms {
            let Some(ended) = storm.end(now) else { continue };
            let StaleHolder { lock, slot, presented, client, .. } = holder;
            let client = client.as_ref().map_or("", |client| client.as_str());
            tracing::warn!(
                %lock, slot = slot.0, token = presented.get(), client, %resource, rejected = ended.rejected,
                lasted = ?ended.lasted, "rejection storm ended"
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

    /// Returns the rejections for all locks with a prefix that the caller may observe, the latest first.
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

    /// Returns the accepted late writes of all locks, in no particular order.
    pub(crate) fn late_writes(&self) -> Vec<v1::AcceptedLateWrite> {
        self.inner.lock().late_writes.list()
    }

    /// Returns changed sums that `stored`, the copy in the lock table, doesn't have yet: as many as fit into one log entry.
    /// Returns `None` if it is up to date.
    pub(crate) fn changes_since(&self, stored: &Reports) -> Option<ReportChanges> {
        self.inner.lock().reports.changes_since(stored)
    }

    /// Replaces all sums and forgets all storms. A new leader passes the sums of the lock table, and a node that stops leading
    /// passes empty ones.
    pub(crate) fn reset(&self, reports: Reports, history: &History, metrics: &Metrics) {
        let locks = reports.accepted.iter().map(|((writer, _), _)| writer.lock.clone()).collect();
        let mut late_writes = LateWrites::default();
        // An earlier leader has counted and logged what this finds.
        late_writes.search(&locks, &reports, history);
        metrics.late_write_at.set(late_writes.latest().0 / 1_000_000);
        *self.inner.lock() = Inner { reports, late_writes, ..Inner::default() };
        metrics.storms_active.set(0);
    }
}

impl Inner {
    fn add_accepted(
        &mut self,
        resource: &ResourceName,
        accepted: BTreeMap<Writer, Writes>,
        history: &History,
        metrics: &Metrics,
    ) {
        let Some(last) = accepted.keys().next_back().map(|writer| (writer.clone(), resource.clone())) else {
            return;
        };
        let locks: BTreeSet<LockName> = accepted.keys().map(|writer| writer.lock.clone()).collect();
        for (writer, writes) in accepted {
            self.reports.add_accepted((writer, resource.clone()), writes);
        }
        for late in self.late_writes.search(&locks, &self.reports, history) {
            metrics.late_writes.inc();
            let v1::AcceptedLateWrite { lock, slot, token, client, resource, newer_token, .. } = late;
            tracing::error!(
                lock,
                slot,
                token,
                client,
                resource,
                newer_token,
                "a resource accepted a late write, so old data may have replaced newer data"
            );
        }
        metrics.late_write_at.set(self.late_writes.latest().0 / 1_000_000);
        let revision = self.reports.accepted.get(&last.0.lock, &last).map_or(0, |sum| sum.revision);
        self.late_writes.keep_evidence(&mut self.reports, revision);
    }

    fn count_storms(&self) -> u64 {
        self.storms.values().filter(|storm| storm.is_active()).count() as u64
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
            storm: self.storms.get(key).is_some_and(StormDetector::is_active),
        }
    }
}

/// Returns up to `limit` sums whose last write was at or after `since`, the latest first. The flag is true if there are more.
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

/// Writes a line to the audit log when a resource first rejects a stale holder. The line has the token, so that an admin can find
/// the line of the grant.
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
