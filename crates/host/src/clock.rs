//! A clock that also counts the time while the machine is suspended.
//!
//! `Instant` of the standard library stops during a suspension on Linux. A lock holder would then wake up and believe
//! that its lease is still valid, although the cluster has ended it. So this module uses `CLOCK_BOOTTIME`
//! (docs/internals/spec.md, section 3).

use std::fmt;
use std::ops::{Add, Sub};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::cpu_starvation::CpuStarvation;

/// A point in time on this machine. It can't be compared with those of other machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    nanos: u64,
}

impl Moment {
    /// Creates a moment from the clock's value in nanoseconds.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self { nanos }
    }

    /// Returns the clock's value in nanoseconds.
    pub const fn as_nanos(self) -> u64 {
        self.nanos
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos.saturating_sub(earlier.nanos))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self { nanos: self.nanos.saturating_add(nanos) }
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self { nanos: self.nanos.saturating_sub(nanos) }
    }
}

/// A source of time. Simulations have their own.
pub trait Clock: Send + Sync + fmt::Debug {
    /// Returns the current time, including the time while the machine was suspended.
    fn now(&self) -> Moment;

    /// Returns the wall clock time in microseconds since 1970.
    ///
    /// Leases never depend on it. It is used for timestamps, to compare the clocks of nodes, and to choose the first tokens of a
    /// new cluster.
    fn wall_micros(&self) -> u64;

    /// Returns how long this process couldn't run because of its CPU quota, and how much CPU time the hypervisor has
    /// stolen. Both are running totals, so subtract an earlier result to get the values of an interval. Zero if the
    /// system doesn't report them.
    fn withheld(&self) -> CpuStarvation {
        CpuStarvation::default()
    }
}

pub type SharedClock = Arc<dyn Clock>;

/// The clock of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[cfg(target_os = "linux")]
    fn now(&self) -> Moment {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
        Moment::from_nanos(seconds * 1_000_000_000 + nanos)
    }

    /// The monotonic clock of macOS also counts the time while the machine sleeps.
    #[cfg(not(target_os = "linux"))]
    fn now(&self) -> Moment {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
        Moment::from_nanos(seconds * 1_000_000_000 + nanos)
    }

    fn wall_micros(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }

    #[cfg(target_os = "linux")]
    fn withheld(&self) -> CpuStarvation {
        CpuStarvation::read()
    }
}

/// A clock for tests that moves only when `advance` is called.
#[derive(Debug, Default)]
pub struct ManualClock {
    nanos: AtomicU64,
}

impl ManualClock {
    /// Moves the clock forward.
    pub fn advance(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Moment {
        Moment::from_nanos(self.nanos.load(Ordering::SeqCst))
    }

    fn wall_micros(&self) -> u64 {
        self.nanos.load(Ordering::SeqCst) / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_clock_moves_forward() {
        let first = SystemClock.now();
        assert!(SystemClock.now() >= first);
        assert!(SystemClock.wall_micros() > 1_700_000_000_000_000);
    }

    #[test]
    fn manual_clock_moves_only_when_advanced() {
        let clock = ManualClock::default();
        let first = clock.now();
        assert_eq!(clock.now(), first);
        clock.advance(Duration::from_secs(3));
        assert_eq!(clock.now().since(first), Duration::from_secs(3));
        assert_eq!(first.since(clock.now()), Duration::ZERO);
    }
}
