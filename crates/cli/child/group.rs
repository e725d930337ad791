//! Sends signals to the processes of the command that `palisade lock` runs, counts them, and ends them.
//!
//! The command's first process is the *leader* of its process group, and its PID is the ID of the group. (This has nothing to
//! do with a Raft leader.) Usually a guard (`guard.rs`) is its parent, and all its processes are the descendants of that guard.
//!
//! Without a guard, the leader is a child of this process, which doesn't reap it until the other processes of the group have
//! ended. The zombie keeps its PID reserved, so a signal can't reach an unrelated group that has been given the same ID.

use std::collections::HashSet;
use std::fmt;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use tokio::process::Child;
use tokio::signal::unix;
use tokio::time::{Instant, timeout_at};

use super::ProcessGroup;
use super::processes::{alive_in, descendants};
use super::reports::Reports;
use super::signals::Signals;

/// Time between two checks of whether a process group has ended. Polling is needed, because the kernel notifies a process
/// only when its direct children exit.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time to wait for processes to disappear after SIGKILL. A process that waits for a broken disk can take forever.
pub(super) const WAIT_AFTER_KILL: Duration = Duration::from_secs(5);

/// The state of the command's first process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderState {
    Running,
    /// The process was stopped. Each stop is reported only once.
    Stopped(StopReason),
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    /// It tried to use the terminal from the background.
    NeedsTerminal,
    /// Somebody pressed Ctrl-Z or sent a signal.
    Requested,
}

impl StopReason {
    fn of(signal: i32) -> Self {
        let by_terminal = [Signal::TTIN, Signal::TTOU].iter().any(|stop| stop.as_raw() == signal);
        if by_terminal { Self::NeedsTerminal } else { Self::Requested }
    }
}

/// The processes that belong to a command. Dropping this value kills them.
pub(crate) struct Group {
    /// The guard, or else the leader.
    pub(crate) child: Child,
    child_id: Pid,
    child_changed: unix::Signal,
    /// `None` without a guard.
    reports: Option<Reports>,
    /// The command's first process. With [`ProcessGroup::OwnGroup`], this is the ID of the group as well.
    leader: Pid,
    process_group: ProcessGroup,
    /// The first process has ended.
    ended: bool,
    /// No process is left, and their IDs may be in use again.
    is_gone: bool,
}

impl Group {
    /// With a guard, this waits until it has started the leader. `child_changed` must be older than `child`.
    pub(super) async fn new(
        child: Child,
        child_changed: unix::Signal,
        mut reports: Option<Reports>,
        process_group: ProcessGroup,
    ) -> io::Result<Self> {
        let child_id = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let child_id =
            child_id.ok_or_else(|| io::Error::other("the system returned an invalid process ID"))?;
        let leader = match &mut reports {
            Some(reports) => reports.leader().await?,
            None => child_id,
        };
        Ok(Self {
            child,
            child_id,
            child_changed,
            reports,
            leader,
            process_group,
            ended: false,
            is_gone: false,
        })
    }

    pub(crate) fn leader(&self) -> Pid {
        self.leader
    }

    /// Returns whether the command couldn't be executed. Without a guard, this is unknown.
    pub(super) fn has_failed_to_execute(&self) -> bool {
        self.reports.as_ref().is_some_and(|reports| reports.has_failed_to_execute)
    }

    /// Returns whether the guard has seen a request to end the command, which may have bypassed this process.
    pub(super) fn was_interrupted(&self) -> bool {
        self.reports.as_ref().is_some_and(|reports| reports.was_interrupted)
    }

    /// Waits until the state of the first process may have changed. Cancel safe.
    pub(super) async fn changed(&mut self) {
        match &mut self.reports {
            Some(reports) => tokio::select! {
                () = reports.changed() => {}
                _ = self.child_changed.recv() => self.continue_guard(),
            },
            None => drop(self.child_changed.recv().await),
        }
    }

    /// A stopped guard would never report the end of the command.
    fn continue_guard(&self) {
        let options = WaitIdOptions::NOHANG | WaitIdOptions::STOPPED;
        if let Ok(Some(_)) = waitid(WaitId::Pid(self.child_id), options) {
            // This fails only if the guard has just ended.
            let _ = kill_process(self.child_id, Signal::CONT);
        }
    }

