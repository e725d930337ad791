//! Finds processes in `/proc`.

use std::collections::HashMap;

use rustix::process::{Pid, Signal, getpid, kill_process};

/// Returns whether `/proc` exists, and uses the same process IDs as this process.
pub(super) fn is_listed() -> bool {
    std::fs::read_link("/proc/self")
        .is_ok_and(|id| id.as_os_str() == getpid().as_raw_pid().to_string().as_str())
}

/// Returns the children of a process, their children, and so on.
pub(super) fn descendants(root: Pid) -> Vec<Stat> {
    let mut children: HashMap<i32, Vec<Stat>> = HashMap::new();
    for process in all().unwrap_or_default() {
        children.entry(process.parent).or_default().push(process);
    }
    let mut found = children.remove(&root.as_raw_pid()).unwrap_or_default();
    let mut next = 0;
    while let Some(id) = found.get(next).map(|process| process.id) {
        found.extend(children.remove(&id).unwrap_or_default());
        next += 1;
    }
    found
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
    let members = all()?.into_iter().filter(|stat| stat.group == group.as_raw_pid() && stat.is_alive());
    Some(members.map(|stat| stat.state).collect())
}

fn all() -> Option<Vec<Stat>> {
    if !is_listed() {
        return None;
    }
    let entries = std::fs::read_dir("/proc").ok()?.filter_map(Result::ok);
    let processes = entries.filter(|entry| entry.file_name().as_encoded_bytes()[0].is_ascii_digit());
    // The name of a process can have any bytes.
    let stats = processes.filter_map(|process| std::fs::read(process.path().join("stat")).ok());
    Some(stats.filter_map(|bytes| Stat::parse(&String::from_utf8_lossy(&bytes))).collect())
}

/// Returns the parent of any process. Returns `None` if it has none, and on systems without `/proc`.
pub(super) fn parent_of(process: Pid) -> Option<Pid> {
    let text = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_pid())).ok()?;
    Pid::from_raw(Stat::parse(&text)?.parent)
}

/// The first fields of `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stat {
    id: i32,
    state: char,
    pub(super) parent: i32,
    pub(super) group: i32,
}

impl Stat {
    /// Parses `pid (name) state parent group …`. The name can contain spaces and parentheses.
    fn parse(text: &str) -> Option<Self> {
        let (_, rest) = text.rsplit_once(')')?;
        let mut fields = rest.split_whitespace();
        let state = fields.next()?.chars().next()?;
        let id = text.split_once(' ')?.0.parse().ok()?;
        Some(Self { id, state, parent: fields.next()?.parse().ok()?, group: fields.next()?.parse().ok()? })
    }

    pub(super) fn send(&self, signal: Signal) {
        // The process may have ended meanwhile. If it belongs to another user, the caller finds it again.
        let _ = Pid::from_raw(self.id).map(|process| kill_process(process, signal));
    }

    pub(super) fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_is_parsed_if_the_name_has_parentheses() {
        let stat = Stat::parse("12 (a) b) (c) S 1 15 12 0").unwrap();
        assert_eq!(stat, Stat { id: 12, state: 'S', parent: 1, group: 15 });
    }

    #[test]
    fn a_zombie_is_not_alive() {
        assert!(!Stat::parse("12 (a) Z 1 12 12 0").unwrap().is_alive());
        assert!(Stat::parse("12 (a) S 1 12 12 0").unwrap().is_alive());
    }
}
