//! Lends the controlling terminal to the command that `palisade lock` runs, as a shell does for its jobs.
//!
//! Only the foreground process group of a terminal can read from it, and only that group gets Ctrl-C and Ctrl-Z. The
//! command usually runs in its own process group. If that isn't the foreground group, the kernel stops the command when
//! it reads. To *lend* the terminal means to make the command's group the foreground group.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::process::ExitStatus;

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rustix::process::{Pid, Signal, getpgid, getpgrp, getppid, getsid, kill_process_group};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

use super::group::Group;
use super::processes::parent_of;

/// The controlling terminal of this process.
///
/// As long as this value exists, SIGTTOU is blocked on this thread. Otherwise the kernel would stop this process when
/// it takes the terminal back. Create it after the command was started, because commands inherit blocked signals.
pub(crate) struct Terminal {
    device: File,
    /// The settings before the command started. If the command is killed, it can't restore them itself.
    settings: Option<Termios>,
    /// The command's process group is the foreground group.
    lent: bool,
    was_lent_at_end: bool,
}

impl Terminal {
    /// Opens the terminal. Returns `None` if this process has none, for example under cron or systemd.
    pub(crate) fn open() -> Option<Self> {
        let device = File::options().read(true).write(true).open("/dev/tty").ok()?;
        // After `unshare --pid`, the group of this process has no ID, so it could never take the terminal back.
        Pid::from_raw(nix::unistd::getpgrp().as_raw())?;
        sigttou().thread_block().ok()?;
        let settings = tcgetattr(&device).ok();
        Some(Self { device, settings, lent: false, was_lent_at_end: false })
    }

    /// Lends the terminal to the command, if stdin and stdout are a terminal.
    ///
    /// Otherwise, another command may need the terminal, for example `less` in `palisade lock nightly -- ./report | less`. The
    /// command then gets the terminal when it reads from it.
    pub(super) fn lend_if_interactive(&mut self, group: &Group) {
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            self.lend(group);
        }
    }

    /// Lends the terminal to the command. Returns false if this process is in the background and has no terminal to lend, or if
    /// the command has no process group of its own.
    pub(super) fn lend(&mut self, group: &Group) -> bool {
        let Some(group) = group.id() else { return false };
        let foreground = tcgetpgrp(&self.device).ok();
        if foreground != Some(getpgrp()) && !self.lent {
            return false;
        }
        self.lent = tcsetpgrp(&self.device, group).is_ok();
        self.lent
    }

    /// Checks again which group has the terminal, and lends it if possible. Call this after SIGCONT, because the shell may
    /// have changed the foreground group while this process was stopped.
    pub(super) fn handle_continued(&mut self, group: &Group) {
        let foreground = tcgetpgrp(&self.device).ok();
        self.lent = foreground.is_some() && foreground == group.id();
        if !self.lent {
            self.lend_if_interactive(group);
        }
    }

    pub(super) fn is_lent(&self) -> bool {
        self.lent
    }

    /// Takes the terminal back, if it is lent.
    pub(super) fn take_back(&mut self) {
        if std::mem::take(&mut self.lent)
            && let Err(error) = tcsetpgrp(&self.device, getpgrp())
        {
            tracing::debug!(%error, "could not take the terminal back");
        }
    }

    /// Takes the terminal back when the command has ended. If a signal has killed it, this also restores the terminal's settings.
    pub(super) fn take_back_after(&mut self, status: ExitStatus) {
        if !self.lent {
            return;
        }
        self.take_back();
        self.was_lent_at_end = true;
        // `Drain` would wait for the terminal's output, which Ctrl-S can stop for any time.
        if let Some(settings) = &self.settings
            && status.code().is_none()
            && let Err(error) = tcsetattr(&self.device, OptionalActions::Now, settings)
        {
            tracing::debug!(%error, "could not restore the settings of the terminal");
        }
    }

    /// While the terminal was lent, Ctrl-C reached only the command's process group. If a script started `palisade lock`, the
    /// user expects that script to end as well. So this sends SIGINT to the group of this process.
    pub(super) fn pass_on_ctrl_c(&self) {
        if self.was_lent_at_end {
            signal_own_group(Signal::INT);
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
        // Blocking succeeded in `open`, so this succeeds as well.
        let _ = sigttou().thread_unblock();
    }
}

fn sigttou() -> SigSet {
    SigSet::from_iter([NixSignal::SIGTTOU])
}

/// Stops this process and the rest of its process group, for example a script that runs it. Returns after SIGCONT.
pub(super) fn stop_own_group() {
    crate::output::stderr::flush();
    signal_own_group(Signal::STOP);
}

fn signal_own_group(signal: Signal) {
    if let Err(error) = kill_process_group(getpgrp(), signal) {
        tracing::debug!(%error, signal = signal.as_raw(), "could not send a signal to this process group");
    }
}

/// Returns whether a shell can continue this process with `fg` after a stop.
///
/// Such a shell is the parent of a process in this group. It is in the same session, but in another group.
pub(super) fn has_job_control() -> bool {
    let (group, session) = (getpgrp(), getsid(None));
    let mut ancestor = getppid();
    while let Some(process) = ancestor {
        match getpgid(Some(process)) {
            Ok(other) if other == group => ancestor = parent_of(process),
            Ok(_) => return session.is_ok() && getsid(Some(process)) == session,
            Err(_) => return false,
        }
    }
    false
}
