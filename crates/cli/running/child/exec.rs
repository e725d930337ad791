//! The hidden command `palisade exec-child`, through which `palisade lock` starts its command.
//!
//! It asks the kernel to kill it when `palisade lock` dies, and then replaces itself with the command. Only a process itself can
//! set this parent-death signal, and the standard library has no safe way to run code between fork and exec.
//!
//! The setting survives exec, except for set-user-ID programs. Processes that the command starts don't inherit it, so usually a
//! guard stands between the two (`guard.rs`). That is this command too, with `--guard`.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::Args;
use nix::sys::signal::SigSet;

use super::reports::{self, Report};
use crate::exit::Exit;

#[derive(Debug, Args)]
pub(crate) struct ExecChildArgs {
    /// ID of the process that must be the parent
    #[arg(long)]
    pub(crate) parent: u32,
    /// Descriptor of the pipe for reports about the command
    #[arg(long)]
    pub(crate) reports: Option<i32>,
    /// Descriptor of the pipe for requests to the guard
    #[arg(long)]
    pub(crate) requests: Option<i32>,
    /// Start the command as a child, and kill all its processes when the parent dies
    #[arg(long, requires_all = ["reports", "requests"])]
    pub(crate) guard: bool,
    /// Move the guard into the process group of the command, where it notices Ctrl-C
    #[arg(long, requires = "guard")]
    pub(crate) join_group: bool,
    /// Command to run and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

/// Replaces this process with the command. Returns only if that fails, or if this process is a guard.
pub(crate) fn exec(arguments: &ExecChildArgs) -> Exit {
    // The lock stays held until this process has ended, so a blocked stderr must not keep it alive.
    let report = |message: String| {
        crate::output::stderr::start_queue();
        say!("palisade: {message}");
    };
    #[cfg(target_os = "linux")]
    if arguments.guard {
        return super::guard::run(arguments).unwrap_or_else(|error| {
            report(format!("the guard of the command has failed: {error}"));
            Exit::FAILED
        });
    }
    let reporter = match prepare(arguments) {
        Ok(reporter) => reporter,
        Err(error) => {
            report(error.to_string());
            return Exit::FAILED;
        }
    };
    let Some((program, rest)) = arguments.command.split_first() else { return Exit::FAILED };
    let error = Command::new(program).args(rest).exec();
    // The exit code can't say this, because a script also exits with 127 if it calls a missing program.
    if let Some(reporter) = reporter {
        reports::send(reporter, &[Report::NotExecuted]);
    }
    report(format!("could not run {}: {error}", program.display()));
    if error.kind() == io::ErrorKind::NotFound { Exit::NO_SUCH_COMMAND } else { Exit::NOT_RUNNABLE }
}

/// Gives this process the state that the command must inherit. Returns the pipe of the guard, if there is one.
fn prepare(arguments: &ExecChildArgs) -> io::Result<Option<File>> {
    die_with_parent(arguments.parent)?;
    // A guard blocks all signals, and its child inherits that.
    SigSet::all().thread_unblock()?;
    arguments.reports.map(reports::take).transpose()
}

/// Ends this process with SIGINT. Returns only if that fails.
///
/// After Ctrl-C, bash stops a loop or a script only if the command died of SIGINT. The exit code 130 isn't enough. This process
/// has a handler for SIGINT and can't remove it, but exec resets all handlers. So this process replaces itself with a shell
/// that sends SIGINT to itself.
pub(crate) fn die_of_sigint() {
    // This fails if there is no shell. Then the caller exits with code 130 instead.
    let _ = Command::new("/bin/sh").args(["-c", "kill -INT $$"]).exec();
}

/// Asks the kernel to kill this process when the thread that started it ends.
#[cfg(target_os = "linux")]
fn die_with_parent(parent: u32) -> io::Result<()> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};

    set_parent_process_death_signal(Some(Signal::KILL))?;
    // If the parent ended before this call, the kernel sends no signal, but this process has another parent now.
    let actual = getppid().and_then(|pid| u32::try_from(pid.as_raw_nonzero().get()).ok());
    if actual != Some(parent) {
        return Err(io::Error::other("did not start the command, because `palisade` had already ended"));
    }
    Ok(())
}

/// Does nothing, because this system has no parent-death signal. If `palisade lock` is killed, the command continues without
/// the lock.
#[cfg(not(target_os = "linux"))]
fn die_with_parent(_parent: u32) -> io::Result<()> {
    Ok(())
}
