//! Helpers that run `palisade lock` and `palisade elect` as processes. The tests call both *wrappers*, because each runs another
//! command while it holds a lock. That command shares the wrapper's stdout, so a test can read what it prints.

use std::process::{Command, Stdio};
use std::sync::Once;

use palisade_testkit::live::{Live, soon};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::signal::unix::{self, SignalKind};

/// A running `palisade lock` or `palisade elect`. Dropping it kills the process.
pub(super) struct Wrapper {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Wrapper {
    /// Starts `palisade lock` with these arguments.
    pub(super) fn start(live: &Live, arguments: &[&str]) -> Self {
        Self::start_as("lock", live, arguments)
    }

    /// Starts `palisade` with the subcommand `wrapper`, which is `"lock"` or `"elect"`, and these arguments.
    pub(super) fn start_as(wrapper: &str, live: &Live, arguments: &[&str]) -> Self {
        static SIGNALS: Once = Once::new();
        SIGNALS.call_once(catch_ignored_signals);
        let mut command = Command::new(env!("CARGO_BIN_EXE_palisade"));
        command.env("PALISADE_CONTEXT", live.root_context_file());
        command.env_remove("PALISADE_SEQUENCER").env_remove("PALISADE_HELD");
        command
            .args(["--quiet", "--endpoints", &live.cluster.endpoints().join(","), wrapper])
            .args(arguments);
        Self::from_command(command)
    }

    /// Starts a prepared command.
    pub(super) fn from_command(mut command: Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut command = tokio::process::Command::from(command);
        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    /// Returns the next line of stdout, or `None` after its end.
    pub(super) async fn line(&mut self) -> Option<String> {
        soon("the command prints a line", self.lines.next_line()).await.unwrap()
    }

    /// Reads the next line of stdout as a process ID. Test scripts print theirs with `echo $$`.
    pub(super) async fn read_pid(&mut self) -> Pid {
        let line = self.line().await.expect("the command prints a process ID");
        Pid::from_raw(line.trim().parse().unwrap()).unwrap()
    }

    /// Takes the stderr of the process. Panics unless the prepared command redirects it to a pipe.
    pub(super) fn stderr(&mut self) -> ChildStderr {
        self.child.stderr.take().expect("stderr is a pipe")
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.id().expect("the process runs")).unwrap()).unwrap()
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Waits until the process ends, and returns its exit code. Returns `None` if a signal killed it.
    pub(super) async fn code(&mut self) -> Option<i32> {
        soon("the process ends", self.child.wait()).await.unwrap().code()
    }

    /// Sends SIGKILL and waits for the end.
    pub(super) async fn kill(&mut self) {
        soon("the process is killed", self.child.kill()).await.unwrap();
    }
}

/// Keeps child processes from inheriting ignored signals. The tests ignore SIGHUP under `nohup`, and SIGINT and SIGQUIT in the
/// background of a script. With a handler, such a signal still has no effect here, but a child gets the default action.
fn catch_ignored_signals() {
    for signal in [Signal::INT, Signal::QUIT, Signal::HUP, Signal::TERM].map(Signal::as_raw) {
        // A script can't trap a signal that it has inherited as ignored.
        let script = format!("trap 'exit 1' {signal}; kill -{signal} $$; exit 0");
        if Command::new("/bin/sh").args(["-c", &script]).status().unwrap().success() {
            // The handler stays after the drop.
            drop(unix::signal(SignalKind::from_raw(signal)).unwrap());
        }
    }
}

/// Runs `palisade` until it ends, and returns its exit code and what it printed to stderr.
pub(super) async fn code_and_stderr(live: &Live, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::from(live.palisade());
    command.args(arguments);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = soon("the program ends", command.output()).await.unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The commands that run another one under a lock. Many tests apply to both.
pub(super) const WRAPPERS: [&str; 2] = ["lock", "elect"];

/// Runs `palisade lock` until it ends, and returns its exit code. `palisade help exit-codes` explains the codes.
pub(super) async fn run_lock(live: &Live, arguments: &[&str]) -> Option<i32> {
    Wrapper::start(live, arguments).code().await
}

/// Runs `lock` or `elect` until it ends, and returns its exit code.
pub(super) async fn run_wrapper(command: &str, live: &Live, arguments: &[&str]) -> Option<i32> {
    Wrapper::start_as(command, live, arguments).code().await
}

/// Counts the processes for which `wanted(process ID, process group ID)` returns true. Zombies don't count.
#[cfg(target_os = "linux")]
pub(super) fn count_processes(wanted: impl Fn(Pid, Pid) -> bool) -> usize {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(Result::ok);
    let stats = processes.filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok());
    let found = stats.filter(|stat| {
        let pid = stat.split(' ').next().and_then(|id| Pid::from_raw(id.parse().ok()?));
        // The line is `pid (name) state parent group ...`, and the name can contain spaces and parentheses.
        let mut rest = stat.rsplit_once(") ").map_or("", |(_, rest)| rest).split(' ');
        let state = rest.next();
        let group = rest.nth(1).and_then(|id| Pid::from_raw(id.parse().ok()?));
        let (Some(pid), Some(group)) = (pid, group) else { return false };
        !matches!(state, Some("Z" | "X")) && wanted(pid, group)
    });
    found.count()
}
