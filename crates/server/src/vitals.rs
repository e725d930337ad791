//! Holds the latest measurements of this node's log, disk and links. The tasks in `fitness` and `links` write them. Requests, the
//! readiness check and the status read them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tonic::transport::Channel;

#[derive(Default)]
pub(crate) struct Vitals {
    /// This node leads and a majority responds, but its entries aren't committed.
    pub(crate) is_stalled: Flag,
    /// This node follows, and lacks an entry that was committed seconds ago.
    pub(crate) is_behind: Flag,
    /// The time of the latest flush, if for seconds each one has been too slow for the election timeouts.
    pub(crate) slow_flush: Mutex<Option<Duration>>,
    pub(crate) links: Mutex<Links>,
}

#[derive(Default)]
pub(crate) struct Flag(AtomicBool);

impl Flag {
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns the earlier value.
    pub(crate) fn set(&self, value: bool) -> bool {
        self.0.swap(value, Ordering::Relaxed)
    }
}

/// The result of the latest tests of the links to the other voters.
#[derive(Clone, Default)]
pub(crate) struct Links {
    /// The IDs of the voters that have passed their latest test.
    pub(crate) reached: Vec<u64>,
    /// The IDs of the voters whose link is broken.
    pub(crate) unreached: Vec<u64>,
    /// The IDs of the voters that have passed any test.
    pub(crate) proven: Vec<u64>,
    /// The IDs of the voters whose round trip is below `election_min`.
    pub(crate) near: Vec<u64>,
    /// The round trips to the voters that have passed their latest test, the shortest first.
    pub(crate) round_trips: Vec<Duration>,
    /// The IDs of the voters that have passed too few tests for a round trip.
    pub(crate) unmeasured: Vec<u64>,
    /// The connections of these tests, by the ID of the voter.
    pub(crate) channels: BTreeMap<u64, Channel>,
}

impl Links {
    /// Returns zero if no link has been measured.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.round_trips.last().copied().unwrap_or_default()
    }
}
