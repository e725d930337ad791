//! Runs a command while a lock is held, and ends it when the lock is lost. This is the core of `palisade lock`.
//!
//! The command runs without a shell in its own process group. This process forwards signals such as SIGTERM to that group,
//! and lends it the terminal. When the lock is lost, the group gets SIGTERM and, after a grace period, SIGKILL. [`watch`]
//! returns when all processes of the group have ended, so the lock isn't released while the command still works. With
//! `--foreground`, the command has no group of its own, and only its first process is terminated.
//!
//! A guard process finds the processes that left the group (`setsid`), and kills everything if this process is killed. Work on
//! another machine isn't terminated. Only the resource can reject its writes, by their token.

mod command_files;
mod exec;
mod group;
#[cfg(target_os = "linux")]
mod guard;
mod launch;
mod lock_env;
mod private_file;
mod processes;
mod reports;
mod signals;
mod terminal;

use std::ffi::OsString;
use std::future::Future;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;

use self::group::{LeaderState, StopReason};
use crate::exit::Exit;

pub(crate) use self::command_files::CommandFiles;
pub(crate) use self::exec::{ExecChildArgs, die_of_sigint, exec};
pub(crate) use self::group::Group;
pub(crate) use self::launch::{Launch, own_path};
pub(crate) use self::lock_env::{ExposedLock, InheritedLock, LockEnv, cluster_variables, inherited_locks};
pub(crate) use self::processes::all_stopped;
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
    /// The program is missing, or can't be executed.
    pub(crate) has_failed_to_execute: bool,
}

impl Ended {
    /// Returns an end that leaves no processes, and that nobody has asked for.
    pub(crate) fn with(exit: Exit) -> Self {
        Self { exit, survivors: 0, interrupted: false, has_failed_to_execute: false }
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
    mut group: Group,
    program: &Program<'_>,
    exposed: ExposedLock,
    signals: &mut Signals,
    mut terminal: Option<Terminal>,
    hold: Hold<impl Future<Output = String>, impl Fn() -> bool, impl Future<Output = ()>>,
) -> io::Result<Ended> {
    let Hold { lost, is_held: held, stop } = hold;
    let (mut lost, mut stop) = (pin!(lost), pin!(stop));
    let mut kill = pin!(tokio::time::sleep(Duration::ZERO));
    let (mut interrupted, mut is_stopping) = (false, false);
    if let Some(terminal) = &mut terminal {
        terminal.lend_if_interactive(&group);
    }

    let reason = loop {
        // Check before each wait, because the command may have ended already.
        match group.leader_state()? {
            LeaderState::Ended => {
                let reason = (!held()).then(|| "its lease had ended".to_owned());
                interrupted |= group.was_interrupted() || signals.has_pending_ending().await;
                break reason;
            }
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
                group.kill();
                break (!held()).then(|| "its lease had ended".to_owned());
            }
            () = group.changed() => {}
        }
    };
    // Remove the sequencer file and close the pipe before sending SIGTERM. The command's signal handler can then see that
    // the lock is gone.
    drop(exposed);
    if let Some(reason) = &reason {
        say!("palisade: lost {}: {reason}; sending SIGTERM to {group}", program.lock);
    }
    let survivors = group.end(program.kill_after, signals).await?;
    let mut ended = Ended { survivors, interrupted, ..Ended::with(Exit::FAILED) };
    // If the first process survived SIGKILL, it has no status.
    if !group.has_leader_ended()? {
        return Ok(ended);
    }
    let status = group.finish().await?;
    if let (Some(signal), Some(terminal)) = (status.signal(), &mut terminal) {
        terminal.take_back_after(signal);
    }
    ended.interrupted |= status.signal() == Some(Signal::INT.as_raw());
    ended.has_failed_to_execute = group.has_failed_to_execute();
    ended.exit = if reason.is_some() { Exit::LOST } else { Exit::of(status) };
    Ok(ended)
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

/// Starts the command. Call this on the main thread, because the command is killed when the calling thread ends.
pub(crate) async fn spawn(mut launch: Launch, exposed: &ExposedLock) -> io::Result<Group> {
    exposed.tell(&mut launch.command);
    exposed.let_next_command_inherit()?;
    let starting = launch.start();
    exposed.hide_from_later_commands();
    starting?.await
}

/// Like [`spawn`], for a command that must leave the standard input to others.
pub(crate) async fn spawn_without_input(program: &Program<'_>, exposed: &ExposedLock) -> io::Result<Group> {
    let mut launch = Launch::new(program.command, program.process_group)?;
    launch.command.stdin(Stdio::null());
    spawn(launch, exposed).await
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
        };
        let mut signals = Signals::catch().unwrap();
        let hold = Hold { lost, is_held: || held, stop: pending() };
        let changed = signal(SignalKind::child()).unwrap();
        let group = Group::new(script.child, changed, None, ProcessGroup::OwnGroup).await.unwrap();
        watch(group, &program, script.exposed, &mut signals, None, hold).await.unwrap()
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
        assert_eq!(processes::alive_in(group), Some(0));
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
