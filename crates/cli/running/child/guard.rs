//! The guard: a small process between `palisade` and its command, which stops the command on request, or when `palisade` dies.
//!
//! The guard is a *subreaper*: the kernel makes it the parent of each orphan below it. So a process can't escape by `setsid` or a
//! double fork, and the command has ended when the guard has no children. The guard has its own process group.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::SigSet;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{
    Pid, Signal, WaitOptions, getpgrp, getpid, getppid, kill_process, set_child_subreaper,
    set_parent_process_death_signal, setpgid, wait,
};

use super::exec::ExecChildArgs;
use super::launch::exec_child;
use super::reports::{Inbox, Report, Request, reopen, send, take};
use super::scope::Scope;
use super::signals::{FORWARDED, asks_to_end};
use super::stopper::Stopper;
use crate::exit::Exit;

struct Guard {
    parent: u32,
    /// `None` after its end.
    leader: Option<Pid>,
    stopper: Stopper,
    reporter: File,
    requests: File,
    signals: SignalFd,
}

/// Starts the command, and returns when all its processes that must end have ended.
pub(super) fn run(arguments: &ExecChildArgs) -> io::Result<Exit> {
    let (reports, requests) = arguments.reports.zip(arguments.requests).ok_or(io::ErrorKind::InvalidInput)?;
    let reporter = reopen(reports)?;
    let requests = take(requests)?;
    ioctl_fionbio(&requests, true)?;
    let signals = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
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
    send(&reporter, &[Report::Started(leader.as_raw_pid())]);
    let stopper = Stopper::new(Scope::Descendants, Some(leader));
    // After an error, `palisade` inherits the processes.
    let mut guard =
        Guard { parent: arguments.parent, leader: Some(leader), stopper, reporter, requests, signals };
    guard.supervise()?;
    if guard.stopper.has_stopped() {
        // Freeing this process costs more than all its signals. If many shards are lost, the other guards must send theirs first.
        let _ = rustix::process::nice(19);
        std::thread::yield_now();
    }
    Ok(Exit::OK)
}

fn living_parent(expected: u32) -> Option<Pid> {
    getppid().filter(|parent| u32::try_from(parent.as_raw_pid()) == Ok(expected))
}

impl Guard {
    fn supervise(&mut self) -> io::Result<()> {
        let mut inbox = Inbox::default();
        loop {
            // `palisade` can end right after its last request, so look at it first.
            let is_orphan = living_parent(self.parent).is_none();
            let mut reports = self.reap()?;
            for request in inbox.read(&self.requests)?.into_iter().chain(is_orphan.then_some(Request::Kill)) {
                if matches!(request, Request::Leave) {
                    return Ok(());
                }
                self.stopper.handle(request);
            }
            reports.extend(self.stopper.advance());
            // A signal that has caused the end of the command must be reported before that end. The SIGCHLD of a later end may be
            // among these signals, so the loop then starts over.
            let mut has_news = false;
            while let Some(signal) = self.signals.read_signal()? {
                self.pass_on(signal.ssi_signo, signal.ssi_pid);
                has_news = true;
            }
            send(&self.reporter, &reports);
            if reports.iter().any(|report| matches!(report, Report::Empty | Report::Survivors(_))) {
                return Ok(());
            }
            if !has_news {
                self.wait_for_news()?;
            }
        }
    }

    fn wait_for_news(&self) -> io::Result<()> {
        let mut sources =
            [self.signals.as_fd(), self.requests.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let limit =
            self.stopper.pause().map(|pause| u16::try_from(pause.as_millis() + 1).unwrap_or(u16::MAX));
        match poll(&mut sources, PollTimeout::from(limit)) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Collects the children that have ended or stopped, without waiting.
    fn reap(&mut self) -> io::Result<Vec<Report>> {
        let mut reports = Vec::new();
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((child, status))) if Some(child) == self.leader => match status.stopping_signal() {
                    Some(signal) => reports.push(Report::Stopped(signal)),
                    None => {
                        self.leader = None;
                        self.stopper.leader_ended(status.terminating_signal());
                        reports.push(Report::Ended(status.as_raw()));
                    }
                },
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
    fn pass_on(&mut self, number: u32, sender: u32) {
        let signal = FORWARDED.into_iter().find(|signal| u32::try_from(signal.as_raw()) == Ok(number));
        let Some(signal) = signal.filter(|_| ![self.parent, std::process::id()].contains(&sender)) else {
            return;
        };
        if signal == Signal::INT && sender == 0 {
            self.stopper.note_ctrl_c(getpgrp());
            send(&self.reporter, &[Report::CtrlC]);
        } else if asks_to_end(signal) {
            send(&self.reporter, &[Report::Interrupted]);
        }
        if let Some(parent) = living_parent(self.parent).filter(|_| sender != 0) {
            // The next round notices if the parent has just ended.
            let _ = kill_process(parent, signal);
        }
    }
}
