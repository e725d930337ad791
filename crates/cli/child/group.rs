//! Sends signals to the processes of the command that `palisade lock` runs, counts them, and ends them.
//!
//! The command's first process is the *leader* of its process group, and its PID is the ID of the group. (This has nothing to
//! do with a Raft leader.) When the leader exits, `palisade` doesn't reap it until the other processes of the group have ended.
//! The zombie keeps its PID reserved, so a signal can't reach an unrelated group that has been given the same ID.

use std::fmt;
use std::io;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use tokio::time::{Instant, timeout_at};

use super::ProcessGroup;
use super::signals::Signals;

/// Time between two checks of whether a process group has ended. Polling is needed, because the kernel notifies a process
/// only when its direct children exit.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time to wait for processes to disappear after SIGKILL. A process that waits for a broken disk can take forever.
const WAIT_AFTER_KILL: Duration = Duration::from_secs(5);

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

/// The processes that belong to a command.
pub(super) struct Group {
    /// The command's first process. With [`ProcessGroup::OwnGroup`], this is the ID of the group as well.
    leader: Pid,
    process_group: ProcessGroup,
    /// The first process has ended, but was not reaped.
    ended: bool,
}

impl Group {
    pub(super) fn new(leader: Pid, process_group: ProcessGroup) -> Self {
        Self { leader, process_group, ended: false }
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
        let by_terminal = [Signal::TTIN, Signal::TTOU].iter().any(|stop| stop.as_raw() == signal);
        let reason = if by_terminal { StopReason::NeedsTerminal } else { StopReason::Requested };
        Ok(LeaderState::Stopped(reason))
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

    /// Ends all processes: sends SIGTERM, and SIGKILL after `grace`. Meanwhile, forwards received signals except Ctrl-Z.
    ///
    /// Returns the number of processes that are still alive [`WAIT_AFTER_KILL`] after SIGKILL.
    pub(super) async fn end(&mut self, grace: Duration, signals: &mut Signals) -> io::Result<usize> {
        if self.alive()? == 0 {
            return Ok(0);
        }
        self.send(Signal::TERM);
        self.send(Signal::CONT);
        if self.ends_by(Instant::now() + grace, signals).await? {
            return Ok(0);
        }
        self.send(Signal::KILL);
        self.ends_by(Instant::now() + WAIT_AFTER_KILL, signals).await?;
        self.alive()
    }

    /// Waits until all processes have ended. Returns false if some are alive at the deadline.
    async fn ends_by(&mut self, deadline: Instant, signals: &mut Signals) -> io::Result<bool> {
        // Counting reads all of `/proc`, so it waits until the first process has ended.
        while self.leader_state()? != LeaderState::Ended || self.alive()? > 0 {
            if Instant::now() >= deadline {
                return Ok(false);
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

    /// Returns the number of processes that are alive.
    fn alive(&mut self) -> io::Result<usize> {
        let leader = usize::from(self.leader_state()? != LeaderState::Ended);
        match self.process_group {
            ProcessGroup::Foreground => Ok(leader),
            // Without `/proc`, only the first process can be counted.
            ProcessGroup::OwnGroup => Ok(alive_in(self.leader).unwrap_or(leader)),
        }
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

/// Returns the number of living processes in a group, without zombies. Returns `None` on systems without `/proc`.
pub(super) fn alive_in(group: Pid) -> Option<usize> {
    Some(states_in(group)?.len())
}

/// Returns whether all processes of a group are stopped. Returns `None` on systems without `/proc`.
///
/// Processes in state D (uninterruptible sleep) count as stopped if at least one other process is in state T (stopped). The
/// reason is that SIGSTOP can hit a shell while it starts a command. The shell then stays in state D, because it waits in
/// the kernel for its stopped child.
pub(crate) fn all_stopped(group: Pid) -> Option<bool> {
    let states = states_in(group)?;
    Some(states.contains(&'T') && states.iter().all(|state| matches!(state, 'T' | 'D')))
}

/// Returns the states of all living processes in a group.
fn states_in(group: Pid) -> Option<Vec<char>> {
    let processes = std::fs::read_dir("/proc").ok()?.filter_map(Result::ok);
    let stats = processes.filter_map(|process| std::fs::read_to_string(process.path().join("stat")).ok());
    let stats = stats.filter_map(|text| Stat::parse(&text));
    Some(
        stats
            .filter(|stat| stat.group == group.as_raw_pid() && stat.is_alive())
            .map(|stat| stat.state)
            .collect(),
    )
}

/// Returns the parent of any process. Returns `None` if it has none, and on systems without `/proc`.
pub(super) fn parent_of(process: Pid) -> Option<Pid> {
    let text = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_pid())).ok()?;
    Pid::from_raw(Stat::parse(&text)?.parent)
}

/// The first fields of `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    parent: i32,
    group: i32,
}

impl Stat {
    /// Parses `pid (name) state parent group …`. The name can contain spaces and parentheses.
    fn parse(text: &str) -> Option<Self> {
        let (_, rest) = text.rsplit_once(')')?;
        let mut fields = rest.split_whitespace();
        let state = fields.next()?.chars().next()?;
        Some(Self { state, parent: fields.next()?.parse().ok()?, group: fields.next()?.parse().ok()? })
    }

    fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_if_the_name_has_parentheses() {
        let stat = Stat::parse("12 (a) b) (c) S 1 15 12 0").unwrap();
        assert_eq!(stat, Stat { state: 'S', parent: 1, group: 15 });
    }

    // `leader_state` first checks for an exit and then for a stop. The process can exit between these two checks.
    #[test]
    fn stop_check_reports_an_exited_process_as_ended() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = Pid::from_child(&child);
        waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        let group = Group::new(pid, ProcessGroup::OwnGroup);
        assert_eq!(group.stop_state().unwrap(), LeaderState::Ended);
        child.wait().unwrap();
    }

    #[test]
    fn a_zombie_is_not_alive() {
        assert!(!Stat::parse("12 (a) Z 1 12 12 0").unwrap().is_alive());
        assert!(Stat::parse("12 (a) S 1 12 12 0").unwrap().is_alive());
    }
}
