//! One execution (*run*) of the user's command in `palisade drill`.
//!
//! A drill has two runs. The first one is frozen until its lock is lost, and then continues as a stale holder. Meanwhile, the
//! second one runs with the token of the next holder. All processes of a run are stopped (SIGSTOP) and continued
//! (SIGCONT) together, except for its daemons.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::future::pending;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use palisade_client::ContextInUse;
use rustix::process::{Signal, kill_process_group};
use tokio::time::{Instant, sleep};

use super::transcript::Transcript;
use crate::running::child::{
    self, CommandFiles, ExposedLock, Group, Hold, Launch, LockEnv, Program, Signals, cluster_variables,
};
use crate::running::job::{self, Claims, Running};

/// Programs in most languages collect their output if it goes into a pipe.
pub(super) const BUFFERING: &str =
    "a program may buffer its output until it ends, so flush it, or print the text to stderr";
/// Perl has no option for this, so it begins each program with `use warnings (); $| = 1`, which imports nothing.
const PERL_FLUSHES: &str = " -Mwarnings();$|=1";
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
    /// How `palisade lock` would see this end.
    pub(super) end: child::Ended,
    /// The wanted texts that it has printed since its start or, if it was stopped, since it continued.
    pub(super) printed: BTreeSet<String>,
}

/// What a run executes, and what the drill wants to know about it.
pub(super) struct Script<'a> {
    /// `first` or `second`.
    pub(super) name: &'static str,
    pub(super) program: Program<'a>,
    pub(super) wanted: Vec<String>,
    /// The user has named a text, which must arrive when it is printed.
    pub(super) needs_flushes: bool,
    pub(super) is_quiet: bool,
    pub(super) idempotency_key: OsString,
}

impl Script<'_> {
    fn adjust(&self, launch: &mut Launch) {
        launch.close_input();
        launch.command.env("PALISADE_DRILL", self.name).stdout(Stdio::piped()).stderr(Stdio::piped());
        launch.command.env("PALISADE_IDEMPOTENCY_KEY", &self.idempotency_key);
        if self.needs_flushes {
            // A terminal would make all programs flush, but would also start their pagers and prompts.
            let mut perl = std::env::var_os("PERL5OPT").unwrap_or_default();
            perl.push(PERL_FLUSHES);
            launch.command.env("PYTHONUNBUFFERED", "1").env("PERL5OPT", perl);
        }
    }
}

/// A run of the command. Dropping it kills all its processes.
pub(super) struct Run<'a> {
    name: &'static str,
    program: Program<'a>,
    group: Group,
    transcript: Transcript,
    has_resumed: bool,
    /// Keeps the sequencer file and the pipe that tell the command that it holds the lock. They stay even after the lock is
    /// lost, as they would if a real `palisade lock` were frozen.
    exposed: Option<ExposedLock>,
}

impl<'a> Run<'a> {
    /// Starts the command as `palisade lock` does. Call this on the main thread.
    pub(super) async fn with_lock(
        script: Script<'a>,
        env: LockEnv,
        claims: &Claims<'_>,
    ) -> anyhow::Result<Self> {
        let files = CommandFiles::new(None, false)?;
        let started = job::start(&script.program, env, claims, &files, |launch| script.adjust(launch)).await;
        let Running { group, exposed } = started.context("could not start the command")?;
        Self::new(script, group, Some(exposed))
    }

    /// Starts a command that takes the lock itself. It only learns which cluster the drill watches.
    pub(super) async fn without_lock(script: Script<'a>, context: &ContextInUse) -> anyhow::Result<Self> {
        let mut launch = Launch::new(script.program.command, script.program.process_group)?;
        launch.command.envs(cluster_variables(&context.context.endpoints, context.path.as_deref()));
        script.adjust(&mut launch);
        let started = async { launch.start()?.await }.await;
        Self::new(script, started.context("could not start the command")?, None)
    }

    fn new(script: Script<'a>, mut group: Group, exposed: Option<ExposedLock>) -> anyhow::Result<Self> {
        let Script { name, program, wanted, is_quiet, .. } = script;
        let transcript = Transcript::of(&mut group.child, (!is_quiet).then_some(name), wanted)?;
        Ok(Self { name, program, group, transcript, has_resumed: false, exposed })
    }

