//! Runs a command while a lock is held, and ends it when the lock is lost. This is the core of `palisade lock`.
//!
//! The command runs without a shell in its own process group. This process forwards signals such as SIGTERM to that group,
//! and lends it the terminal. When the lock is lost, the group gets SIGTERM and, after a grace period, SIGKILL. [`watch`]
//! returns when all processes of the group have ended, so the lock isn't released while the command still works. With
//! `--foreground`, the command has no group of its own, and only its first process is terminated.
//!
//! A process that left the group (`setsid`) or works on another machine isn't terminated. Only the resource can reject
//! its writes, by their token.

mod command_files;
mod exec;
mod group;
mod lock_env;
mod private_file;
mod signals;
mod terminal;

use std::ffi::OsString;
use std::future::Future;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::pin::pin;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::signal::unix::{SignalKind, signal};

use self::group::{Group, LeaderState, StopReason};
use crate::exit::Exit;

pub(crate) use self::command_files::CommandFiles;
pub(crate) use self::exec::{ExecChildArgs, die_of_sigint, exec};
pub(crate) use self::group::all_stopped;
pub(crate) use self::lock_env::{ExposedLock, InheritedLock, LockEnv, cluster_variables, inherited_locks};
pub(crate) use self::signals::{Signals, asks_to_end, stop_self};
pub(crate) use self::terminal::Terminal;

/// The command to run, and how to terminate it.
pub(crate) struct Program<'a> {
    /// Names of the locks, for messages.
    pub(crate) lock: &'a str,
    /// The command and its arguments. Invariant: not empty.
    pub(crate) command: &'a [OsString],
    /// Time between SIGTERM and SIGKILL.
    pub(crate) kill_after: Duration,
    pub(crate) process_group: ProcessGroup,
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
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) exit: Exit,
    /// Number of processes that are still alive after SIGKILL. Unless it is 0, the lock must not be released.
    pub(crate) survivors: usize,
    /// Somebody asked this process or the command to end, for example with Ctrl-C.
    pub(crate) interrupted: bool,
}

