//! One execution (*run*) of the user's command in `palisade drill`.
//!
//! A drill has two runs. The first one is frozen until its lock is lost, and then continues as a stale holder. Meanwhile, the
//! second one runs with the token of the next holder. Each run has its own process group, which is stopped (SIGSTOP) and
//! continued (SIGCONT) as a whole.

use std::ffi::OsString;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use palisade_client::ContextInUse;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use super::transcript::Transcript;
use crate::child::{ExposedLock, LockEnv, ProcessGroup, all_stopped, cluster_variables, dependent_command};

/// Interval between two checks of the state of the process.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time that the processes have to stop after SIGSTOP.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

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
    /// Both stdout and stderr since the start or, if the run was stopped, since it continued.
    pub(super) output: String,
}

/// A run of the command. Dropping it kills the whole process group.
pub(super) struct Run {
    /// `first` or `second`.
    name: &'static str,
    child: Child,
    group: Pid,
    transcript: Transcript,
    /// Keeps the sequencer file and the pipe that tell the command that it holds the lock. They stay even after the lock is
    /// lost, as they would if a real `palisade lock` were frozen.
    _exposed: Option<ExposedLock>,
}

impl Run {
    /// Starts the command with the environment of `palisade lock`.
    pub(super) fn with_lock(
        name: &'static str,
        command: &[OsString],
        env: LockEnv,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        let exposed = ExposedLock::new(env)?;
        let mut command = dependent_command(command, ProcessGroup::OwnGroup)?;
        exposed.tell(&mut command);
        Self::start(name, command, Some(exposed), quiet)
    }

    /// Starts a command that takes the lock itself. It only learns which cluster the drill watches.
    pub(super) fn without_lock(
        name: &'static str,
        command: &[OsString],
        context: &ContextInUse,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        let mut command = dependent_command(command, ProcessGroup::OwnGroup)?;
        command.envs(cluster_variables(&context.context.endpoints, context.path.as_deref()));
        Self::start(name, command, None, quiet)
    }

    /// This must be called on the main thread, because the command is killed when the thread that started it ends.
    fn start(
        name: &'static str,
        mut command: std::process::Command,
        exposed: Option<ExposedLock>,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        command
            .env("PALISADE_DRILL", name)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = Command::from(command).spawn().context("could not start the command")?;
        let group = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        let group = group.context("the command has no process ID")?;
        let transcript = Transcript::of(&mut child, (!quiet).then_some(name))?;
        Ok(Self { name, child, group, transcript, _exposed: exposed })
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
                && self.transcript.stdout().contains(text.as_str())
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
            self.transcript.read_line(deadline.min(Instant::now() + POLL_INTERVAL)).await;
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

    /// Waits at most this time for output. Returns whether the command has neither ended nor stopped itself.
    pub(super) async fn runs_after(&mut self, time: Duration) -> anyhow::Result<bool> {
        self.transcript.read_line(Instant::now() + time).await;
        Ok(self.child.try_wait()?.is_none() && !self.is_stopped()?)
    }

    /// Reads what the stopped command has left in the pipe. Otherwise it would seem to be printed after `resume`.
    async fn read_pending_output(&mut self) {
        // The deadline is needed because a process that has left the group isn't stopped, and could print forever.
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline && self.transcript.read_line(Instant::now() + POLL_INTERVAL).await {}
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
        self.transcript.take();
        self.signal(Signal::CONT)
    }

    /// Waits for the end of the command. Returns `None` if it still runs after `limit`.
    pub(super) async fn end(mut self, limit: Duration) -> anyhow::Result<Option<Ended>> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.child.try_wait()? {
                // The last output may still be in the pipe.
                self.read_pending_output().await;
                return Ok(Some(Ended { status, output: self.transcript.take() }));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            self.transcript.read_line(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        }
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
