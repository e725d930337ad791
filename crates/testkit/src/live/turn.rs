//! Limits the nodes that the tests of one process run at the same time.
//!
//! Most tests wait for leases and elections, so `.cargo/config.toml` starts many more tests than there are cores. But a node that
//! gets no CPU time in time starts an election that its test doesn't expect.

use std::num::NonZero;
use std::thread::available_parallelism;

use parking_lot::{Condvar, Mutex};

/// A node without peers takes one place. It needs CPU time mostly for its start, its clients and its test.
const PLACES_PER_CORE: usize = 11;

static TAKEN_PLACES: Mutex<usize> = Mutex::new(0);
static TURN_ENDED: Condvar = Condvar::new();

/// The permission to run some nodes. Dropping it lets other tests start theirs.
///
/// A test must hold only one `Turn` at a time. Tests that each hold one and wait for a second would block each other forever.
pub struct Turn {
    places: usize,
}

impl Turn {
    /// Waits until there is room for a cluster with this number of nodes. Nodes with peers also need time for heartbeats.
    pub fn for_nodes(nodes: usize) -> Self {
        Self::for_places(nodes + nodes / 2)
    }

    /// Waits until there is room for a test that needs this number of cores for itself.
    pub fn for_cores(cores: usize) -> Self {
        Self::for_places(cores * PLACES_PER_CORE)
    }

    fn for_places(places: usize) -> Self {
        // All tests of a process share its open files, and macOS starts a process with a limit of 256.
        palisade_host::raise_open_files_max().unwrap();
        let places_max = PLACES_PER_CORE * available_parallelism().map_or(1, NonZero::get);
        let places = places.min(places_max);
        let mut taken = TAKEN_PLACES.lock();
        TURN_ENDED.wait_while(&mut taken, |taken| *taken + places > places_max);
        *taken += places;
        Self { places }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *TAKEN_PLACES.lock() -= self.places;
        TURN_ENDED.notify_all();
    }
}
