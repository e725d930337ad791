//! Limits the nodes that the tests of one process run at the same time.
//!
//! Most tests wait for leases and elections, so `.cargo/config.toml` starts many more tests than there are cores. But a node that
//! gets no CPU time in time starts an election that its test doesn't expect.

use std::num::NonZero;
use std::thread::available_parallelism;

use parking_lot::{Condvar, Mutex};

/// An idle node of a debug build needs about 1 % of a core. Its start, its clients and its test need the rest.
const NODES_PER_CORE: usize = 8;

static RUNNING_NODES: Mutex<usize> = Mutex::new(0);
static TURN_ENDED: Condvar = Condvar::new();

/// The permission to run some nodes. Dropping it lets other tests start theirs.
///
/// A test must hold only one `Turn` at a time. Tests that each hold one and wait for a second would block each other forever.
pub struct Turn {
    nodes: usize,
}

impl Turn {
    /// Waits until there is room for this number of nodes.
    pub fn for_nodes(nodes: usize) -> Self {
        let nodes_max = NODES_PER_CORE * available_parallelism().map_or(1, NonZero::get);
        let nodes = nodes.min(nodes_max);
        let mut running = RUNNING_NODES.lock();
        TURN_ENDED.wait_while(&mut running, |running| *running + nodes > nodes_max);
        *running += nodes;
        Self { nodes }
    }

    /// Waits until there is room for a test that keeps this number of cores busy.
    pub fn for_cores(cores: usize) -> Self {
        Self::for_nodes(cores * NODES_PER_CORE)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *RUNNING_NODES.lock() -= self.nodes;
        TURN_ENDED.notify_all();
    }
}
