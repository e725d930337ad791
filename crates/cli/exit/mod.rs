//! Exit codes of the program.
//!
//! `palisade lock` and `palisade elect` return the code of their command, as `flock` and `timeout` do. Their own codes are 123 to
//! 127. All other commands use small numbers. The code 6 has no constant here, because it only comes from the table of
//! error names in `palisade_proto`.

pub(crate) mod failure;

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};

/// The exit code of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Code(u8),
    /// The lock was lost while the command ran. The code is 123. This variant differs from `Code(123)`, because the command
    /// itself can exit with 123, as `xargs` does.
    Lost,
}

impl Exit {
    /// Success, or the answer is yes.
    pub(crate) const OK: Self = Self::Code(0);
    /// The answer is no: a sequencer isn't current, a lock isn't held, or the cluster has no quorum. Failures without
    /// a code of their own also use it.
    pub(crate) const NO: Self = Self::Code(1);
    /// Invalid arguments or settings.
    pub(crate) const USAGE: Self = Self::Code(2);
    /// No node responded in time. Another try may succeed.
    pub(crate) const UNAVAILABLE: Self = Self::Code(3);
    pub(crate) const DENIED: Self = Self::Code(4);
    pub(crate) const NOT_FOUND: Self = Self::Code(5);
    /// An internal error.
    pub(crate) const DEFECT: Self = Self::Code(70);

    /// `lock`, `elect`: the lock was lost while the command ran.
    pub(crate) const LOST: Self = Self::Lost;
    /// `lock`, `elect`: the lock was not acquired in time.
    pub(crate) const NOT_ACQUIRED: Self = Self::Code(124);
    /// `lock`, `elect`: palisade itself failed.
    pub(crate) const FAILED: Self = Self::Code(125);
    /// `lock`, `elect`: the command could not be executed.
    pub(crate) const NOT_RUNNABLE: Self = Self::Code(126);
    /// `lock`, `elect`: the command was not found.
    pub(crate) const NO_SUCH_COMMAND: Self = Self::Code(127);

    /// `lock`, `elect`: Ctrl-C ended the command or the wait.
    pub(crate) const INTERRUPTED: Self = Self::Code(130);

    /// Wraps a code that is given as a number, for example by `--conflict-exit-code` or by the table of error names.
    pub(crate) const fn from_code(code: u8) -> Self {
        Self::Code(code)
    }

    /// Returns the code that a shell reports for a process that signal `number` ended.
    pub(crate) fn signalled(number: i32) -> Self {
        u8::try_from(number).map_or(Self::FAILED, |number| Self::Code(number.saturating_add(128)))
    }

    /// Returns the code for the exit status of a command.
    pub(crate) fn of(status: ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => u8::try_from(code).map_or(Self::FAILED, Self::Code),
            (None, Some(signal)) => Self::signalled(signal),
            (None, None) => Self::FAILED,
        }
    }

    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Lost => 123,
        }
    }
}

/// Returns the meaning of an exit code. The page `palisade help exit-codes` must contain the same text.
///
/// Returns `None` for all other codes. These usually come from the user's command.
pub(crate) const fn meaning(code: u8) -> Option<&'static str> {
    Some(match code {
        0 => "success, or the answer is yes: serving, held, current",
        1 => "the answer is no: no quorum, not held, not current; or another failure",
        2 => "invalid arguments or settings",
        3 => "no node responded in time, or an address is in use; try again",
        4 => "permission denied",
        5 => "not found",
        6 => "another client holds the lock",
        70 => "internal error",
        123 => "the lock was lost while the command ran, so the command was stopped",
        124 => "the lock was not acquired in time",
        125 => "palisade itself failed, for example because of invalid arguments",
        126 => "the command could not be executed",
        127 => "the command was not found",
        _ => return None,
    })
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_is_that_of_the_command_or_signal() {
        // `from_raw` takes the status of `wait`: `code << 8` for an exit code, or the number of a signal.
        assert_eq!(Exit::of(ExitStatus::from_raw(0)), Exit::OK);
        assert_eq!(Exit::of(ExitStatus::from_raw(7 << 8)).code(), 7);
        assert_eq!(Exit::of(ExitStatus::from_raw(15)).code(), 143);
    }
}
