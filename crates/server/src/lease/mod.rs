//! Measures time on the leader, and proposes the end of sessions, lock-delays, waits and overdue holds (`docs/internals/spec.md`, section
//! 3).
//!
//! The lock table has no clock, so that all nodes compute the same state. Instead, the leader keeps timers in a [`LeaseClock`],
//! and proposes a command when one runs out. Read `clock` first. `timers` has the data structures, and `proposer` is the task
//! that asks the clock what is due. The other modules mostly add methods to `LeaseClock`.

mod applied_times;
mod clock;
mod deadlines;
mod leader_minutes;
mod proposal_results;
pub(crate) mod proposer;
mod start_timers;
#[cfg(test)]
mod tests;
mod timers;
mod unnotified;

pub(crate) use self::clock::{LeaseClock, PendingActivity};
