//! Counts what the fences of a resource accept and reject, by lock and client.
//!
//! All fences of a resource, and the `SequencerLayer` of an HTTP or gRPC service, can share one [`FenceStats`]. The number of its
//! entries is limited, because clients choose their own names and could otherwise fill the memory.

mod exposition;

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use palisade_core::ids::{ClientName, LockName, ResourceName, WallTime};
use palisade_core::rejections::{Reason, Refused, Rejections, StaleHolder, Writer, Writes};
use palisade_core::token::Token;

/// Maximum number of pairs of lock and client that are counted separately. Further clients are counted together for each lock,
/// without a name.
pub const CLIENTS_MAX: usize = 1_024;

/// The number of decisions since the statistics were created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Accepted claims.
    pub claimed: u64,
    /// Writes whose token was accepted, even if the caller's own write then failed or was rolled back.
    pub written: u64,
    /// Claims and writes that were rejected because their token was stale.
    pub stale: u64,
    /// Claims and writes that were rejected or failed for any other reason.
    pub other: u64,
}

/// How far the stale tokens of a client were below the lowest accepted token. A token is a fixed base plus a log index, so the
/// difference is a number of log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The token that was rejected last.
    pub presented: Token,
    /// The lowest token that the fence would have accepted at that time.
    pub lowest_accepted: Token,
    /// The largest distance so far, in log entries.
    pub largest: u64,
}

/// The counts of one client for one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientStats {
    /// The lock. `None` stands for all locks that don't protect this resource, and for requests without a valid sequencer.
    pub lock: Option<LockName>,
    /// The client's name. `None` stands for all clients without a known name, and for those that first used this lock after
    /// the limit [`CLIENTS_MAX`] was reached.
    pub client: Option<ClientName>,
    /// The decisions.
    pub counts: Counts,
    /// `None` if the client never sent a stale token.
    pub gap: Option<Gap>,
}

/// The counts of one resource. To share them, use `Fence::with_stats` and `SequencerLayer::with_stats`.
#[derive(Debug, Default)]
pub struct FenceStats {
    resource: Option<ResourceName>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    counted: BTreeMap<Key, (Counts, Option<Gap>)>,
    gaps: Gaps,
    /// The details of `Counts::other`: the number of failures for each reason.
    reasons: BTreeMap<Reason, u64>,
    /// The rejections and accepted writes since the last call of `take_rejections`.
    unreported: Rejections,
}

type Key = (Option<LockName>, Option<ClientName>);

/// A decision to count.
#[derive(Clone, Debug)]
pub(crate) enum Decision {
    Claimed,
    /// An accepted write, and a time before the fence checked its token.
    Written(Writer, WallTime),
    Stale(StaleHolder, Refused),
    Other(Reason),
}

impl FenceStats {
    /// Creates the statistics of a resource with a name. It should be the name that holders list in `fenced_by` when
    /// they acquire a lock (docs/fence/floor-watch.md).
    pub fn for_resource(resource: ResourceName) -> Self {
        Self { resource: Some(resource), ..Self::default() }
    }

    /// Returns the name of the resource, if it has one.
    pub fn resource(&self) -> Option<&ResourceName> {
        self.resource.as_ref()
    }

    /// Returns the sum of all counts.
    pub fn counts(&self) -> Counts {
        let inner = self.inner();
        inner.counted.values().fold(Counts::default(), |sum, (counts, _)| sum.plus(counts))
    }

    /// Returns the counts by lock and client.
    pub fn list(&self) -> Vec<ClientStats> {
        let inner = self.inner();
        let list = inner.counted.iter().map(|((lock, client), (counts, gap))| ClientStats {
            lock: lock.clone(),
            client: client.clone(),
            counts: *counts,
            gap: *gap,
        });
        list.collect()
    }

    /// Returns the counts in the Prometheus text format. Locks and clients aren't labels, because there can be too many.
    pub fn metrics(&self) -> String {
        let counts = self.counts();
        let inner = self.inner();
        exposition::text(self.resource.as_ref(), &counts, &inner.reasons, &inner.gaps)
    }

    /// Returns the rejections and the accepted writes since the last call, to report them to the cluster. Call it regularly.
    ///
    /// Memory use is limited, even if nobody calls this.
    pub fn take_rejections(&self) -> Rejections {
        let mut report = mem::take(&mut self.inner().unreported);
        for writes in report.accepted.values_mut() {
            writes.first_at = writes.first_at.min(writes.last_at);
        }
        report
    }

    pub(crate) fn count(&self, lock: Option<&LockName>, client: Option<&ClientName>, decision: Decision) {
        let mut inner = self.inner();
        let mut key = (lock.cloned(), client.cloned());
        if inner.counted.len() >= CLIENTS_MAX && !inner.counted.contains_key(&key) {
            // The map is full, so count the client without its name. This adds at most one entry per lock of the resource, and
            // one for all other locks.
            key.1 = None;
        }
        let (counts, gap) = inner.counted.entry(key).or_default();
        match decision {
            Decision::Claimed => counts.claimed += 1,
            Decision::Written(writer, began) => {
                counts.written += 1;
                // The write happened at some time between `began` and now, and this process may have been frozen for most of
                // that. The cluster raises an alarm if holders overlap, so claim only the span in which this one surely wrote.
                inner.unreported.add_accepted(writer, Writes { count: 1, first_at: now(), last_at: began });
            }
            Decision::Stale(holder, rejection) => {
                counts.stale += 1;
                let (presented, lowest_accepted) = (holder.presented, rejection.lowest_accepted);
                let distance = lowest_accepted.get().saturating_sub(presented.get());
                let largest = gap.map_or(distance, |gap| gap.largest.max(distance));
                *gap = Some(Gap { presented, lowest_accepted, largest });
                inner.gaps.observe(distance);
                inner.unreported.add_stale(holder, rejection);
            }
            Decision::Other(reason) => {
                counts.other += 1;
                *inner.reasons.entry(reason).or_default() += 1;
                inner.unreported.add_other(reason, 1);
            }
        }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the current time, which is recorded with an accepted write. It is only used for display and alerts.
///
/// The cluster can't use the time at which it receives the report instead. If this process freezes between the write and the
/// report, a write during the lease would look as if it had happened after the lease.
pub(crate) fn now() -> WallTime {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    WallTime(u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX))
}

impl Counts {
    fn plus(self, other: &Self) -> Self {
        Self {
            claimed: self.claimed + other.claimed,
            written: self.written + other.written,
            stale: self.stale + other.stale,
            other: self.other + other.other,
        }
    }
}

/// A histogram of the distances between rejected tokens and the lowest accepted ones.
#[derive(Debug, Default)]
struct Gaps {
    /// One count per limit. The last one is for all larger distances.
    buckets: [u64; Self::LIMITS.len() + 1],
    sum: u64,
}

impl Gaps {
    /// The upper limits of the buckets, in log entries.
    const LIMITS: [u64; 7] = [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000];

    fn observe(&mut self, distance: u64) {
        let bucket = Self::LIMITS.iter().position(|limit| distance <= *limit).unwrap_or(Self::LIMITS.len());
        self.buckets[bucket] += 1;
        self.sum = self.sum.saturating_add(distance);
    }
}

#[cfg(test)]
mod tests;
