//! Runs a command while a lock is held, and ends it when the lock is lost. This is the core of `palisade lock`.
//!
//! The command runs without a shell in its own process group, below a guard process. [`watch()`] decides how it ends, and the
//! stopper in the guard sends the signals (`stopper.rs` has its states). The lock is released only after the stopper's report.
//!
//! | how the run ends | remaining processes |
//! |---|---|
//! | a job exits with 0 by itself | Those in its session get `--kill-after` to finish, and are then named and stopped. Detached ones stay. |
//! | a job fails by itself | The same, but detached ones get that time too, and are named before they stay. |
//! | a job with `--once` fails, or one with `--publish` ends | Detached ones are stopped too, because a successor repeats or reads the work. |
//! | a service ends, or the lock is lost | Each gets one SIGTERM, and SIGKILL after `--kill-after`. |
//! | this process gets a signal | Each gets that signal. `--kill-after` counts from the end of the first process. |
//! | this process is killed | The guard sends SIGKILL. |
//! | the guard is killed | This process inherits them, and stops them. |
//!
//! With `--signal-first-only`, the others get their SIGTERM only after the first process has ended.
//!
//! With `--foreground`, there is no guard, and only the first process is stopped. Work on another machine is never stopped. Only
//! the resource can reject its writes, by their token.

mod command_files;
mod exec;
mod freezer;
mod group;
#[cfg(target_os = "linux")]
mod guard;
mod launch;
mod lock_env;
mod orphans;
mod private_file;
mod processes;
mod reports;
mod scope;
mod sequencer_file;
mod signals;
mod stopper;
mod terminal;
mod watch;

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use crate::exit::Exit;

pub(crate) use self::command_files::CommandFiles;
pub(crate) use self::exec::{ExecChildArgs, die_of_sigint, exec};
pub(crate) use self::group::Group;
pub(crate) use self::launch::{Launch, own_path};
pub(crate) use self::lock_env::{ExposedLock, InheritedLock, LockEnv, cluster_variables, inherited_locks};
pub(crate) use self::orphans::adopt_orphans;
pub(crate) use self::signals::{Signals, asks_to_end, stop_self};
pub(crate) use self::terminal::Terminal;
pub(crate) use self::watch::watch;

/// The command to run, and how to terminate it.
pub(crate) struct Program<'a> {
    /// Names of the locks, for messages.
    pub(crate) lock: &'a str,
    /// The command and its arguments. Invariant: not empty.
    pub(crate) command: &'a [OsString],
    /// Time between SIGTERM and SIGKILL, and time for the last processes of a job.
    pub(crate) kill_after: Duration,
    pub(crate) process_group: ProcessGroup,
    pub(crate) kind: Kind,
    /// A signal that asks the command to end goes only to its first process, which looks after the others.
    pub(crate) signals_first_only: bool,
}

/// Decides what happens to the other processes when the first one ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// They get time to finish, and detached ones stay.
    Job,
    /// Like `Job`, but detached processes are stopped after a failure, because a successor repeats the work.
    Repeated,
    /// Like `Job`, but detached processes are always stopped, because they may still write the output that gets published.
    Publisher,
    /// They are stopped at once, because a successor is waiting.
    Service,
}

/// The process group in which the command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessGroup {
    /// Its own group. All processes of the group are terminated with the command.
    OwnGroup,
    /// The group of this process. Only the command itself is terminated, not its child processes.
    Foreground,
}

/// How a command ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) exit: Exit,
    /// Number of processes that are still alive after SIGKILL. Unless it is 0, the lock must not be released.
    pub(crate) survivors: usize,
    /// Somebody asked this process or the command to end, for example with Ctrl-C.
    pub(crate) interrupted: bool,
    /// The program is missing, or can't be executed.
    pub(crate) has_failed_to_execute: bool,
    /// The command has ended by itself, but some of its processes had to be stopped.
    pub(crate) has_stopped_unfinished: bool,
    /// Why Palisade itself has made the run fail. The cluster stores it, so it is a fixed text, which can't contain a secret.
    pub(crate) reason: Option<&'static str>,
}

impl Ended {
    /// Returns an end that leaves no processes, and that nobody has asked for.
    pub(crate) fn with(exit: Exit) -> Self {
        Self {
            exit,
            survivors: 0,
            interrupted: false,
            has_failed_to_execute: false,
            has_stopped_unfinished: false,
            reason: None,
        }
    }

