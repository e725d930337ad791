//! Freezes and continues the processes of a command, for `palisade drill`.
//!
//! That includes other process groups, because `timeout` makes one. It leaves out daemons, which the next run may need.

use rustix::process::{Pid, Signal, getpid};

use super::processes::{Process, descendants};

/// The processes of a command at one moment.
pub(crate) struct Workers(Vec<Process>);

impl Workers {
    /// A daemon has left the session and has lost its parent, so the guard has adopted it.
    pub(super) fn below(guard: Pid, leader: Pid) -> Self {
        let session = Process::read(getpid()).session;
        let mut processes =
            descendants(guard, |child| child.session == session || child.id == leader.as_raw_pid());
        processes.retain(Process::is_alive);
        Self(processes)
    }

    pub(crate) fn send(&self, signal: Signal) {
        self.0.iter().for_each(|process| process.send(signal));
    }

    pub(crate) fn are_stopped(&self) -> bool {
        are_stopped(self.0.iter())
    }

    /// Returns whether a whole process group is stopped, as after `kill -STOP 0`.
    pub(crate) fn has_stopped_group(&self) -> bool {
        let mut stopped = self.0.iter().filter(|process| process.state == 'T');
        stopped.any(|member| are_stopped(self.0.iter().filter(|process| process.group == member.group)))
    }
}

/// Processes in state D (uninterruptible sleep) count as stopped if at least one other process is in state T (stopped). The
/// reason is that SIGSTOP can hit a shell while it starts a command. The shell then stays in state D, because it waits in
/// the kernel for its stopped child.
fn are_stopped<'a>(mut processes: impl Iterator<Item = &'a Process> + Clone) -> bool {
    processes.clone().any(|process| process.state == 'T')
        && processes.all(|process| matches!(process.state, 'T' | 'D'))
}
