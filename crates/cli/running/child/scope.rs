//! Finds the processes that belong to a command.

use rustix::io::Errno;
use rustix::process::{
    Pid, WaitId, WaitIdOptions, WaitOptions, getpid, test_kill_process_group, waitid, waitpgid,
};

use super::orphans;
use super::processes::{Process, alive_in, descendants};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All processes below this one, which is a guard.
    Descendants,
    /// The orphans that came to this process when the guard with this [`Process::identity`] died.
    OrphansOf((u64, i32)),
    /// The process group of this child, on a system that allows no guard.
    Group(Pid),
    /// Only this child, with `--foreground`.
    Process(Pid),
}

impl Scope {
    /// Returns the processes, parents before their children.
    pub(super) fn list(self) -> Vec<Process> {
        match self {
            Self::Descendants => descendants(getpid(), |_| true),
            Self::OrphansOf(guard) => {
                orphans::reap();
                // Older children come from the script that has become this process by exec.
                descendants(getpid(), |child| !orphans::is_launched(child.id) && child.identity() > guard)
            }
            Self::Group(leader) if is_child(leader) || has_members(leader) => {
                vec![Process::whole_group(leader)]
            }
            Self::Process(leader) if is_child(leader) => vec![Process::unknown(leader)],
            Self::Group(_) | Self::Process(_) => Vec::new(),
        }
    }
}

/// Returns false once the child has been reaped.
fn is_child(process: Pid) -> bool {
    waitid(WaitId::Pid(process), WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT)
        .is_ok()
}

fn has_members(group: Pid) -> bool {
    // Without `/proc`, a zombie looks like a living process.
    while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
    alive_in(group).map_or_else(|| test_kill_process_group(group) != Err(Errno::SRCH), |count| count > 0)
}