    pub(crate) fn because(self, reason: &'static str) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Returns whether all processes have ended while the lock was held.
    pub(crate) fn is_within_hold(&self) -> bool {
        self.survivors == 0 && self.exit != Exit::LOST
    }

    /// Reports a failure that came after the command. If the command has failed too, its own exit code says more.
    pub(crate) fn fail(&mut self, message: std::fmt::Arguments<'_>) {
        say!("palisade: {message}");
        if self.exit == Exit::OK {
            self.exit = Exit::FAILED;
        }
    }
}

/// What [`watch()`] needs to know about the lock.
pub(crate) struct Hold<Lost, IsHeld, Stop> {
    /// Returns the reason when the lock is lost.
    pub(crate) lost: Lost,
    /// Returns whether the lease is still valid. It is called before SIGCONT is forwarded to the command, because this process
    /// may have been suspended past its lease. It is also called after the command has ended.
    pub(crate) is_held: IsHeld,
    /// Returns when the command must end, although the lock is still held.
    pub(crate) stop: Stop,
}

/// Starts the command. Call this on the main thread, because the command is killed when the calling thread ends.
pub(crate) async fn spawn(mut launch: Launch, exposed: &mut ExposedLock) -> io::Result<Group> {
    exposed.tell(&mut launch.command);
    exposed.let_next_command_inherit()?;
    let starting = launch.start();
    exposed.hide_from_later_commands();
    starting?.await
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use rustix::process::Pid;
    use tokio::process::Child;
    use tokio::signal::unix::{SignalKind, signal};

    use super::*;

    /// A shell script that runs like a command, in its own process group.
    struct Script {
        child: Child,
        exposed: ExposedLock,
    }

    fn start(script: &str) -> Script {
        let exposed = ExposedLock::new(LockEnv { token: 813, ..LockEnv::example() }).unwrap();
        let mut command = Command::new("/bin/sh");
        exposed.tell(command.args(["-c", script]).process_group(0));
        exposed.let_next_command_inherit().unwrap();
        Script { child: tokio::process::Command::from(command).spawn().unwrap(), exposed }
    }

    fn ended(exit: Exit) -> Ended {
        Ended::with(exit)
    }

    async fn run(script: Script, grace_ms: u64, lost: impl Future<Output = String>, held: bool) -> Ended {
        let program = Program {
            lock: "nightly",
            command: &[],
            kill_after: Duration::from_millis(grace_ms),
            process_group: ProcessGroup::OwnGroup,
            kind: Kind::Service,
            signals_first_only: false,
        };
        let mut signals = Signals::catch().unwrap();
        let hold = Hold { lost, is_held: || held, stop: pending() };
        let changed = signal(SignalKind::child()).unwrap();
        let group = Group::new(script.child, changed, None, ProcessGroup::OwnGroup).await.unwrap();
        watch(group, &program, Some(script.exposed), &mut signals, None, hold).await.unwrap()
    }

    #[tokio::test]
    async fn exit_code_of_the_command_is_returned() {
        let result = run(start("exit 7"), 5_000, pending(), true).await;
        assert_eq!(result, ended(Exit::from_code(7)));
        let result = run(start("kill -KILL $$"), 5_000, pending(), true).await;
        assert_eq!(result.exit, Exit::signalled(9));
    }

    #[tokio::test]
    async fn ended_lease_is_reported_even_if_the_command_succeeds() {
        let result = run(start("exit 0"), 5_000, pending(), false).await;
        assert_eq!(result.exit, Exit::LOST);
    }

    #[tokio::test]
    async fn lost_lock_kills_a_command_that_ignores_sigterm() {
        let folder = tempfile::tempdir().unwrap();
        let ready = folder.path().join("ready");
        let script = start(&format!("trap '' TERM; : > {}; while :; do sleep 1000; done", ready.display()));
        let group = Pid::from_raw(script.child.id().unwrap().try_into().unwrap()).unwrap();
        let lost = async {
            while !ready.exists() {
                tokio::task::yield_now().await;
            }
            "no renewal was acknowledged".to_owned()
        };
        let result = run(script, 50, lost, false).await;
        assert_eq!(result, ended(Exit::LOST));
        if cfg!(target_os = "linux") {
            assert_eq!(processes::alive_in(group), Some(0));
        } else {
            assert!(rustix::process::test_kill_process_group(group).is_err());
        }
    }

    #[tokio::test]
    async fn background_processes_of_the_command_are_stopped() {
        let folder = tempfile::tempdir().unwrap();
        let stopped = folder.path().join("stopped");
        let ready = folder.path().join("ready");
        let script = start(&format!(
            "(trap 'echo stopped > {}; exit' TERM; : > {}; while :; do sleep 0.01; done) & while [ ! -e {} ]; do sleep 0.01; done; exit 3",
            stopped.display(),
            ready.display(),
            ready.display(),
        ));
        let result = run(script, 60_000, pending(), true).await;
        assert_eq!(result, Ended { has_stopped_unfinished: true, ..ended(Exit::from_code(3)) });
        assert!(stopped.exists());
    }

    #[tokio::test]
    async fn lost_lock_removes_the_file_and_closes_the_pipe() {
        let folder = tempfile::tempdir().unwrap();
        let seen = folder.path().join("seen");
        let script = start(&format!(
            "trap : TERM; cat \"$PALISADE_SEQUENCER_FILE\" > {0}; : > {0}.ready
             cat /dev/fd/$PALISADE_LOST_FD; [ -e \"$PALISADE_SEQUENCER_FILE\" ] || echo gone $PALISADE_TOKEN >> {0}",
            seen.display()
        ));
        let ready = folder.path().join("seen.ready");
        let lost = async {
            while !ready.exists() {
                tokio::task::yield_now().await;
            }
            "taken over".to_owned()
        };
        let result = run(script, 60_000, lost, false).await;
        assert_eq!(result.exit, Exit::LOST);
        assert_eq!(std::fs::read_to_string(seen).unwrap(), "a.b.c\ngone 813\n");
    }
}