impl Ended {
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

/// What [`watch`] needs to know about the lock.
pub(crate) struct Hold<Lost, IsHeld, Stop> {
    /// Returns the reason when the lock is lost.
    pub(crate) lost: Lost,
    /// Returns whether the lease is still valid. It is called before SIGCONT is forwarded to the command, because this process
    /// may have been suspended past its lease. It is also called after the command has ended.
    pub(crate) is_held: IsHeld,
    /// Returns when the command must end, although the lock is still held.
    pub(crate) stop: Stop,
}

/// Waits until the command has ended, or the lock is lost. Then it ends all processes of the command.
pub(crate) async fn watch(
    mut child: Child,
    program: &Program<'_>,
    exposed: ExposedLock,
    signals: &mut Signals,
    mut terminal: Option<Terminal>,
    hold: Hold<impl Future<Output = String>, impl Fn() -> bool, impl Future<Output = ()>>,
) -> io::Result<Ended> {
    let Hold { lost, is_held: held, stop } = hold;
    let mut child_changed = signal(SignalKind::child())?;
    let mut group = Group::new(pid(&child)?, program.process_group);
    let (mut lost, mut stop) = (pin!(lost), pin!(stop));
    let mut kill = pin!(tokio::time::sleep(Duration::ZERO));
    let (mut interrupted, mut is_stopping) = (false, false);
    if let Some(terminal) = &mut terminal {
        terminal.lend_if_interactive(&group);
    }

    let reason = loop {
        // Check before each wait, because the command may have ended before `child_changed` existed.
        match group.leader_state()? {
            LeaderState::Ended => break (!held()).then(|| "its lease had ended".to_owned()),
            LeaderState::Running => {}
            LeaderState::Stopped(reason) => {
                handle_stopped_command(program, &group, terminal.as_mut(), reason);
            }
        }
        tokio::select! {
            biased;
            reason = &mut lost => break Some(reason),
            caught = signals.next() => {
                if caught == Signal::CONT {
                    if !held() {
                        break Some("its lease ended while this process was stopped".to_owned());
                    }
                    if let Some(terminal) = &mut terminal {
                        terminal.handle_continued(&group);
                    }
                }
                interrupted |= asks_to_end(caught);
                group.forward(caught);
            }
            () = &mut stop, if !is_stopping => {
                (interrupted, is_stopping) = (true, true);
                group.forward(Signal::TERM);
                kill.set(tokio::time::sleep(program.kill_after));
            }
            () = &mut kill, if is_stopping => {
                group.send(Signal::KILL);
                break (!held()).then(|| "its lease had ended".to_owned());
            }
            _ = child_changed.recv() => {}
        }
    };
    // Remove the sequencer file and close the pipe before sending SIGTERM. The command's signal handler can then see that
    // the lock is gone.
    drop(exposed);
    if let Some(reason) = &reason {
        say!("palisade: lost {}: {reason}; sending SIGTERM to {group}", program.lock);
    }
    let survivors = group.end(program.kill_after, signals).await?;
    // If the first process survived SIGKILL, `child.wait()` would block.
    if group.leader_state()? != LeaderState::Ended {
        return Ok(Ended { exit: Exit::FAILED, survivors, interrupted });
    }
    let status = child.wait()?;
    if let (Some(signal), Some(terminal)) = (status.signal(), &mut terminal) {
        terminal.take_back_after(signal);
    }
    interrupted |= status.signal() == Some(Signal::INT.as_raw());
    Ok(Ended { exit: if reason.is_some() { Exit::LOST } else { Exit::of(status) }, survivors, interrupted })
}

/// Reacts to a command that was stopped (suspended). The first of these cases applies:
///
/// 1. The command needs the terminal, and this process can lend it. The command gets the terminal and continues.
/// 2. A shell with job control started this process. This process stops as well, so that the shell notices the stop and
///    `fg` continues both. Meanwhile, nobody renews the lease.
/// 3. The command has the terminal and was stopped, for example by Ctrl-Z. No shell could continue it, so this process does.
/// 4. Otherwise the command stays stopped, and this process keeps the lock.
fn handle_stopped_command(
    program: &Program<'_>,
    group: &Group,
    mut terminal: Option<&mut Terminal>,
    reason: StopReason,
) {
    let lock = program.lock;
    if reason == StopReason::NeedsTerminal
        && let Some(terminal) = &mut terminal
        && terminal.lend(group)
    {
        return group.send(Signal::CONT);
    }
    if let Some(terminal) = &mut terminal
        && terminal::has_job_control()
    {
        terminal.take_back();
        say!(
            "palisade: the command is stopped, and {lock} is lost unless you continue it (fg) before the lease ends"
        );
        return terminal::stop_own_group();
    }
    if reason == StopReason::Requested && terminal.is_some_and(|terminal| terminal.is_lent()) {
        say!("palisade: continuing the command, because no shell could continue it later");
        return group.send(Signal::CONT);
    }
    // Don't continue the command. Somebody stopped it on purpose, or it needs a terminal that this process can't lend.
    let this = std::process::id();
    say!(
        "palisade: the command is stopped, and {lock} stays locked; continue it with `kill -CONT {this}`, or end it with `kill {this}`"
    );
}

/// Starts the command.
///
/// It starts this program again as `palisade exec-child`. That process asks the kernel to kill it when its parent dies, and
/// then becomes the command. Call this on the main thread, because the kernel kills the command when the calling thread ends.
pub(crate) fn spawn(program: &Program<'_>, exposed: &ExposedLock) -> io::Result<Child> {
    build_command(program, exposed)?.spawn()
}

/// Like [`spawn`], for a command that must leave the standard input to others.
pub(crate) fn spawn_without_input(program: &Program<'_>, exposed: &ExposedLock) -> io::Result<Child> {
    let child = build_command(program, exposed)?.stdin(Stdio::null()).spawn()?;
    exposed.hide_from_later_commands();
    Ok(child)
}

fn build_command(program: &Program<'_>, exposed: &ExposedLock) -> io::Result<Command> {
    let mut command = dependent_command(program.command, program.process_group)?;
    exposed.tell(&mut command);
    Ok(command)
}

/// Returns a command that is killed when this process ends.
pub(crate) fn dependent_command(words: &[OsString], process_group: ProcessGroup) -> io::Result<Command> {
    let mut command = Command::new(own_path()?);
    command.arg("exec-child").arg("--parent").arg(std::process::id().to_string()).arg("--").args(words);
    if process_group == ProcessGroup::OwnGroup {
        command.process_group(0);
    }
    Ok(command)
}

/// Returns a path to this program that works even if its file was replaced.
pub(crate) fn own_path() -> io::Result<std::path::PathBuf> {
    let link = std::path::Path::new("/proc/self/exe");
    if link.is_symlink() {
        return Ok(link.into());
    }
    // A chroot may have no `/proc`. Then only the name with which this program was started is left.
    std::env::current_exe().or_else(|error| std::env::args_os().next().map(Into::into).ok_or(error))
}

fn pid(child: &Child) -> io::Result<Pid> {
    let raw = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    raw.ok_or_else(|| io::Error::other("the system returned an invalid process ID"))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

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
        Script { child: command.spawn().unwrap(), exposed }
    }

    fn ended(exit: Exit) -> Ended {
        Ended { exit, survivors: 0, interrupted: false }
    }

    async fn run(script: Script, grace_ms: u64, lost: impl Future<Output = String>, held: bool) -> Ended {
        let program = Program {
            lock: "nightly",
            command: &[],
            kill_after: Duration::from_millis(grace_ms),
            process_group: ProcessGroup::OwnGroup,
        };
        let mut signals = Signals::catch().unwrap();
        let hold = Hold { lost, is_held: || held, stop: pending() };
        watch(script.child, &program, script.exposed, &mut signals, None, hold).await.unwrap()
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
        let group = pid(&script.child).unwrap();
        let lost = async {
            while !ready.exists() {
                tokio::task::yield_now().await;
            }
            "no renewal was acknowledged".to_owned()
        };
        let result = run(script, 50, lost, false).await;
        assert_eq!(result, ended(Exit::LOST));
        assert_eq!(group::alive_in(group), Some(0));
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
        assert_eq!(result, ended(Exit::from_code(3)));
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
