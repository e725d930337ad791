//! Holds the latest measurements of this node's log, disk and links. The tasks in `fitness` and `links` write them. Requests, the
//! readiness check and the status read them.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Vitals {
    /// This node leads and a majority responds, but its entries aren't committed.
    pub(crate) is_stalled: Flag,
    /// This node follows, and lacks an entry that was committed seconds ago.
    pub(crate) is_behind: Flag,
    /// For seconds, each flush has been too slow for a vote, so that no election can count on this node.
    pub(crate) is_disk_too_slow: Flag,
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
}
