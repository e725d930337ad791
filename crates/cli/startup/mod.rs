//! Defines the command line, starts the log, and runs the command that `main` has parsed.

pub(crate) mod command_line;
pub(crate) mod dispatch;
mod log_limit;
pub(crate) mod logging;
