//! Tests the command line: runs the `palisade` program as a process, and checks its output and its exit code.
//!
//! The modules `terminal` and `wrapper` contain only helpers.

mod admin;
mod bench;
mod blocked_output;
mod causes;
mod conform;
mod demo;
mod display;
mod documents;
mod drill;
mod elect;
mod exec_child;
mod failing_stderr;
mod fence_command;
mod hangup;
mod lock_codes;
mod lock_cron;
mod lock_environment;
mod lock_escapes;
mod lock_loss;
mod lock_messages;
mod lock_modes;
mod lock_once;
mod lock_signals;
mod lock_survivors;
mod lock_terminal;
mod terminal;
mod usage;
mod views;
mod watching;
mod without_cluster;
mod wrapper;

use palisade_testkit::live::palisade;
