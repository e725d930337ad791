//! Divides the limits of a node among principals, so that one of them can't use up what the others need.
//!
//! Each principal has a [`Share`], which allows it less than half of each limit. The principal `anonymous` stands for all callers
//! of an insecure node, so it may use the whole limit.
//!
//! A share covers three kinds of limits:
//!
//! - Numbers of connections, streams and calls. A `Permit` stands for one of them.
//! - The *buffer*: the memory for unfinished requests and unread responses. `Buffered` counts these bytes.
//! - The time that the leader spends on expensive requests (`coordinator/budget.rs`). A principal must pause for as long as the
//!   leader has worked for it, so it gets about half of the leader's time at most.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use palisade_core::ids::Principal;
use palisade_host::Moment;
use parking_lot::Mutex;

/// Maximum bytes of unfinished requests and unread responses on a node.
const BUFFERED_BYTES_MAX: usize = 64 << 20;
/// Each principal may buffer this many bytes even if the others have reached the limit of the node.
const BUFFERED_BYTES_MIN: usize = 4 << 20;
/// The leader works at most this long for one principal without a pause. It is well below an election timeout.
const WORK_BURST: Duration = Duration::from_millis(100);
/// Maximum pause that one request can cost its principal. If the leader's process freezes during a request, that time is measured
/// as work. An equally long pause could block the principal until its leases end.
const WORK_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Something of which a node has a limited number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counted {
    Connection,
    Stream,
    Watch,
    Call,
    /// A unary keepalive, or a request for the metrics. These have their own limit, so that waiting calls can't block them.
    Keepalive,
    /// A unary release, or a batch. These never wait for a lock, and the calls that do must not block them.
    Release,
    /// A poll. It either waits or renews a lease, and only its body says which. So the limit is that of the connections, which
    /// waiting polls over HTTP/1.1 can't use up before those.
    Poll,
    /// A list request that the leader has queued or is reading.
    List,
}

/// The shares of all principals that use this node.
#[derive(Default)]
pub(crate) struct Shares {
    /// `None` stands for all callers that haven't authenticated.
    by_principal: Mutex<BTreeMap<Option<Principal>, Arc<Share>>>,
    buffered_bytes: Arc<AtomicUsize>,
}

impl Shares {
    /// Returns the share of a principal. `None` stands for all callers that haven't authenticated.
    pub(crate) fn of(&self, principal: Option<&Principal>) -> Arc<Share> {
        let (mut shares, principal) = (self.by_principal.lock(), principal.cloned());
        if let Some(share) = shares.get(&principal) {
            return share.clone();
        }
        // Remove the shares that nobody uses, so that the map doesn't grow forever.
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let has_whole_limit = principal == Some(Principal::anonymous());
        let share = Share { has_whole_limit, node_bytes: self.buffered_bytes.clone(), ..Share::default() };
        shares.entry(principal).or_insert(Arc::new(share)).clone()
    }

    /// Returns the use and the size of a limit: that of the node, or that of a principal whose share is fuller.
    pub(crate) fn fullest(&self, counted: Counted, node_max: usize) -> (usize, usize) {
        let shares = self.by_principal.lock();
        let each = shares
            .values()
            .map(|share| (share.counts[counted as usize].load(Relaxed), share.part_of(node_max)));
        let all = (each.clone().map(|(used, _)| used).sum(), node_max);
        each.chain([all]).max_by_key(|(used, max)| used * 100 / max.max(&1)).unwrap_or(all)
    }
}

/// What one principal uses on this node.
#[derive(Default)]
pub(crate) struct Share {
    /// True for `anonymous`, which may use the whole of each limit.
    has_whole_limit: bool,
    /// One number for each variant of [`Counted`].
    counts: [AtomicUsize; Counted::List as usize + 1],
    /// The bytes in this principal's buffer.
    bytes: AtomicUsize,
    /// The sum of `bytes` over all shares.
    node_bytes: Arc<AtomicUsize>,
    /// Lets this principal run only one list request over HTTP at a time.
    pub(crate) json_list: tokio::sync::Mutex<()>,
    /// The leader reads one list at a time, under the mutex `LeaderState::list_turn`. A request locks this mutex first. So each
    /// principal has at most one request in line for `list_turn`, and principals take turns.
    pub(crate) next_list: tokio::sync::Mutex<()>,
    /// A watch locks this mutex while it sends a snapshot, so this principal gets one snapshot at a time.
    next_snapshot: tokio::sync::Mutex<()>,
    /// The time at which this principal will have paused long enough for all the work that the leader has done for it. For
    /// example, 10 ms of work that begins now moves it 20 ms into the future.
    pause_ends_at: Mutex<Moment>,
}

impl Share {
    /// Returns this principal's part of a limit of the node.
    pub(crate) fn part_of(&self, node_max: usize) -> usize {
        if self.has_whole_limit { node_max } else { (node_max.saturating_sub(1) / 2).max(1) }
    }

