//! Tests of the table's commands.
//!
//! Each test applies commands to a [`test_table::TestTable`] and checks replies, events and state.
//! The comment at the top of `test_table.rs` explains the names and numbers that the tests use.

mod access;
mod acquire;
mod argument_limits;
mod bootstrap;
mod break_lock;
mod cancel;
mod check;
mod close_session;
mod confirm_floor;
mod deadlocks;
mod end_lock_delay;
mod end_overdue;
mod end_session;
mod end_wait;
mod exactly_once;
mod expire_sessions;
mod job_timeline;
mod leader_ready;
mod multi_lock;
mod open_session;
mod partial_holds;
mod principal_limits;
mod record_keepalives;
mod record_reports;
mod release;
mod report_progress;
mod restore;
mod restore_jobs;
mod retire_key;
mod runs;
mod semaphores;
mod set_capacity;
mod set_checkpoint;
mod set_delay_rule;
mod set_limits;
mod set_metadata;
mod set_version;
mod shared_mode;
mod start_epoch;
mod test_holders;
pub(crate) mod test_table;
mod tick;
mod view;
