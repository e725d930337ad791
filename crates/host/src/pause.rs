//! Measures how long this process was paused.
//!
//! Clients report their pauses with their keepalives. A leader can't receive keepalives while it is paused, so it
//! extends all leases by the length of its own pause, up to one TTL.

use std::time::Duration;

use crate::clock::Moment;

/// Detects pauses with a task that sleeps at regular intervals: if the task wakes up late, the process was paused for
/// that long. The meter has no clock, so the task passes the current time.
#[derive(Clone, Copy, Debug, Default)]
pub struct PauseMeter {
    /// The time of the last call of `tick`.
    last: Option<Moment>,
}

impl PauseMeter {
    /// Returns how much more than `interval` has passed since the last call, or zero for the first call. Call it
    /// whenever the task wakes up. `interval` is the longest time for which the task meant to sleep.
    pub fn tick(&mut self, now: Moment, interval: Duration) -> Duration {
        let late = self.last.map(|last| now.since(last).saturating_sub(interval));
        self.last = Some(now);
        late.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_the_time_beyond_the_interval() {
        let (mut meter, interval) = (PauseMeter::default(), Duration::from_millis(100));
        let start = Moment::from_nanos(1);
        assert_eq!(meter.tick(start, interval), Duration::ZERO);
        assert_eq!(meter.tick(start + interval, interval), Duration::ZERO);
        assert_eq!(meter.tick(start + Duration::from_millis(5_200), interval), Duration::from_secs(5));
        assert_eq!(
            meter.tick(start + Duration::from_millis(5_250), interval),
            Duration::ZERO,
            "waking up early is not a pause"
        );
    }
}
