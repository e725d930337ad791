//! The lock table of Palisade: the state that all nodes replicate, and the code that changes it.
//!
//! [`LockTable::apply`](table::LockTable::apply) takes one committed log entry, changes the table, and
//! returns a reply and events. This crate opens no sockets or files, reads no clock and uses no random
//! numbers. So all nodes that apply the same log have the same table.
//!
//! Read [`command`], [`reply`] and [`event`] first: they define what goes in and out. [`session`] and
//! [`lock`] define the state, and [`table`] has one file for each command. [`sequencer`] and [`floors`]
//! define what storage needs to check tokens.

pub mod access;
pub mod acquisitions;
mod change;
pub mod command;
pub mod event;
pub mod floors;
pub mod held_lock;
pub mod history;
pub mod ids;
mod invariants;
pub mod job_details;
pub mod job_timeline;
pub mod jobs;
pub mod lease;
pub mod limits;
pub mod lock;
pub mod mode;
pub mod payload;
pub mod queue;
pub mod recurring;
pub mod rejections;
pub mod reply;
pub mod reports;
pub mod rights;
pub mod runs;
pub mod sequencer;
pub mod sequencer_check;
pub mod sequencer_text;
pub mod session;
pub mod signed_floor;
pub mod small_map;
pub mod span;
pub mod table;
pub mod token;
pub mod usage;
