//! Remembers the wall clocks that other nodes send along with their responses, so that a new leader knows them without a further
//! round trip.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_host::{Moment, SharedClock};
use palisade_proto::raft::v1::Body;
use parking_lot::Mutex;

/// A wall clock minus this node's monotonic clock, in microseconds. It stays the same until somebody sets the wall clock.
pub(crate) type Offset = i64;

pub(crate) struct PeerClocks {
    clock: SharedClock,
    /// The latest reading of each node, and when it arrived. Its time in transit makes a clock seem slower, which is safe.
    readings: Mutex<BTreeMap<u64, (Offset, Moment)>>,
}

impl PeerClocks {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { clock, readings: Mutex::default() }
    }

    pub(super) fn record(&self, node: u64, response: &Body) {
        if response.wall_us != 0 {
            let now = self.clock.now();
            self.readings.lock().insert(node, (offset(response.wall_us, now), now));
        }
    }

    /// Returns `None` unless the node has responded within `age_max`.
    pub(crate) fn of(&self, node: u64, age_max: Duration) -> Option<Offset> {
        let (offset, at) = *self.readings.lock().get(&node)?;
        (self.clock.now().since(at) <= age_max).then_some(offset)
    }

    pub(crate) fn own(&self) -> Offset {
        offset(self.clock.wall_micros(), self.clock.now())
    }

    /// Returns what a wall clock with this offset shows now.
    pub(crate) fn time(&self, offset: Offset) -> u64 {
        (self.clock.now().as_nanos() / 1_000).saturating_add_signed(offset)
    }

    pub(crate) fn forget(&self) {
        self.readings.lock().clear();
    }
}

fn offset(wall_us: u64, now: Moment) -> Offset {
    Offset::try_from(wall_us).unwrap_or(Offset::MAX).saturating_sub_unsigned(now.as_nanos() / 1_000)
}