    /// Returns a permit for one more connection, call or the like. Returns `None` if the principal has reached its part of
    /// `node_max`.
    pub(crate) fn take(self: &Arc<Self>, counted: Counted, node_max: usize) -> Option<Permit> {
        let before = self.counts[counted as usize].fetch_add(1, Relaxed);
        // If the limit is reached, dropping this permit undoes the increment.
        let permit = Permit { share: self.clone(), counted };
        (before < self.part_of(node_max)).then_some(permit)
    }

    /// Waits until no other watch of this principal sends a snapshot. Returns `None` at once for `anonymous`.
    pub(crate) async fn snapshot_turn(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        if self.has_whole_limit { None } else { Some(self.next_snapshot.lock().await) }
    }

    /// Returns whether the leader may do more expensive work for this principal now. The principal may postpone its pause by up
    /// to `WORK_BURST`.
    pub(crate) fn has_time(&self, now: Moment) -> bool {
        self.has_whole_limit || *self.pause_ends_at.lock() <= now + WORK_BURST
    }

    /// Records that the leader has worked for this principal, and adds a pause of the same length.
    pub(crate) fn count_work(&self, began: Moment, work: Duration) {
        let mut pause_ends_at = self.pause_ends_at.lock();
        *pause_ends_at = began.max(*pause_ends_at) + work + work.min(WORK_PAUSE_MAX);
    }

    /// Returns whether the buffer has room for a large response. Such responses are accepted only while it is at most half full.
    /// The other half is for messages that can't be refused, such as grants.
    pub(crate) fn has_room(&self) -> bool {
        self.bytes.load(Relaxed) <= self.part_of(BUFFERED_BYTES_MAX) / 2 && !self.is_buffer_full()
    }

    /// Returns whether this principal exceeds its part of the node's buffer. If the whole node is over its limit, the principal
    /// may only use `BUFFERED_BYTES_MIN`.
    pub(crate) fn is_buffer_full(&self) -> bool {
        let bytes = self.bytes.load(Relaxed);
        bytes > self.part_of(BUFFERED_BYTES_MAX)
            || (bytes > BUFFERED_BYTES_MIN && self.node_bytes.load(Relaxed) > BUFFERED_BYTES_MAX)
    }
}

/// Counts against a share until it is dropped.
pub(crate) struct Permit {
    pub(crate) share: Arc<Share>,
    counted: Counted,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.share.counts[self.counted as usize].fetch_sub(1, Relaxed);
    }
}

/// Bytes that count against a share until they are removed, or until this value is dropped.
#[derive(Default)]
pub(crate) struct Buffered {
    pub(crate) share: Arc<Share>,
    bytes: usize,
}

impl Buffered {
    pub(crate) fn new(share: Arc<Share>) -> Self {
        Self { share, bytes: 0 }
    }

    pub(crate) fn with_bytes(share: Arc<Share>, bytes: usize) -> Self {
        let mut buffered = Self::new(share);
        buffered.add(bytes);
        buffered
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.share.bytes.fetch_add(bytes, Relaxed);
        self.share.node_bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn remove(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.share.bytes.fetch_sub(bytes, Relaxed);
        self.share.node_bytes.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.remove(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(shares: &Shares, name: &str) -> Arc<Share> {
        shares.of(Some(&Principal::new(name).unwrap()))
    }

    #[test]
    fn principal_gets_less_than_half_and_anonymous_all() {
        let shares = Shares::default();
        let take_all = |name| -> Vec<_> {
            (0..20).filter_map(|_| share(&shares, name).take(Counted::Stream, 10)).collect()
        };
        // The second "a" gets nothing, because the permits of the first one still exist.
        let taken = ["a", "b", "anonymous", "a"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [4, 4, 10, 0]);
        drop(taken);
        assert_eq!(take_all("a").len(), 4);
    }

    #[test]
    fn principal_gets_half_of_the_time() {
        // The principal asks for 10 ms of work every 10 ms. Half of its 1,000 requests are served, plus an initial burst.
        let (share, step) = (Share::default(), Duration::from_millis(10));
        let moments = (0..1_000).map(|at| Moment::default() + step * at);
        let worked = moments.filter(|now| share.has_time(*now)).inspect(|now| share.count_work(*now, step));
        assert!((500..510).contains(&worked.count()));
    }

    #[test]
    fn full_buffer_of_one_principal_leaves_room_for_others() {
        let shares = Shares::default();
        let mut buffered = Buffered::new(share(&shares, "a"));
        buffered.add(2 * BUFFERED_BYTES_MAX);
        assert!(share(&shares, "a").is_buffer_full() && !share(&shares, "b").is_buffer_full());
        drop(buffered);
        assert!(!share(&shares, "a").is_buffer_full());
    }
}