    /// Waits for the condition, or until the command stops itself, and stops all its processes.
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
        let text = if let StopCondition::Output(text) = condition { Some(text.as_str()) } else { None };
        let reason = loop {
            if self.group.has_leader_ended()? {
                return Ok(None);
            }
            if self.is_stopped()? {
                break StopReason::Itself;
            }
            match text {
                _ if Instant::now() < deadline => {}
                None => break StopReason::Time,
                Some(text) => bail!("the command didn't print {text:?} within {limit:?}; {BUFFERING}"),
            }
            if self.read_until(deadline.min(Instant::now() + POLL_INTERVAL), text).await {
                break StopReason::Output;
            }
        };
        if !self.freeze().await? {
            return Ok(None);
        }
        // Otherwise this output would seem to be printed after `resume`.
        read_pending_output(&mut self.transcript).await;
        Ok(Some(reason))
    }

    /// Reads output until the deadline. Returns true as soon as it has this text.
    async fn read_until(&mut self, deadline: Instant, text: Option<&str>) -> bool {
        while !text.is_some_and(|text| self.transcript.has_found(text)) {
            if Instant::now() >= deadline {
                return false;
            }
            self.transcript.read(deadline).await;
        }
        true
    }

    /// Reads output for this time. Returns whether the command has neither ended nor stopped itself.
    pub(super) async fn runs_after(&mut self, time: Duration) -> anyhow::Result<bool> {
        self.read_until(Instant::now() + time, None).await;
        Ok(!self.group.has_leader_ended()? && !self.is_stopped()?)
    }

    /// Stops all processes, even if some have stopped themselves. Returns false if the command has ended first.
    async fn freeze(&mut self) -> anyhow::Result<bool> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            // A process can start another one just before it stops, so this is repeated.
            self.signal(Signal::STOP)?;
            if self.group.has_leader_ended()? {
                return self.signal(Signal::CONT).map(|()| false);
            }
            if self.group.workers().map_or_else(|| self.is_stopped(), |workers| Ok(workers.are_stopped()))? {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                bail!("the command didn't stop within {STOP_TIMEOUT:?} after SIGSTOP");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether a process group of the command is stopped. Without a guard, only its first process is checked.
    fn is_stopped(&mut self) -> anyhow::Result<bool> {
        match self.group.workers() {
            Some(workers) => Ok(workers.has_stopped_group()),
            None => self.group.has_leader_stopped().context("could not get the state of the command"),
        }
    }

    /// Continues the processes, and forgets their earlier output.
    pub(super) fn resume(&mut self) -> anyhow::Result<()> {
        self.transcript.take();
        self.has_resumed = true;
        self.signal(Signal::CONT)
    }

    /// Waits for the end of the command. Returns `None` if its first process still runs after `limit`.
    pub(super) async fn end(mut self, limit: Duration) -> anyhow::Result<Option<Ended>> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.group.leader_status()? {
                return self.finish(status).await.map(Some);
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            // The drill may have stopped the command before the place where it stops itself.
            if self.has_resumed && self.is_stopped()? {
                self.signal(Signal::CONT)?;
            }
            self.read_until(deadline.min(Instant::now() + POLL_INTERVAL), None).await;
        }
    }

    /// Treats the remaining processes as `palisade lock` does. But a stale run must finish too, so it never loses its lock.
    async fn finish(self, status: ExitStatus) -> anyhow::Result<Ended> {
        let Self { program, group, mut transcript, exposed, .. } = self;
        let mut signals = Signals::catch_harmless()?;
        let hold = Hold { lost: pending(), is_held: || true, stop: pending() };
        let mut watching = pin!(child::watch(group, &program, exposed, &mut signals, None, hold));
        let end = loop {
            tokio::select! {
                biased;
                end = &mut watching => break end?,
                _ = transcript.read(Instant::now() + STOP_TIMEOUT) => {}
            }
        };
        read_pending_output(&mut transcript).await;
        Ok(Ended { status, end, printed: transcript.take() })
    }

    fn signal(&mut self, signal: Signal) -> anyhow::Result<()> {
        if signal == Signal::CONT {
            self.group.forget_stop();
        }
        let sent = kill_process_group(self.group.leader(), signal);
        self.group.workers().inspect(|workers| workers.send(signal));
        match sent {
            // The caller notices that the command has ended.
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("could not send a signal to the {} run", self.name))
            }
        }
    }
}

async fn read_pending_output(transcript: &mut Transcript) {
    // The deadline is needed because a process that has left the group isn't stopped, and could print forever.
    let deadline = Instant::now() + STOP_TIMEOUT;
    while Instant::now() < deadline && transcript.read(Instant::now() + POLL_INTERVAL).await {}
}
