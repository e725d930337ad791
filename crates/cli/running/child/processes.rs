//! Finds processes in `/proc`.

use std::collections::HashSet;
use std::path::Path;
use std::{fmt, fs};

use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};

/// Returns whether `/proc` exists, and uses the same process IDs as this process.
pub(super) fn is_listed() -> bool {
    fs::read_link("/proc/self").is_ok_and(|id| id.as_os_str() == getpid().as_raw_pid().to_string().as_str())
}

/// Tells which children a process has.
enum Family {
    /// The kernel has a file for that.
    Files,
    /// Other kernels need a search through all processes.
    Searched(Vec<Process>),
}

impl Family {
    fn read() -> Self {
        match is_listed() && Path::new("/proc/thread-self/children").exists() {
            true => Self::Files,
            false => Self::Searched(all().unwrap_or_default()),
        }
    }

    fn children(&self, parent: i32) -> Vec<Pid> {
        if let Self::Searched(all) = self {
            let children = all.iter().filter(|process| process.parent == parent);
            return children.filter_map(|child| Pid::from_raw(child.id)).collect();
        }
        let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
        let lists: String =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
        lists.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect()
    }

    fn descendants(&self, root: Pid, is_wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
        let root = root.as_raw_pid();
        let mut seen = HashSet::new();
        let mut new_children = |parent| -> Vec<Process> {
            self.children(parent).into_iter().filter(|id| seen.insert(*id)).map(Process::read).collect()
        };
        let mut found = Vec::new();
        // The second round finds the processes that have moved up to the root meanwhile, because their parent has ended.
        for _ in 0..2 {
            let mut next = found.len();
            found.extend(new_children(root).into_iter().filter(&is_wanted));
            while let Some(parent) = found.get(next).map(|process| process.id) {
                found.extend(new_children(parent));
                next += 1;
            }
        }
        // The root's own zombies count until it has reaped them. They may have left children that this search has missed.
        found.retain(|process| process.is_alive() || process.parent == root);
        found
    }
}

pub(super) fn children(parent: Pid) -> Vec<Pid> {
    Family::read().children(parent.as_raw_pid())
}

/// Returns the wanted children of a process, their children, and so on. Parents come before their children.
pub(super) fn descendants(root: Pid, is_wanted: impl Fn(&Process) -> bool) -> Vec<Process> {
    Family::read().descendants(root, is_wanted)
}

/// Returns the number of living processes in a group, without zombies. Returns `None` on systems without `/proc`.
pub(super) fn alive_in(group: Pid) -> Option<usize> {
    Some(all()?.iter().filter(|process| process.is_in(group) && process.is_alive()).count())
}

fn all() -> Option<Vec<Process>> {
    if !is_listed() {
        return None;
    }
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let ids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    Some(ids.map(Process::read).collect())
}

/// Returns the parent of any process. Returns `None` if it has none, and on systems without `/proc`.
pub(super) fn parent_of(process: Pid) -> Option<Pid> {
    Pid::from_raw(Process::read(process).parent)
}

/// What `/proc/PID/stat` says about a process.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Process {
    /// A negative ID stands for a whole process group, as in `kill`.
    pub(super) id: i32,
    pub(super) name: String,
    pub(super) state: char,
    pub(super) parent: i32,
    pub(super) group: i32,
    /// `None` if only the ID is known.
    pub(super) session: Option<i32>,
    /// Clock ticks since the machine has started.
    started: u64,
    /// One bit for each signal.
    ignored: u64,
}

impl Process {
    /// The process may have just ended, or `/proc` may hide it because it belongs to another user. Then it is unknown.
    pub(super) fn read(id: Pid) -> Self {
        let unknown = Self::unknown(id);
        Self::parse(&unknown.file("stat")).unwrap_or(unknown)
    }

    pub(super) fn unknown(id: Pid) -> Self {
        Self { id: id.as_raw_pid(), name: "process".to_owned(), started: u64::MAX, ..Self::default() }
    }

