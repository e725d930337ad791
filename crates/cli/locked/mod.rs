//! Acquires locks, runs a command while holding them, and releases them. Used by `palisade lock` and `palisade elect`.
//!
//! [`run`] is the entry point. `work.rs` runs the command, `nested.rs` detects a lock that a parent process holds, and
//! `waiting.rs` shows on the terminal what the process is waiting for. `once.rs` and `fencing.rs` decide whether the command starts,
//! and `publishing.rs` whether its output becomes current.

mod acquiring;
mod fencing;
pub(crate) mod names;
mod nested;
mod once;
mod once_options;
mod options;
mod publishing;
mod saving;
mod scheduled;
mod waiting;
mod work;

use std::cell::Cell;
use std::ffi::OsString;
use std::time::Duration;

use anyhow::anyhow;
use palisade_client::{AcquireError, Client, GuardSet, Part, ReleaseError};
use palisade_core::ids::LockName;
use palisade_host::{Clock, SystemClock};
use tokio::time::{sleep, timeout};

use self::acquiring::acquire;
use self::work::Work;
use crate::args::Globals;
use crate::bucket::Address;
use crate::child::{Ended, Kind, Signals};
use crate::cluster::client_config;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::job::Fences;
use crate::output::span;

pub(crate) use self::once_options::{Once, OnceArgs};
pub(crate) use self::options::{EXIT_CODES, RunLockedArgs};

/// Maximum time for releasing the locks and closing the session after a signal or a lost lock. Without this limit, an unreachable
/// cluster would delay the exit by two request timeouts.
const STOP_MAX: Duration = Duration::from_secs(4);
/// Maximum time for closing the session after the lock wasn't granted. It is short, so that the process doesn't run much longer
/// than `--wait`.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Time between two attempts while no node responds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The locks to hold, and the command to run meanwhile.
pub(crate) struct LockPlan<'a> {
    /// Names of the locks, for messages.
    pub(crate) display_names: String,
    /// The requested locks with their names.
    pub(crate) parts: Vec<(LockName, Part)>,
    /// The locks are requested in shared mode.
    pub(crate) shared: bool,
    /// The locks are semaphores. Then it is no error if a parent process holds one of them, because it has other slots.
    pub(crate) semaphore: bool,
    /// Text that others can read about this holder.
    pub(crate) metadata: &'a str,
    /// If set, the command gets the checkpoint, and can save a new one.
    pub(crate) checkpoint: bool,
    /// If set, the command is skipped if it has already succeeded with this key.
    pub(crate) once: Option<&'a Once>,
    /// If set, the command writes a new run there, which becomes the current one if it succeeds.
    pub(crate) publish: Option<&'a Address>,
    /// The command and its arguments. If empty, the locks are held until a signal.
    pub(crate) command: &'a [OsString],
    pub(crate) kind: Kind,
    /// The verb for the message after the grant, for example "acquired".
    pub(crate) grant_verb: &'static str,
    /// If set, a lost lock is acquired again, and the command starts again.
    pub(crate) restart: bool,
    /// If set, neither a grant nor a lock that is busy is reported. Cron would send each message as a mail.
    pub(crate) is_silent: bool,
}

/// Carries out the plan and returns the exit code. With `plan.restart`, starts over whenever the lock was lost.
///
/// Call this on the main thread, because the kernel kills the command when the thread that started it ends (see
/// [`crate::child::spawn`]).
pub(crate) async fn run(
    globals: &Globals,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
) -> Result<Exit, Failure> {
    let fences = &Fences::prepare(&options.database, plan.publish)?;
    if fences.database.is_some() && (plan.shared || plan.command.is_empty()) {
        let error = anyhow!("--fence needs a command and an exclusive lock");
        return Err(Failure::new(Exit::USAGE, error));
    }
    // Catch signals first, so that none can end this process while it holds a lock.
    let mut signals = Signals::catch()?;
    let mut result = run_once(globals, plan, options, fences, &mut signals).await;
    while plan.restart && matches!(result, Ok(Exit::LOST)) {
        say!("palisade: trying to acquire {} again", plan.display_names);
        result = run_once(globals, plan, options, fences, &mut signals).await;
        // The cluster has answered before, so the address is right. If no node responds now, keep trying. The very first attempt
        // fails instead, so that the user notices a wrong address.
        while result.as_ref().is_err_and(|failure| failure.exit == Exit::UNAVAILABLE) {
            tokio::select! {
                ending = signals.next_ending() => return Ok(Exit::signalled(ending.as_raw())),
                () = sleep(RETRY_INTERVAL) => {}
            }
            result = run_once(globals, plan, options, fences, &mut signals).await;
        }
    }
    result
}

