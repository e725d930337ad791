//! Converts the data directories of a stopped cluster of the release 6f68d71 (crates/migrate/README.md).
//!
//! `read` finds the newest lock table with the code of that release, `convert` turns it into today's table, and `write` gives each
//! node a new directory that starts from it. The old directories are only copied, and the result appears in one step. So an
//! interrupted run loses nothing.
//!
//! Without the Git history, `build.rs` can't get that code. The program then only says what it needs.

#[cfg(has_history)]
mod convert;
#[cfg(has_history)]
mod migration;
#[cfg(has_history)]
mod read;
#[cfg(has_history)]
mod write;

use std::process::ExitCode;

#[cfg(has_history)]
fn main() -> ExitCode {
    migration::run()
}

#[cfg(not(has_history))]
fn main() -> ExitCode {
    eprintln!(
        "palisade-migrate: this build can't migrate, because its source lacked the commit 6f68d71; build it in a Git clone with \
         the whole history, if necessary after `git fetch --unshallow`"
    );
    ExitCode::FAILURE
}
