//! One execution (*run*) of the user's command in `palisade drill`.
//!
//! A drill has two runs. The first one is frozen until its lock is lost, and then continues as a stale holder. Meanwhile, the
//! second one runs with the token of the next holder. Each run has its own process group, which is stopped (SIGSTOP) and
//! continued (SIGCONT) as a whole.

use std::ffi::OsString;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::io::{AsyncBufReadExt, BufReader, Split};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, sleep, timeout_at};

use crate::child::{ExposedLock, LockEnv, ProcessGroup, Program, all_stopped, build_command};

/// Interval between two checks of the state of the process.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time that the processes have to stop after SIGSTOP.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of output bytes that are remembered.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// When to stop the first run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StopCondition {
    /// When this much time has passed since its start.
    Time(Duration),
    /// When it has printed this text.
    Output(String),
}

/// Why the first run was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    Time,
    Output,
    /// The command sent SIGSTOP to itself.
    Itself,
}

/// The end of a run.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) status: ExitStatus,
    /// Output since the start or, if the run was stopped, since it continued.
    pub(super) output: String,
}

/// A run of the command. Dropping it kills the whole process group.
pub(super) struct Run {
    /// `first` or `second`.
    name: &'static str,
    child: Child,
    group: Pid,
    lines: Split<BufReader<ChildStdout>>,
    output: String,
    /// Whether stdout of the command can still have output.
    is_stdout_open: bool,
    quiet: bool,
    /// Keeps the sequencer file and the pipe that tell the command that it holds the lock. They stay even after the lock is
    /// lost, as they would if a real `palisade lock` were frozen.
    _exposed: ExposedLock,
}

impl Run {
    /// Starts the command with the environment of `palisade lock` and `PALISADE_DRILL=name`.
    ///
    /// This must be called on the main thread, because the command is killed when the thread that started it ends.
    pub(super) fn start(
        name: &'static str,
        command: &[OsString],
        env: LockEnv,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        let lock = env.lock.clone();
        let exposed = ExposedLock::new(env)?;
        let process_group = ProcessGroup::OwnGroup;
        let program = Program { lock: &lock, command, kill_after: Duration::ZERO, process_group };
        let mut command = build_command(&program, &exposed)?;
        command.env("PALISADE_DRILL", name).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = Command::from(command).spawn().context("could not start the command")?;
        let group = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let group = group.context("the command has no process ID")?;
        let lines = BufReader::new(child.stdout.take().context("the command has no stdout")?).split(b'\n');
        Ok(Self {
            name,
            child,
            group,
            lines,
            output: String::new(),
            is_stdout_open: true,
            quiet,
            _exposed: exposed,
        })
    }

    /// Waits for the condition, or until the command stops itself, and stops the process group.
    ///
    /// Returns `None` if the command ends before that. Fails if the text of `StopCondition::Output` doesn't appear within
    /// `limit`.
    pub(super) async fn stop(
        &mut self,
        condition: &StopCondition,
        limit: Duration,
    ) -> anyhow::Result<Option<StopReason>> {
        let start = Instant::now();
        let deadline = start + if let StopCondition::Time(time) = condition { *time } else { limit };
        let reason = loop {
            if self.child.try_wait()?.is_some() {
                return Ok(None);
            }
            if self.is_stopped()? {
                break StopReason::Itself;
            }
            if let StopCondition::Output(text) = condition
                && self.output.contains(text.as_str())
            {
                break StopReason::Output;
            }
            if Instant::now() >= deadline {
                match condition {
                    StopCondition::Time(_) => break StopReason::Time,
                    StopCondition::Output(text) => {
                        bail!("the command didn't print {text:?} within {limit:?}")
                    }
                }
            }
            self.read_output(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        };
        // Send SIGSTOP even if the command stopped itself. On systems without `/proc`, `is_stopped` sees only the first
        // process, so others in the group may still run.
        self.signal(Signal::STOP)?;
        if reason != StopReason::Itself {
            let deadline = Instant::now() + STOP_TIMEOUT;
            while !self.is_stopped()? {
                if self.child.try_wait()?.is_some() {
                    return Ok(None);
                }
                if Instant::now() >= deadline {
                    bail!("the command didn't stop within {STOP_TIMEOUT:?} after SIGSTOP");
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        self.read_pending_output().await;
        Ok(Some(reason))
    }

    /// Reads what the stopped command has left in the pipe. Otherwise it would seem to be printed after `resume`.
    async fn read_pending_output(&mut self) {
        // The deadline is needed because a process that has left the group isn't stopped, and could print forever.
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline && self.read_output(Instant::now() + POLL_INTERVAL).await {}
    }

    /// Returns whether all processes of the group are stopped. On systems that don't report this, only the command itself
    /// is checked.
    fn is_stopped(&self) -> anyhow::Result<bool> {
        if let Some(stopped) = all_stopped(self.group) {
            return Ok(stopped);
        }
        let status = waitid(WaitId::Pid(self.group), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        Ok(status.context("could not get the state of the command")?.is_some())
    }

    /// Continues the process group and forgets its earlier output.
    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        self.output.clear();
        self.signal(Signal::CONT)
    }

    /// Waits for the end of the command. Returns `None` if it still runs after `limit`.
    pub(super) async fn end(mut self, limit: Duration) -> anyhow::Result<Option<Ended>> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.child.try_wait()? {
                // The last output may still be in the pipe.
                while self.is_stdout_open && self.read_output(Instant::now() + POLL_INTERVAL).await {}
                return Ok(Some(Ended { status, output: std::mem::take(&mut self.output) }));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            self.read_output(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }

    /// Reads one line of output, but waits at most until `deadline`. Returns whether there was one.
    async fn read_output(&mut self, deadline: Instant) -> bool {
        if !self.is_stdout_open {
            tokio::time::sleep_until(deadline).await;
            return false;
        }
        let Ok(line) = timeout_at(deadline, self.lines.next_segment()).await else { return false };
        let Ok(Some(line)) = line else {
            self.is_stdout_open = false;
            return false;
        };
        // The command may print bytes that aren't UTF-8.
        let line = String::from_utf8_lossy(&line);
        if !self.quiet {
            say!("{:<8} | {line}", self.name);
        }
        if self.output.len() + line.len() < OUTPUT_BYTES_MAX {
            self.output.push_str(&line);
            self.output.push('\n');
        }
        true
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process_group(self.group, signal)
            .with_context(|| format!("could not send a signal to the {} run", self.name))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // The command may have left background processes, which must not outlive the drill.
        let _ = kill_process_group(self.group, Signal::KILL);
    }
}
