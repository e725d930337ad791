//! The true time of a simulation, and the clocks of its machines.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use palisade_host::{Clock, Moment};
use tokio::time::Instant;

/// The start of the simulated wall clock in microseconds since 1970: 2026-01-01.
const WALL_START_US: u64 = 1_767_225_600_000_000;
/// The time of a machine's clock when its process starts. So code can subtract a short duration from the current time.
const UPTIME: Duration = Duration::from_secs(1);

/// Converts between the true time and the time of a process's runtime.
#[derive(Clone, Copy)]
pub(super) struct Timebase {
    /// The true time at the start of the process.
    pub(super) started: Duration,
    /// The time of the runtime at the same moment.
    pub(super) origin: Instant,
    pub(super) speed: f64,
}

impl Timebase {
    /// Rounds down to whole milliseconds, which are the unit of tokio's timers.
    pub(super) fn instant(&self, true_time: Duration) -> Instant {
        self.origin + Duration::from_millis((true_time - self.started).mul_f64(self.speed).as_millis() as u64)
    }
}

thread_local! {
    /// The current step, and the process that is running.
    static CURRENT: RefCell<(Range<Duration>, Option<Timebase>)> = const { RefCell::new((Duration::ZERO..Duration::ZERO, None)) };
}

pub(super) fn set_true_time(step: Range<Duration>, running: Option<Timebase>) {
    CURRENT.set((step, running));
}

/// Returns the true time since the start of the run. The code under test can't read it.
pub fn now() -> Duration {
    CURRENT.with_borrow(|(step, running)| match running {
        Some(process) => {
            (process.started + process.origin.elapsed().div_f64(process.speed)).clamp(step.start, step.end)
        }
        None => step.start,
    })
}

/// How many microseconds the wall clock of a machine is ahead.
pub(crate) type WallOffset = Arc<AtomicI64>;

/// The clock of the process that is running.
#[derive(Debug, Default)]
pub(crate) struct SimClock(pub(crate) WallOffset);

impl Clock for SimClock {
    fn now(&self) -> Moment {
        let running = CURRENT.with_borrow(|(_, running)| *running);
        Moment::default() + UPTIME + running.map_or(Duration::ZERO, |process| process.origin.elapsed())
    }

    fn wall_micros(&self) -> u64 {
        (WALL_START_US + now().as_micros() as u64).saturating_add_signed(self.0.load(Ordering::Relaxed))
    }
}
