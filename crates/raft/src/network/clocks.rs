//! Remembers the wall clocks that other nodes send along with their responses, so that a new leader knows them without a further
//! round trip.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_host::SharedClock;
use palisade_proto::raft::v1::Body;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A wall clock minus this node's monotonic clock, in microseconds. It stays the same until somebody sets the wall clock or resumes
/// this machine.
pub(crate) type Offset = i64;

pub(crate) struct PeerClocks {
    clock: SharedClock,
    /// The start of the monotonic clock. `Clock::now` won't do, because it keeps counting while the machine is suspended.
    origin: Instant,
    /// The latest reading of each node, and when it arrived. Its time in transit makes a clock seem slower, which is safe.
    readings: Mutex<BTreeMap<u64, (Offset, Instant)>>,
}

impl PeerClocks {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { clock, origin: Instant::now(), readings: Mutex::default() }
    }

    pub(super) fn record(&self, node: u64, response: &Body) {
        if response.wall_us != 0 {
            self.readings.lock().insert(node, (self.offset(response.wall_us), Instant::now()));
        }
    }

    /// Returns `None` unless the node has responded within `age_max`.
    pub(crate) fn of(&self, node: u64, age_max: Duration) -> Option<Offset> {
        let (offset, at) = *self.readings.lock().get(&node)?;
        (at.elapsed() <= age_max).then_some(offset)
    }

    pub(crate) fn own(&self) -> Offset {
        self.offset(self.clock.wall_micros())
    }

    /// Returns what a wall clock with this offset shows now.
    pub(crate) fn time(&self, offset: Offset) -> u64 {
        self.monotonic_us().saturating_add_signed(offset)
    }

    pub(crate) fn forget(&self) {
        self.readings.lock().clear();
    }

    fn offset(&self, wall_us: u64) -> Offset {
        Offset::try_from(wall_us).unwrap_or(Offset::MAX).saturating_sub_unsigned(self.monotonic_us())
    }

    fn monotonic_us(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}
