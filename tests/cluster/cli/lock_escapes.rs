//! Tests that no process of a failed command outlives `palisade`, even if it has left the process group.
#![cfg(target_os = "linux")] // Only Linux has the guard process.

use std::os::unix::process::CommandExt;

use palisade_testkit::live::{Live, eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::wrapper::{Wrapper, count_processes};

/// Writes five process IDs into the file `$1`: its own, a child, one with its own session, and two daemons. One of these has no
/// variables and ignores SIGTERM. Then it runs `$2`.
const TREE: &str = r#"
sleeper='echo $$ >> "$0"; exec sleep 1000'
sh -c "$sleeper" "$1" &
setsid sh -c "$sleeper" "$1" &
(setsid sh -c "$sleeper" "$1" &)
(env -i setsid sh -c "trap '' TERM; $sleeper" "$1" &)
echo $$ >> "$1"
until [ "$(wc -l < "$1")" = 5 ]; do sleep 0.05; done
eval "$2""#;

const WRAPPERS: [&[&str]; 4] =
    [&["lock"], &["elect"], &["shards", "--count", "1"], &["drill", "--after", "600s"]];

struct Tree {
    wrapper: Wrapper,
    processes: Vec<Pid>,
    /// The script may still read it.
    _file: tempfile::NamedTempFile,
}

impl Tree {
    async fn start(live: &Live, wrapper: &[&str], name: &str, last: &str) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut command = live.palisade();
        command.args(wrapper).args([name, "--", "sh", "-c", TREE, "tree"]).arg(file.path()).arg(last);
        command.process_group(0);
        let wrapper = Wrapper::from_command(command);
        let listed = async || {
            let text = std::fs::read_to_string(file.path()).ok()?;
            let ids: Vec<Pid> = text.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)).collect();
            (ids.len() == 5).then_some(ids)
        };
        let processes = eventually("all processes have started", listed).await;
        Self { wrapper, processes, _file: file }
    }

    fn alive(&self) -> usize {
        count_processes(|id, _| self.processes.contains(&id))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigkill_ends_all_processes_of_the_command() {
    let live = Live::start(1).await;
    for wrapper in WRAPPERS {
        for (name, kill) in [("process", kill_process as fn(_, _) -> _), ("group", kill_process_group)] {
            let tree = Tree::start(&live, wrapper, &format!("{}-{name}", wrapper[0]), "wait").await;
            assert_eq!(tree.alive(), 5);
            kill(tree.wrapper.pid(), Signal::KILL).unwrap();
            eventually("all processes have ended", async || (tree.alive() == 0).then_some(())).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemons_end_before_the_lock_is_released() {
    let live = Live::start(1).await;
    // The parent of the command is the guard. It passes signals on, and it can't be stopped.
    for (last, code) in [("exit 7", 7), ("kill $PPID; wait", 143), ("kill -STOP $PPID; exit 7", 7)] {
        let mut tree =
            Tree::start(&live, &["lock", "--once", "a", "--kill-after", "200ms"], "jobs", last).await;
        assert_eq!(tree.wrapper.code().await, Some(code), "{last}");
        assert_eq!(tree.alive(), 0, "{last}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemon_gets_sigterm_first() {
    let live = Live::start(1).await;
    // The last process says "ready". One that starts after the SIGTERM counts as cleanup, and would get all of `--kill-after`.
    let daemon = r#"trap "echo saved >&3; exit" TERM; sh -c "echo ready; exec sleep 1000" & wait"#;
    let script = format!("{{ setsid sh -c '{daemon}' & }} 3>&4 | read ready");
    let script = format!("exec 4>&1; {script}; kill $PPID; exec sleep 1000");
    let mut wrapper = Wrapper::start(&live, &["jobs", "--kill-after", "600s", "-c", &script]);
    assert_eq!(wrapper.line().await.as_deref(), Some("saved"));
    assert_eq!(wrapper.code().await, Some(143));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_group_ends_if_the_guard_is_killed() {
    let live = Live::start(1).await;
    let mut wrapper = Wrapper::start(&live, &["jobs", "-c", "sleep 1000 & echo $$; kill -KILL $PPID; wait"]);
    let group = wrapper.read_pid().await;
    assert_eq!(wrapper.code().await, Some(137));
    assert_eq!(count_processes(|_, process_group| process_group == group), 0);
}
