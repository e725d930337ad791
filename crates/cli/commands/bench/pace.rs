//! The schedule of an open loop (`--rate`).
//!
//! Operations are due at fixed intervals, whether or not the earlier ones have ended. A free task takes the next one, even if it
//! is long overdue. So a stall delays all the operations that real clients would have started, and not just one per task.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

pub(super) struct Pace {
    start: Instant,
    per_second: u32,
    /// The number of operations that tasks have taken.
    taken: Cell<u64>,
}

impl Pace {
    pub(super) fn new(start: Instant, per_second: u32) -> Self {
        Self { start, per_second, taken: Cell::new(0) }
    }

    /// Takes the next operation, and returns when it is due. Returns `None` if that isn't before `end`.
    pub(super) fn take(&self, end: Instant) -> Option<Instant> {
        self.take_many(1, end).map(|(due, _)| due)
    }

    /// Takes all remaining operations that were due before `end`, in groups of a millisecond: their due time and their number.
    pub(super) fn take_overdue(&self, end: Instant) -> impl Iterator<Item = (Instant, u64)> {
        std::iter::from_fn(move || self.take_many(self.per_second.div_ceil(1_000).into(), end))
    }

    fn take_many(&self, most: u64, end: Instant) -> Option<(Instant, u64)> {
        let total =
            ((end - self.start).as_nanos() * u128::from(self.per_second)).div_ceil(1_000_000_000) as u64;
        let first = self.taken.get();
        let count = most.min(total.saturating_sub(first));
        self.taken.set(first + count);
        (count > 0).then(|| (self.start + Duration::from_secs(first) / self.per_second, count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_due_operation_is_taken_exactly_once() {
        let start = Instant::now();
        let (pace, end) = (Pace::new(start, 2_500), start + Duration::from_secs(3));
        assert_eq!([pace.take(end), pace.take(end)], [Some(start), Some(start + Duration::from_micros(400))]);
        assert_eq!(pace.take_overdue(end).map(|(_, count)| count).sum::<u64>(), 7_498);
        assert_eq!(pace.take(end), None);
    }
}
