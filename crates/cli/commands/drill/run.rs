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
use rustix::process::{Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::time::{Instant, sleep};

use super::transcript::Transcript;
use crate::child::{self, ExposedLock, Group, Launch, LockEnv, ProcessGroup, all_stopped, cluster_variables};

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

/// A run of the command. Dropping it kills all its processes.
pub(super) struct Run {
    /// `first` or `second`.
    name: &'static str,
    group: Group,
    transcript: Transcript,
    has_resumed: bool,
    /// Keeps the sequencer file and the pipe that tell the command that it holds the lock. They stay even after the lock is
    /// lost, as they would if a real `palisade lock` were frozen.
    _exposed: Option<ExposedLock>,
}

impl Run {
    /// Starts the command with the environment of `palisade lock`.
    pub(super) async fn with_lock(
        name: &'static str,
        command: &[OsString],
        env: LockEnv,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        let exposed = ExposedLock::new(env)?;
        Self::start(name, Launch::new(command, ProcessGroup::OwnGroup)?, Some(exposed), quiet).await
    }

    /// Starts a command that takes the lock itself. It only learns which cluster the drill watches.
    pub(super) async fn without_lock(
        name: &'static str,
        command: &[OsString],
        context: &ContextInUse,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        let mut launch = Launch::new(command, ProcessGroup::OwnGroup)?;
        launch.command.envs(cluster_variables(&context.context.endpoints, context.path.as_deref()));
        Self::start(name, launch, None, quiet).await
    }

    /// This must be called on the main thread, because the command is killed when the thread that started it ends.
    async fn start(
        name: &'static str,
        mut launch: Launch,
        mut exposed: Option<ExposedLock>,
        quiet: bool,
    ) -> anyhow::Result<Self> {
        launch
            .command
            .env("PALISADE_DRILL", name)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let started = match &mut exposed {
            Some(exposed) => child::spawn(launch, exposed).await,
            None => async { launch.start()?.await }.await,
        };
        let mut group = started.context("could not start the command")?;
        let transcript = Transcript::of(&mut group.child, (!quiet).then_some(name))?;
        Ok(Self { name, group, transcript, has_resumed: false, _exposed: exposed })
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
            if self.group.has_leader_ended()? {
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
                if self.group.has_leader_ended()? {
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
        Ok(!self.group.has_leader_ended()? && !self.is_stopped()?)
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
        if let Some(stopped) = all_stopped(self.group.leader()) {
            return Ok(stopped);
        }
        let status = waitid(WaitId::Pid(self.group.leader()), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        Ok(status.context("could not get the state of the command")?.is_some())
    }

    /// Continues the process group and forgets its earlier output.
    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        self.transcript.take();
        self.has_resumed = true;
        self.signal(Signal::CONT)
    }

    /// Waits for the end of the command. Returns `None` if it still runs after `limit`.
    pub(super) async fn end(mut self, limit: Duration) -> anyhow::Result<Option<Ended>> {
        let deadline = Instant::now() + limit;
        loop {
            if self.group.has_leader_ended()? {
                // The last output may still be in the pipe.
                self.read_pending_output().await;
                let status = self.group.finish().await?;
                return Ok(Some(Ended { status, output: self.transcript.take() }));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            // The drill may have stopped the command before the place where it stops itself.
            if self.has_resumed && self.is_stopped()? {
                self.signal(Signal::CONT)?;
            }
            self.transcript.read_line(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        match kill_process_group(self.group.leader(), signal) {
            // The caller notices that the command has ended.
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("could not send a signal to the {} run", self.name))
            }
        }
    }
}