    pub(crate) fn has_leader_ended(&mut self) -> io::Result<bool> {
        Ok(self.leader_state()? == LeaderState::Ended)
    }

    /// Kills what is left, and returns the status of the first process. Call this only after that has ended.
    pub(crate) async fn finish(&mut self) -> io::Result<ExitStatus> {
        self.kill();
        self.is_gone = true;
        match self.reports.as_ref().and_then(|reports| reports.status) {
            Some(status) => Ok(status),
            None => self.child.wait().await,
        }
    }

    /// Returns the ID of the command's own process group, if it has one.
    pub(super) fn id(&self) -> Option<Pid> {
        (self.process_group == ProcessGroup::OwnGroup).then_some(self.leader)
    }

    /// Returns the state of the first process without reaping it.
    pub(super) fn leader_state(&mut self) -> io::Result<LeaderState> {
        if self.ended {
            return Ok(LeaderState::Ended);
        }
        if let Some(reports) = &mut self.reports {
            reports.read()?;
            // If the guard is killed, the kernel kills the leader.
            self.ended = reports.status.is_some() || reports.is_closed;
            let stopped =
                reports.stop_signal.take().map(|signal| LeaderState::Stopped(StopReason::of(signal)));
            return Ok(if self.ended { LeaderState::Ended } else { stopped.unwrap_or(LeaderState::Running) });
        }
        let options = WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if waitid(WaitId::Pid(self.leader), options | WaitIdOptions::EXITED)?.is_some() {
            self.ended = true;
            return Ok(LeaderState::Ended);
        }
        let state = self.stop_state()?;
        self.ended = state == LeaderState::Ended;
        Ok(state)
    }

    /// Returns `Stopped` if the first process was stopped since the last call, `Ended` if it has just exited, and otherwise
    /// `Running`.
    fn stop_state(&self) -> io::Result<LeaderState> {
        // Without NOWAIT, the kernel reports each stop only once.
        let stopped = match waitid(WaitId::Pid(self.leader), WaitIdOptions::NOHANG | WaitIdOptions::STOPPED) {
            Ok(stopped) => stopped,
            // The process exited just after `leader_state` checked for that. A zombie can't be stopped, so the kernel
            // finds no child to wait for.
            Err(Errno::CHILD) => return Ok(LeaderState::Ended),
            Err(error) => return Err(error.into()),
        };
        let Some(signal) = stopped.and_then(|status| status.stopping_signal()) else {
            return Ok(LeaderState::Running);
        };
        Ok(LeaderState::Stopped(StopReason::of(signal)))
    }

    /// Forwards a signal that this process received.
    pub(super) fn forward(&self, signal: Signal) {
        // If the command is in the process group of `palisade`, the terminal has already sent it these signals.
        let from_terminal = matches!(signal, Signal::INT | Signal::QUIT | Signal::TSTP);
        if self.process_group == ProcessGroup::OwnGroup || !from_terminal {
            self.send(signal);
        }
        // A stopped process handles these signals only when it runs again, so continue it.
        if matches!(signal, Signal::TERM | Signal::HUP | Signal::INT | Signal::QUIT) {
            self.send(Signal::CONT);
        }
    }

    pub(super) fn send(&self, signal: Signal) {
        let sent = match self.process_group {
            ProcessGroup::OwnGroup => kill_process_group(self.leader, signal),
            ProcessGroup::Foreground => kill_process(self.leader, signal),
        };
        if let Err(error) = sent {
            tracing::debug!(%error, signal = signal.as_raw(), "could not send a signal to the command");
        }
    }

    /// Returns the guard, as long as it runs.
    fn guard(&self) -> Option<Pid> {
        self.reports.as_ref().filter(|reports| !reports.is_closed).map(|_| self.child_id)
    }

    /// Sends SIGKILL to all processes of the command.
    pub(super) fn kill(&self) {
        if self.is_gone {
            return;
        }
        match self.guard() {
            Some(guard) => descendants(guard).iter().for_each(|process| process.send(Signal::KILL)),
            None => self.send(Signal::KILL),
        }
    }

