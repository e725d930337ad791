//! Runs the command under its locks, and reports its progress and checkpoint to the cluster.

use std::future::pending;
use std::time::Duration;

use palisade_client::{Client, ContextInUse, GuardSet, LockGuard, OnceRecord, Session, SessionState};
use palisade_host::{Clock, SystemClock};
use rustix::process::{Signal, getpgrp, getpid};

use super::saving::persist;
use super::{LockPlan, RunLockedArgs, publishing};
use crate::args::Globals;
use crate::bucket::Publication;
use crate::child::{
    CommandFiles, Ended, Hold, Launch, LockEnv, ProcessGroup, Program, Signals, Terminal, stop_self,
};
use crate::cluster::endpoints::with_connection_error;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::job::{self, Claims, Fences, Unprotected};
use crate::postgres::HeldSlot;

/// Longest time between two checks of the lease or of the progress file.
///
/// Timers stand still while the machine is suspended, but the lease keeps running out. So a single timer for the whole lease
/// could fire long after the lease has ended.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// A command and the locks that it needs.
pub(super) struct Work<'a> {
    pub(super) globals: &'a Globals,
    pub(super) context: &'a ContextInUse,
    pub(super) plan: &'a LockPlan<'a>,
    pub(super) options: &'a RunLockedArgs,
    pub(super) fences: &'a Fences,
    pub(super) client: &'a Client,
    pub(super) session: &'a Session,
    pub(super) guards: &'a GuardSet,
}

