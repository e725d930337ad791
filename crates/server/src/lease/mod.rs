//! Measures time on the leader, and proposes the end of sessions, lock-delays, waits and overdue holds (`docs/internals/spec.md`, section
//! 3).
//!
//! The lock table has no clock, so that all nodes compute the same state. Instead, the leader keeps timers in a [`LeaseClock`],
//! and proposes a command when one runs out. Read `clock` first. `timers` has the data structures. The other modules mostly
//! add methods to `LeaseClock`.
//!
//! Nothing in this folder does I/O or uses the rest of the server, because `tests/search` compiles it too. The task that asks
//! the clock what is due is `tasks/lease_proposer.rs`.

mod applied_times;
mod clock;
mod deadlines;
mod leader_minutes;
mod proposal_results;
mod requests;
mod start_timers;
#[cfg(test)]
mod tests;
mod timers;
mod unnotified;

pub(crate) use self::clock::LeaseClock;
pub(crate) use self::requests::{PendingActivity, Proof};
pub(crate) use self::unnotified::Untold;