    /// Ends all processes: sends SIGTERM, and SIGKILL after `grace`. Meanwhile, forwards received signals except Ctrl-Z.
    ///
    /// Returns the number of processes that are still alive [`WAIT_AFTER_KILL`] after SIGKILL.
    pub(super) async fn end(&mut self, grace: Duration, signals: &mut Signals) -> io::Result<usize> {
        if self.is_empty()? {
            return Ok(0);
        }
        self.send(Signal::TERM);
        self.send(Signal::CONT);
        let mut asked = HashSet::from([self.leader.as_raw_pid()]);
        self.terminate_orphans(&mut asked);
        let terminate = |group: &Self| group.terminate_orphans(&mut asked);
        if self.ends_by(Instant::now() + grace, signals, terminate).await? {
            return Ok(0);
        }
        self.kill();
        // A process can start another one just before it is killed.
        if self.ends_by(Instant::now() + WAIT_AFTER_KILL, signals, Self::kill).await? {
            return Ok(0);
        }
        let alive = match self.guard() {
            Some(guard) => descendants(guard).iter().filter(|process| process.is_alive()).count(),
            None => alive_in(self.leader).unwrap_or(0),
        };
        Ok(alive.max(1))
    }

    /// Sends SIGTERM once to the process group of each process whose parent has ended. A living parent stops its children itself,
    /// and many programs skip their cleanup after a second signal.
    fn terminate_orphans(&self, asked: &mut HashSet<i32>) {
        let Some(guard) = self.guard() else { return };
        let processes = descendants(guard);
        let orphans = processes.iter().filter(|process| process.parent == guard.as_raw_pid());
        let groups: HashSet<i32> =
            orphans.map(|orphan| orphan.group).filter(|id| asked.insert(*id)).collect();
        for process in processes.iter().filter(|process| groups.contains(&process.group)) {
            process.send(Signal::TERM);
            process.send(Signal::CONT);
        }
    }

    /// Waits until all processes have ended, and calls `urge` at each check. Returns false if some are alive at the deadline.
    async fn ends_by(
        &mut self,
        deadline: Instant,
        signals: &mut Signals,
        mut urge: impl FnMut(&Self),
    ) -> io::Result<bool> {
        while !self.is_empty()? {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            self.continue_guard();
            // This reads all of `/proc`, so it waits until the first process has ended.
            if self.ended {
                urge(self);
            }
            let next_check = deadline.min(Instant::now() + CHECK_INTERVAL);
            match timeout_at(next_check, signals.next()).await {
                // Ignore Ctrl-Z. A stopped command would not end, and would keep the lock.
                Ok(Signal::TSTP) | Err(_) => {}
                Ok(signal) => self.forward(signal),
            }
        }
        Ok(true)
    }

    fn is_empty(&mut self) -> io::Result<bool> {
        if !self.has_leader_ended()? {
            return Ok(false);
        }
        if let Some(reports) = &mut self.reports {
            reports.read()?;
            self.is_gone |= reports.is_empty;
            if reports.is_empty || !reports.is_closed {
                return Ok(reports.is_empty);
            }
        }
        // Without `/proc`, only the first process can be counted.
        Ok(self.process_group == ProcessGroup::Foreground || alive_in(self.leader).unwrap_or(0) == 0)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process_group {
            ProcessGroup::OwnGroup => write!(f, "process group {}", self.leader.as_raw_nonzero()),
            ProcessGroup::Foreground => write!(f, "process {}", self.leader.as_raw_nonzero()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // `leader_state` first checks for an exit and then for a stop. The process can exit between these two checks.
    #[tokio::test]
    async fn stop_check_reports_an_exited_process_as_ended() {
        let changed = unix::signal(unix::SignalKind::child()).unwrap();
        let child = tokio::process::Command::new("true").process_group(0).spawn().unwrap();
        let group = Group::new(child, changed, None, ProcessGroup::OwnGroup).await.unwrap();
        waitid(WaitId::Pid(group.leader), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        assert_eq!(group.stop_state().unwrap(), LeaderState::Ended);
    }
}