impl Work<'_> {
    /// Runs the command until it ends or a lock is lost. After an error, the command may still be running.
    pub(super) async fn run(&self, signals: &mut Signals) -> Result<Ended, Failure> {
        if self.plan.command.is_empty() {
            return Ok(self.hold(signals).await);
        }
        let claims = match self.claim(signals).await {
            Ok(claims) => claims,
            Err(ended) => return Ok(ended),
        };
        let (environment, files) = match self.environment().await {
            Ok(prepared) => prepared,
            Err(error) => {
                return Ok(not_started(error).because("could not prepare the command's variables and files"));
            }
        };
        let program = Program {
            lock: &self.plan.display_names,
            command: self.plan.command,
            kill_after: self.options.kill_after,
            kind: self.fences.kind(self.plan.kind),
            signals_first_only: self.options.signal_first_only,
            process_group: if self.options.foreground {
                ProcessGroup::Foreground
            } else {
                ProcessGroup::OwnGroup
            },
        };
        let adjust = |launch: &mut Launch| {
            // A job can handle Ctrl-C and exit with 0, but then it isn't done. And a calling script must learn of Ctrl-C.
            let is_recorded = self.plan.once.is_some() || self.fences.publishes();
            if Terminal::open().is_some() && (is_recorded || getpgrp() != getpid()) {
                launch.notice_ctrl_c();
            }
        };
        let running = match job::start(&program, environment, &claims, &files, adjust).await {
            Ok(running) => running,
            Err(error) => return Ok(not_started(error).because("could not start a process for the command")),
        };
        if let Some(error) =
            running.exposed.file_error().filter(|_| !self.plan.is_silent && !self.globals.quiet)
        {
            say!("palisade: warning: PALISADE_SEQUENCER_FILE isn't set: {error}");
        }
        let sequencer_file = running.exposed.sequencer_file();
        let mut ended = tokio::select! {
            ended = running.watch(&program, signals, Terminal::open(), self.hold_until(pending())) => ended?,
            never = self.report_progress(&files) => never,
            never = sequencer_file.refresh(self.guard()) => never,
        };
        self.save_results(claims.publication.as_ref(), &files, &mut ended, signals).await;
        Ok(ended)
    }

    async fn save_results(
        &self,
        publication: Option<&Publication<'_>>,
        files: &CommandFiles,
        ended: &mut Ended,
        signals: &mut Signals,
    ) {
        // With the checkpoint of a run that isn't published, the next one would skip work that nobody can read.
        if let Some(publication) = publication
            && !publishing::finish(self, publication, ended, signals).await
        {
            return;
        }
        if ended.is_within_hold()
            && let Err(error) = persist(self.save_command_checkpoint(files), ended, signals).await
        {
            ended.fail(format_args!(
                "could not save the checkpoint, so the next holder may get the previous one: {error}"
            ));
        }
    }

    /// Claims, unless the lock is lost or a signal arrives first. The error says why the command doesn't start.
    async fn claim(&self, signals: &mut Signals) -> Result<Claims<'_>, Ended> {
        if self.fences.is_empty() {
            return Ok(Claims::default());
        }
        let held: Vec<_> = self.guards.guards().map(HeldSlot::of).collect();
        tokio::select! {
            biased;
            reason = wait_until_lost(self.client, self.session, self.guards) => {
                say!("palisade: lost {} before the command started: {reason}", self.plan.display_names);
                Err(Ended::with(Exit::LOST))
            }
            ending = signals.next_ending() => {
                Err(Ended { interrupted: true, ..Ended::with(Exit::signalled(ending.as_raw())) })
            }
            claimed = Box::pin(self.fences.claim(self.client, &held, Unprotected::Fail)) => {
                claimed.map_err(|error| not_started(&error).because(error.reason()))
            }
        }
    }

    /// Returns what `Running::watch` needs to end a command if a lock is lost, or when `stop` returns.
    pub(super) fn hold_until<Stop>(
        &self,
        stop: Stop,
    ) -> Hold<impl Future<Output = String>, impl Fn() -> bool, Stop> {
        Hold {
            lost: wait_until_lost(self.client, self.session, self.guards),
            is_held: || self.guards.check().is_ok(),
            stop,
        }
    }

    /// Returns whether the hold has ended by a limit of its own, while the session's lease is still valid.
    pub(super) fn has_reached_time_limit(&self) -> bool {
        let has_limit = self.options.hold_max.or(self.options.progress_timeout).is_some();
        has_limit
            && self.session.remaining().is_some()
            && self.guards.remaining().is_none()
            && !matches!(lost_state(self.guards), SessionState::Lost(_))
    }

    /// Returns the first lock. The options that use the checkpoint allow only one.
    pub(super) fn guard(&self) -> &LockGuard {
        self.guards.guards().next().expect("a grant has at least one lock")
    }

    pub(super) async fn save_checkpoint(&self, checkpoint: &str) -> anyhow::Result<()> {
        self.guard().ensure_held()?;
        Ok(self.guard().save_checkpoint(checkpoint).await?)
    }

    /// Returns the `PALISADE_*` variables that every command gets.
    pub(super) async fn lock_environment(&self) -> anyhow::Result<LockEnv> {
        let safe_until = SystemClock.now() + self.guards.remaining().unwrap_or_default();
        LockEnv::of(self.guards.guards(), self.session.id(), self.context, safe_until).await
    }

    /// Holds the locks without a command until a signal ends this process.
    async fn hold(&self, signals: &mut Signals) -> Ended {
        let names = &self.plan.display_names;
        if !self.globals.quiet {
            say!("palisade: holding {names} until you press Ctrl-C");
        }
        let mut lost = std::pin::pin!(wait_until_lost(self.client, self.session, self.guards));
        loop {
            tokio::select! {
                biased;
                reason = &mut lost => {
                    say!("palisade: lost {names}: {reason}");
                    return Ended::with(Exit::LOST);
                }
                signal = signals.next() => match signal {
                    Signal::TERM | Signal::INT | Signal::HUP | Signal::QUIT => {
                        return Ended { interrupted: true, ..Ended::with(Exit::OK) };
                    }
                    Signal::TSTP => {
                        say!("palisade: stopped, and {names} is lost unless you continue (fg) before the lease ends");
                        stop_self();
                    }
                    _ => {}
                },
            }
        }
    }

    /// Prepares the `PALISADE_*` variables of the command, and the files for its checkpoint and its progress.
    async fn environment(&self) -> anyhow::Result<(LockEnv, CommandFiles)> {
        let mut environment = self.lock_environment().await?;
        let checkpoint = self
            .plan
            .checkpoint
            .then(|| self.guard().previous().map_or(&[][..], |previous| previous.checkpoint.as_bytes()));
        let files = CommandFiles::new(checkpoint, self.options.progress_timeout.is_some())?;
        let key = self.plan.once.map(|once| OnceRecord::idempotency_key(self.guard().lock(), &once.key));
        environment.optional.extend(key.map(|key| ("PALISADE_IDEMPOTENCY_KEY", key.into())));
        Ok((environment, files))
    }

    /// Reports progress to the cluster each time the command has touched its progress file. Without
    /// `--progress-timeout`, there is no such file and nothing to report.
    async fn report_progress(&self, files: &CommandFiles) -> ! {
        // Check at least four times within the timeout, so that a failed report can be repeated before the hold ends.
        let timeout = self.options.progress_timeout;
        let interval = timeout.map_or(CHECK_INTERVAL_MAX, |timeout| (timeout / 4).min(CHECK_INTERVAL_MAX));
        let mut reported = files.progress();
        loop {
            tokio::time::sleep(interval).await;
            let touched = files.progress();
            if touched == reported {
                continue;
            }
            // One report counts for all locks of the request.
            match self.guard().report_progress().await {
                Ok(()) => reported = touched,
                // Try again after the next interval. If the lock is lost, `wait_until_lost` notices it.
                Err(error) => say!("palisade: could not report progress: {error}"),
            }
        }
    }

    /// Saves the command's checkpoint for the next holder.
    async fn save_command_checkpoint(&self, files: &CommandFiles) -> anyhow::Result<()> {
        match files.new_checkpoint()? {
            Some(checkpoint) => Ok(self.guard().save_result(&checkpoint).await?),
            None => Ok(()),
        }
    }
}

