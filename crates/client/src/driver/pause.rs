//! Remembers the last long pause of this process, so that the error of a lost lock can name it.

use std::fmt;
use std::time::Duration;

use palisade_core::held_lock::NotHolding;
use palisade_host::{Moment, PauseMeter};
use parking_lot::Mutex;

/// A pause is long if it takes more than the TTL divided by this number.
pub(crate) const LONG_FRACTION: u32 = 4;

/// A time in which this process didn't run, or its machine was suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pause {
    /// The length of the pause.
    pub length: Duration,
    /// The TTL of the client.
    pub ttl: Duration,
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (length, ttl) = (self.length.as_secs_f64(), self.ttl.as_secs_f64());
        write!(f, "this process was paused for about {length:.1} s; the TTL is {ttl} s")
    }
}

/// The error of [`LockGuard::ensure_held`](crate::LockGuard::ensure_held).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}{}{}", if *.is_overdue { " (its hold_max has passed)" } else { "" }, .pause.map(|pause| format!(" ({pause})")).unwrap_or_default())]
#[non_exhaustive]
pub struct LockLost {
    /// The error of [`LockGuard::check`](crate::LockGuard::check).
    pub reason: NotHolding,
    /// The pause in which the lease ran out, if there was one.
    pub pause: Option<Pause>,
    pub(crate) is_overdue: bool,
}

/// The client's task writes this, and guards read it.
#[derive(Debug)]
pub(crate) struct Pauses {
    ttl: Duration,
    /// The time between two calls of `tick`.
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    meter: PauseMeter,
    /// The end and the length of the last long pause.
    last: Option<(Moment, Duration)>,
}

impl Pauses {
    pub(crate) fn new(ttl: Duration, interval: Duration) -> Self {
        Self { ttl, interval, state: Mutex::default() }
    }

    /// Returns the pause since the last call.
    pub(crate) fn tick(&self, now: Moment) -> Duration {
        let mut state = self.state.lock();
        let pause = state.meter.tick(now, self.interval);
        if pause > self.ttl / LONG_FRACTION {
            state.last = Some((now, pause));
        }
        pause
    }

    /// Returns the last long pause during a lease that has ended at `deadline`. The client's task may not have run since.
    pub(crate) fn during_lease(&self, deadline: Moment, now: Moment) -> Option<Pause> {
        let state = self.state.lock();
        let unnoticed = (now, { state.meter }.tick(now, self.interval));
        let overlaps = |(end, length): &(Moment, Duration)| {
            *length > self.ttl / LONG_FRACTION && *end + self.ttl > deadline && deadline + *length > *end
        };
        let (_, length) = [Some(unnoticed), state.last].into_iter().flatten().find(overlaps)?;
        (deadline <= now).then_some(Pause { length, ttl: self.ttl })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pause_within_the_lease_is_named() {
        let at = |seconds| Moment::from_nanos(1) + Duration::from_secs(seconds);
        let pauses = Pauses::new(Duration::from_secs(10), Duration::from_secs(1));
        let named =
            |deadline, now| pauses.during_lease(at(deadline), at(now)).map(|pause| pause.length.as_secs());
        pauses.tick(at(100));
        assert_eq!(named(108, 113), Some(12), "the task hasn't noticed the pause yet");
        for second in 113..200 {
            pauses.tick(at(second));
        }
        assert_eq!([named(108, 199), named(190, 199), named(90, 199)], [Some(12), None, None]);
    }
}