/// Opens a session, acquires the locks, runs the command, and releases the locks.
async fn run_once(
    globals: &Globals,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
    fences: &Fences,
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    let mut config = client_config(globals, options.client_name.as_deref())?;
    config.ttl = options.ttl;
    let context = config.context.clone();
    let client = Client::new(config)?;

    let started = SystemClock.now();
    let acquired = tokio::select! {
        acquired = acquire(globals, &client, plan, options) => acquired,
        () = scheduled::until_overtaken(globals, plan) => {
            scheduled::warn_if_unreachable(&client, plan).await;
            let _ = timeout(STOP_MAX, client.close()).await;
            return Ok(Exit::OK);
        }
        // Closing the client ends the session. This also releases locks that were granted in this moment.
        ending = signals.next_ending() => {
            if timeout(STOP_MAX, client.close()).await.is_err() {
                let (names, lease) = (&plan.display_names, span(options.ttl));
                say!("palisade: no node responded, so the request for {names} stays in the queue for up to {lease}");
            }
            return Ok(Exit::signalled(ending.as_raw()));
        }
    };
    let (session, guards) = match acquired? {
        Ok(acquired) => acquired,
        Err(error) => {
            let has_waited = matches!(error, AcquireError::TimedOut { .. });
            // A wait in vain is worth a mail from cron, unless the user has said that it is normal. With `--once`, it may have
            // cost a run.
            let is_quiet = globals.quiet && plan.once.is_none();
            let is_reported = !plan.is_silent || (has_waited && options.conflict_exit_code != 0 && !is_quiet);
            let obstacle = match has_waited && is_reported {
                true => timeout(CLOSE_MAX, waiting::obstacle(&client, plan)).await.ok().flatten(),
                false => None,
            };
            // If no node responds in this time, the cluster ends the session when its lease expires.
            let _ = timeout(CLOSE_MAX, client.close()).await;
            return not_acquired(options, error, is_reported, obstacle);
        }
    };
    if !globals.quiet && !plan.is_silent {
        let waited = span(SystemClock.now().since(started));
        let (token, lease) = (first_token(&guards), span(options.ttl));
        let (verb, names) = (plan.grant_verb, &plan.display_names);
        say!("palisade: {verb} {names}, token {token}, lease {lease}, waited {waited}");
    }
    if !globals.quiet {
        warn_about_overlap(plan, options, &guards);
    }
    crate::stderr::flushed().await;

    let work = Work {
        globals,
        context: &context,
        plan,
        options,
        fences,
        client: &client,
        session: &session,
        guards: &guards,
    };
    let ended = match perform(&work, signals).await {
        Ok(ended) if ended.survivors == 0 => ended,
        // Processes of the command may still be running. Dropping the guards would release the lock, so leak them instead. Then
        // nobody else gets the lock before the lease and the lock-delay have passed.
        other => {
            std::mem::forget((guards, session));
            let ended = other?;
            let (alive, names) = (ended.survivors, &plan.display_names);
            say!(
                "palisade: could not stop {alive} processes of the command, so {names} stays locked until its lease and lock-delay have passed"
            );
            return Ok(Exit::FAILED);
        }
    };
    Ok(finish(globals, plan, options, signals, client, guards, ended).await)
}

async fn perform(work: &Work<'_>, signals: &mut Signals) -> Result<Ended, Failure> {
    let running = Box::pin(async {
        match (work.plan.once, &work.options.fence_command) {
            (Some(job), _) => once::run(work, job, signals).await,
            (None, Some(script)) => fencing::run(work, script, signals).await,
            (None, None) => work.run(signals).await,
        }
    });
    work.fences.beside(work.client, running).await
}

