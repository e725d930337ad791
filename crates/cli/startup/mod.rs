//! Starts the log, and then runs the command that `main` has parsed.

pub(crate) mod dispatch;
mod log_limit;
pub(crate) mod logging;