    pub(super) fn whole_group(id: Pid) -> Self {
        Self { id: -id.as_raw_pid(), name: "process group".to_owned(), ..Self::default() }
    }

    /// Parses `pid (name) state parent group …`. The name can contain spaces and parentheses.
    fn parse(text: &str) -> Option<Self> {
        let (head, rest) = text.rsplit_once(')')?;
        let (id, name) = head.split_once(" (")?;
        // The numbers are those of the manual page proc_pid_stat(5).
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        let field = |number: usize| fields.get(number - 3);
        Some(Self {
            id: id.parse().ok()?,
            name: name.to_owned(),
            state: field(3)?.parse().ok()?,
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            // The session of a process that is being reaped is -1.
            session: field(6)?.parse().ok().filter(|session| *session >= 0),
            started: field(22)?.parse().ok()?,
            ignored: field(33)?.parse().ok()?,
        })
    }

    fn file(&self, name: &str) -> String {
        // Names and arguments can have any bytes.
        String::from_utf8_lossy(&fs::read(format!("/proc/{}/{name}", self.id)).unwrap_or_default())
            .into_owned()
    }

    /// Returns a value that no other process has, even if the ID is used again. That of a younger process is higher.
    pub(super) fn identity(&self) -> (u64, i32) {
        (self.started, self.id)
    }

    /// Returns the arguments without the name of the program.
    pub(super) fn arguments(&self) -> Vec<String> {
        self.file("cmdline").split_terminator('\0').skip(1).map(str::to_owned).collect()
    }

    pub(super) fn is_guard(&self) -> bool {
        // A guard is started as `/proc/self/exe`.
        self.name == "exe"
            && matches!(&self.arguments()[..], [first, _, _, fourth, ..] if first == "exec-child" && fourth == "--guard")
    }

    pub(super) fn waits_for_child(&self) -> bool {
        self.file("wchan") == "do_wait"
    }

    pub(super) fn is_in(&self, group: Pid) -> bool {
        self.group == group.as_raw_pid()
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored & super::signals::bit(signal) != 0
    }

    pub(super) fn send(&self, signal: Signal) {
        let send = if self.id < 0 { kill_process_group } else { kill_process };
        // The process may have ended meanwhile. If it belongs to another user, the caller finds it again.
        let _ = Pid::from_raw(self.id.abs()).map(|id| send(id, signal));
    }

    pub(super) fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X')
    }
}

/// Leaves out the arguments, which can have passwords.
impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name.escape_debug(), self.id.abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(start: &str) -> Process {
        Process::parse(&format!("{start}{}", " 2".repeat(40))).unwrap()
    }

    #[test]
    fn stat_is_parsed_if_the_name_has_parentheses() {
        let process = parse("12 (a) b) (c) S 1 15 16");
        assert_eq!(process.to_string(), "a) b) (c (12)");
        assert_eq!((process.state, process.parent, process.group, process.session), ('S', 1, 15, Some(16)));
        assert!(process.ignores(Signal::INT) && !process.ignores(Signal::HUP));
    }

    #[test]
    fn a_zombie_is_not_alive() {
        assert!(!parse("12 (a) Z 1 12 12").is_alive());
        assert!(parse("12 (a) S 1 12 12").is_alive());
    }

    #[cfg(target_os = "linux")] // Reads /proc.
    #[test]
    fn the_search_and_the_files_find_the_same_descendants() {
        use std::io::Read;
        use std::process::{Command, Stdio};

        let mut shell = Command::new("sh");
        shell.args(["-c", "( (echo; read line); true ); true"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let found = [Family::read(), Family::Searched(all().unwrap())].map(|family| {
            family
                .descendants(Pid::from_child(&shell), |_| true)
                .iter()
                .map(Process::identity)
                .collect::<Vec<_>>()
        });
        shell.wait().unwrap();
        assert_eq!((found[0].len(), &found[0]), (2, &found[1]));
    }
}
