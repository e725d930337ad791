//! The guard: a small process between `palisade` and its command, which kills all processes of the command when `palisade` dies.
//!
//! The guard is a *subreaper*: the kernel makes it the parent of each orphan below it. So a process can't escape by `setsid` or a
//! double fork, and the command has ended when the guard has no children. The guard has its own process group.

use std::io;
use std::os::unix::process::CommandExt;
use std::time::Instant;

use nix::sys::signal::SigSet;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgrp, getpid, getppid, kill_process, kill_process_group,
    set_child_subreaper, set_parent_process_death_signal, setpgid, wait,
};

use super::exec::ExecChildArgs;
use super::group::{CHECK_INTERVAL, WAIT_AFTER_KILL};
use super::launch::exec_child;
use super::processes::descendants;
use super::reports::{Report, Reporter};
use super::signals::{FORWARDED, asks_to_end};
use crate::exit::Exit;

struct Guard {
    parent: u32,
    leader: Pid,
    has_leader_ended: bool,
    reporter: Reporter,
}

/// Starts the command, and returns when all its processes have ended.
pub(super) fn run(arguments: &ExecChildArgs, reports: i32) -> io::Result<Exit> {
    let reporter = Reporter::open(reports)?;
    set_child_subreaper(Some(getpid()))?;
    // This signal also wakes a guard that was stopped.
    set_parent_process_death_signal(Some(Signal::CONT))?;
    if living_parent(arguments.parent).is_none() {
        return Err(io::Error::other("`palisade` had already ended"));
    }
    let mut command = exec_child()?;
    command.arg("--reports").arg(reports.to_string()).arg("--").args(&arguments.command).process_group(0);
    // The command may send a signal to its parent at once. `exec-child` unblocks the signals again.
    SigSet::all().thread_block()?;
    let leader = Pid::from_child(&command.spawn()?);
    if arguments.join_group {
        setpgid(None, Some(leader))?;
    }
    reporter.send(&[Report::Started(leader.as_raw_pid())]);
    let mut guard = Guard { parent: arguments.parent, leader, has_leader_ended: false, reporter };
    let result = guard.supervise();
    guard.kill_all()?;
    result.map(|()| Exit::OK)
}

fn living_parent(expected: u32) -> Option<Pid> {
    getppid().filter(|parent| u32::try_from(parent.as_raw_pid()) == Ok(expected))
}

impl Guard {
    /// Returns when all processes of the command have ended, or `palisade` has.
    fn supervise(&mut self) -> io::Result<()> {
        let next = SignalFd::new(&SigSet::all())?;
        let pending = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_NONBLOCK)?;
        while living_parent(self.parent).is_some() {
            let reports = self.reap()?;
            // A signal that has caused the end of the command must be reported before that end. The SIGCHLD of a later end may be
            // among these signals, so the loop then starts over.
            let mut has_news = false;
            while let Some(signal) = pending.read_signal()? {
                self.pass_on(signal.ssi_signo, signal.ssi_pid);
                has_news = true;
            }
            self.reporter.send(&reports);
            if matches!(reports.last(), Some(Report::Empty)) {
                break;
            }
            if !has_news && let Some(signal) = read_next(&next)? {
                self.pass_on(signal.ssi_signo, signal.ssi_pid);
            }
        }
        Ok(())
    }

    /// Collects the children that have ended or stopped, without waiting.
    fn reap(&mut self) -> io::Result<Vec<Report>> {
        let mut reports = Vec::new();
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((child, status))) if child == self.leader && !self.has_leader_ended => {
                    self.has_leader_ended = !status.stopped();
                    reports.push(
                        status.stopping_signal().map_or(Report::Ended(status.as_raw()), Report::Stopped),
                    );
                }
                Ok(Some(_)) => {}
                Ok(None) => return Ok(reports),
                Err(Errno::CHILD) => {
                    reports.push(Report::Empty);
                    return Ok(reports);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Passes a signal on to `palisade`, because `kill $PPID` in the command is meant for it. `sender` is 0 for a terminal.
    fn pass_on(&self, number: u32, sender: u32) {
        let signal = FORWARDED.into_iter().find(|signal| u32::try_from(signal.as_raw()) == Ok(number));
        let Some(signal) = signal.filter(|_| sender != self.parent) else { return };
        if asks_to_end(signal) {
            self.reporter.send(&[Report::Interrupted]);
        }
        if let Some(parent) = living_parent(self.parent).filter(|_| sender != 0) {
            // The next round notices if the parent has just ended.
            let _ = kill_process(parent, signal);
        }
    }

    /// Gives up after a while, because processes of other users can't be killed.
    fn kill_all(&mut self) -> io::Result<()> {
        if !self.has_leader_ended && getpgrp() != self.leader {
            // This is much faster than the search below, and hits the whole group at the same moment.
            let _ = kill_process_group(self.leader, Signal::KILL);
            std::thread::sleep(CHECK_INTERVAL);
        }
        let deadline = Instant::now() + WAIT_AFTER_KILL;
        while !matches!(self.reap()?.last(), Some(Report::Empty)) {
            let is_last_attempt = Instant::now() >= deadline;
            descendants(getpid()).iter().for_each(|process| process.send(Signal::KILL));
            if is_last_attempt {
                break;
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
        Ok(())
    }
}

/// Waits for a signal. Returns `None` if a stop of this process has ended the wait.
fn read_next(signals: &SignalFd) -> io::Result<Option<nix::sys::signalfd::siginfo>> {
    match signals.read_signal() {
        Err(nix::errno::Errno::EINTR) => Ok(None),
        result => Ok(result?),
    }
}