fn first_token(guards: &GuardSet) -> u64 {
    guards.guards().next().map_or(0, |guard| guard.token().get())
}

/// Warns if the cluster can grant the lock to the next holder before this command must have ended.
///
/// When the lease ends, the command gets SIGTERM and can run on for `--kill-after`. During that time, only the lock-delay
/// keeps the next holder waiting. With `--fenced-by`, `--fence` or `--publish`, there is no warning, because the old command's writes
/// are rejected. With `--fence-command`, the next holder stops the old command.
fn warn_about_overlap(plan: &LockPlan<'_>, options: &RunLockedArgs, guards: &GuardSet) {
    let shortest = guards.guards().map(|guard| guard.lock_delay()).min().unwrap_or_default();
    let is_fenced = !options.fenced_by.is_empty()
        || options.fence_command.is_some()
        || options.database.fence.is_some()
        || plan.publish.is_some();
    if shortest < options.kill_after && !is_fenced && !plan.command.is_empty() {
        say!(
            "palisade: warning: if the lease is lost, the next holder can start while this command is still ending, because the lock-delay ({}) is shorter than --kill-after ({})",
            span(shortest),
            span(options.kill_after)
        );
    }
}

/// Returns the exit code of `--conflict-exit-code` if the lock wasn't free in time, and a `Failure` for all other errors.
fn not_acquired(
    options: &RunLockedArgs,
    error: AcquireError,
    is_reported: bool,
    obstacle: Option<String>,
) -> Result<Exit, Failure> {
    match error {
        AcquireError::Held { .. }
        | AcquireError::HasWaiters { .. }
        | AcquireError::InLockDelay { .. }
        | AcquireError::TimedOut { .. } => {
            if is_reported {
                say!(
                    "palisade: {error}{}",
                    obstacle.map(|obstacle| format!("; {obstacle}")).unwrap_or_default()
                );
            }
            Ok(Exit::from_code(options.conflict_exit_code))
        }
        AcquireError::SessionLost(_) | AcquireError::Unavailable { .. } => {
            Err(Failure::new(Exit::UNAVAILABLE, error))
        }
        _ => Err(Failure::new(Exit::FAILED, error)),
    }
}

/// Releases the locks and closes the session. After a signal or a lost lease, it gives up after [`STOP_MAX`].
async fn finish(
    globals: &Globals,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
    signals: &mut Signals,
    client: Client,
    guards: GuardSet,
    ended: Ended,
) -> Exit {
    let lock_delay = guards.guards().map(|guard| guard.lock_delay()).max().unwrap_or_default();
    let released = Cell::new(false);
    let release = async {
        let exit = release(globals, &plan.display_names, guards, ended.exit).await;
        released.set(true);
        client.close().await;
        exit
    };
    // After a normal end of the command, the time limit starts only when a signal arrives.
    let give_up = async {
        if !ended.interrupted && ended.exit != Exit::LOST {
            signals.next_ending().await;
        }
        sleep(STOP_MAX).await;
    };
    tokio::select! {
        exit = release => exit,
        () = give_up => {
            if !released.get() && ended.exit != Exit::LOST {
                let (names, lease, delay) = (&plan.display_names, span(options.ttl), span(lock_delay));
                say!("palisade: no node responded, so {names} stays locked until its lease (up to {lease}) and lock-delay ({delay}) have passed");
            }
            ended.exit
        }
    }
}

/// Releases the locks. Returns [`Exit::LOST`] if one of them was lost while the command ran.
async fn release(globals: &Globals, names: &str, guards: GuardSet, exit: Exit) -> Exit {
    let Err(error) = guards.release().await else { return exit };
    // If `exit` is `LOST`, the user has already seen a message about the loss. Only then may `--quiet` hide this one.
    if !globals.quiet || exit != Exit::LOST {
        say!("palisade: {names}: {error}");
    }
    match error {
        ReleaseError::NotHeld { .. } | ReleaseError::SessionLost(_) => Exit::LOST,
        // The release failed, but the lease was valid for as long as the command ran. So the command's exit code stands.
        _ => exit,
    }
}