/// Reports why the command doesn't start.
pub(super) fn not_started(error: impl std::fmt::Display) -> Ended {
    say!("palisade: could not start the command: {error:#}");
    Ended::with(Exit::FAILED)
}

/// Waits until the command must stop, and returns the reason: the cluster ended a hold, or the local lease has ended.
async fn wait_until_lost(client: &Client, session: &Session, guards: &GuardSet) -> String {
    loop {
        let state = match guards.remaining() {
            None => lost_state(guards),
            // `suspended` returns when the work must stop, but up to 0.1 s late. So also wake up at the end of the local lease.
            Some(remaining) => tokio::select! {
                state = guards.suspended() => state,
                () = tokio::time::sleep(remaining.min(CHECK_INTERVAL_MAX)) => continue,
            },
        };
        let reason = match state {
            SessionState::Lost(reason) => reason.to_string(),
            // The session's lease is still valid, so the limit of `--hold-max` or `--progress-timeout` must have been reached.
            _ if session.remaining().is_some() => "its own deadline has passed".to_owned(),
            _ => "no node renewed its lease in time".to_owned(),
        };
        let pause = guards.guards().find_map(|guard| guard.ensure_held().err()?.pause);
        return pause
            .map_or_else(|| with_connection_error(&reason, client), |pause| format!("{reason} ({pause})"));
    }
}

/// Returns the state of a lost lock if there is one, and of the first lock otherwise.
fn lost_state(guards: &GuardSet) -> SessionState {
    let mut states = guards.guards().map(|guard| guard.state());
    let first = states.next().unwrap_or(SessionState::Suspended);
    match states.find(|state| matches!(state, SessionState::Lost(_))) {
        Some(lost) if !matches!(first, SessionState::Lost(_)) => lost,
        _ => first,
    }
}
