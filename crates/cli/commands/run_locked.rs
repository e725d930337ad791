//! Acquires locks, runs a command while holding them, and releases them. Used by `palisade lock` and `palisade elect`.
//!
//! [`run`] is the entry point. `work.rs` runs the command, `nested.rs` detects a lock that a parent process holds, and
//! `waiting.rs` shows on the terminal what the process is waiting for.

mod nested;
mod options;
mod waiting;
mod work;

use std::cell::Cell;
use std::ffi::OsString;
use std::time::Duration;

use anyhow::anyhow;
use palisade_client::{AcquireError, Client, GuardSet, Part, ReleaseError, Session};
use palisade_core::ids::{LockName, ResourceName, TaskName};
use palisade_host::{Clock, SystemClock};
use tokio::time::{sleep, timeout};

use self::work::Work;
use super::{Failure, client_config};
use crate::args::Globals;
use crate::child::{Ended, Signals};
use crate::exit::Exit;
use crate::output::span;

pub(super) use self::options::{EXIT_CODES, RunLockedArgs};

/// Time for releasing the locks after somebody asked this process to end. Without it, an unreachable cluster would delay the
/// end by two request timeouts.
const STOP_MAX: Duration = Duration::from_secs(4);
/// Time for closing the session after the lock wasn't granted in time. The caller has already waited long enough.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Minimum time for opening the session, even if `--wait` is shorter. Users choose `--wait` for the lock, and a busy cluster may
/// need more time for the session.
const OPEN_MIN: Duration = Duration::from_secs(2);
/// Time between two campaigns of `palisade elect --restart` while no node responds.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The locks to hold, and the command to run meanwhile.
pub(super) struct LockPlan<'a> {
    /// Names of the locks, for messages.
    pub(super) shown: String,
    /// The requested locks with their names.
    pub(super) parts: Vec<(LockName, Part)>,
    /// The locks are requested in shared mode.
    pub(super) shared: bool,
    /// The locks are semaphores, so a parent process can hold another slot.
    pub(super) semaphore: bool,
    /// Text that others can read about this holder.
    pub(super) metadata: &'a str,
    /// If set, the command gets the checkpoint, and can save a new one.
    pub(super) checkpoint: bool,
    /// The command and its arguments. If empty, the locks are held until a signal.
    pub(super) command: &'a [OsString],
    /// The verb for the message after the grant, for example "acquired".
    pub(super) acquired: &'static str,
    /// If set, a lost lock is acquired again, and the command starts again.
    pub(super) restart: bool,
}

/// Call this on the main thread (see [`crate::child::spawn`]).
pub(super) async fn run(
    globals: &Globals,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
) -> Result<Exit, Failure> {
    // Catch signals first, so that none can end this process while it holds a lock.
    let mut signals = Signals::catch()?;
    let mut result = run_once(globals, plan, options, &mut signals).await;
    while plan.restart && matches!(result, Ok(Exit::LOST)) {
        say!("palisade: trying to acquire {} again", plan.shown);
        result = run_once(globals, plan, options, &mut signals).await;
        // Only the first campaign fails if no node responds, so that a wrong address is noticed. Later ones try again.
        while result.as_ref().is_err_and(|failure| failure.exit == Exit::UNAVAILABLE) {
            tokio::select! {
                ending = signals.next_ending() => return Ok(Exit::signalled(ending.as_raw())),
                () = sleep(RETRY_INTERVAL) => {}
            }
            result = run_once(globals, plan, options, &mut signals).await;
        }
    }
    result
}

async fn run_once(
    globals: &Globals,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    let mut config = client_config(globals, options.client_name.as_deref())?;
    config.ttl = options.ttl;
    let context = config.context.clone();
    let client = Client::new(config)?;

    let started = SystemClock.now();
    let acquired = tokio::select! {
        acquired = acquire(globals, &client, plan, options) => acquired,
        // Closing the client ends the session. This also releases locks that were granted in this moment.
        ending = signals.next_ending() => {
            if timeout(STOP_MAX, client.close()).await.is_err() {
                let (names, lease) = (&plan.shown, span(options.ttl));
                say!("palisade: no node responded, so the request for {names} stays in the queue for up to {lease}");
            }
            return Ok(Exit::signalled(ending.as_raw()));
        }
    };
    let (session, guards) = match acquired? {
        Ok(acquired) => acquired,
        Err(error) => {
            // The caller has waited long enough. If no node responds, the session ends when its lease expires.
            let _ = timeout(CLOSE_MAX, client.close()).await;
            return not_acquired(options, error);
        }
    };
    if !globals.quiet {
        let waited = span(SystemClock.now().since(started));
        let (token, lease) = (first_token(&guards), span(options.ttl));
        let (verb, names) = (plan.acquired, &plan.shown);
        say!("palisade: {verb} {names}, token {token}, lease {lease}, waited {waited}");
        warn_about_overlap(plan, options, &guards);
    }

    let work = Work { globals, context: &context, plan, options, session: &session, guards: &guards };
    let ended = match work.run(signals).await {
        Ok(ended) if ended.survivors == 0 => ended,
        // The command may still work. Dropping the guards would release the lock, so forget them. Then nobody else gets the
        // lock before the lease and the lock-delay have passed.
        other => {
            std::mem::forget((guards, session));
            let ended = other?;
            let (alive, names) = (ended.survivors, &plan.shown);
            say!(
                "palisade: could not stop {alive} processes of the command, so {names} stays locked until its lease and lock-delay have passed"
            );
            return Ok(Exit::FAILED);
        }
    };
    Ok(finish(globals, plan, options, signals, client, guards, ended).await)
}

/// The locks, or why the cluster didn't grant them. All errors before the acquire request are a `Failure` instead.
type Acquired = Result<(Session, GuardSet), AcquireError>;

async fn acquire(
    globals: &Globals,
    client: &Client,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
) -> Result<Acquired, Failure> {
    let waits = !options.nonblock && options.wait != Some(Duration::ZERO);
    let started = SystemClock.now();
    if waits && !plan.semaphore {
        nested::check(client, plan).await?;
    }
    let session = match options.wait.filter(|_| waits) {
        None => client.open_session().await?,
        Some(wait) => timeout(wait.max(OPEN_MIN), client.open_session()).await.map_err(|_| {
            let error = anyhow!(
                "could not open a session within {}: no node responded, or the cluster has no leader",
                span(wait.max(OPEN_MIN))
            );
            Failure::new(Exit::UNAVAILABLE, error)
        })??,
    };
    // The cluster needs the name of a task to detect deadlocks. This process is a single task.
    let task =
        TaskName::new(&palisade_host::process_name()).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let resources = resources(options)?;
    let parts = plan.parts.iter().map(|(_, part)| {
        let part = part.clone().fenced_by(resources.clone());
        if let Some(delay) = options.lock_delay { part.lock_delay(delay) } else { part }
    });
    let mut acquire = session.lock_all(parts).with_sequencer().task(task).metadata(plan.metadata);
    if !waits {
        acquire = acquire.try_now();
    } else if let Some(wait) = options.wait {
        let left = wait.saturating_sub(SystemClock.now().since(started));
        // Opening the session took a part of `--wait`. The client accepts no wait below 1 ms.
        acquire = acquire.timeout(left.max(Duration::from_millis(1)));
    }
    if let Some(limit) = options.hold_max {
        acquire = acquire.hold_max(limit);
    }
    if let Some(interval) = options.progress_timeout {
        acquire = acquire.progress_timeout(interval);
    }
    let acquired = tokio::select! {
        acquired = acquire.acquire() => acquired,
        never = waiting::show(globals, client, plan, session.id()) => match never {},
    };
    Ok(acquired.map(|guards| (session, guards)))
}

fn resources(options: &RunLockedArgs) -> Result<Vec<ResourceName>, Failure> {
    let names = options.fenced_by.iter().map(|name| ResourceName::new(name));
    names.collect::<Result<_, _>>().map_err(|error| Failure::new(Exit::USAGE, error))
}

fn first_token(guards: &GuardSet) -> u64 {
    guards.guards().next().map_or(0, |guard| guard.token().get())
}

/// Warns if the cluster can grant the lock to the next holder before this command must have ended.
///
/// When the lease ends, the command can continue for `--kill-after`. Only the lock-delay keeps the next holder waiting. Fenced
/// resources reject the writes of the old command, so they need no warning.
fn warn_about_overlap(plan: &LockPlan<'_>, options: &RunLockedArgs, guards: &GuardSet) {
    let shortest = guards.guards().map(|guard| guard.lock_delay()).min().unwrap_or_default();
    if shortest < options.kill_after && options.fenced_by.is_empty() && !plan.command.is_empty() {
        say!(
            "palisade: warning: if the lease is lost, the next holder can start while this command is still ending, because the lock-delay ({}) is shorter than --kill-after ({})",
            span(shortest),
            span(options.kill_after)
        );
    }
}

/// A lock that wasn't free in time has its own exit code. All other errors are failures.
fn not_acquired(options: &RunLockedArgs, error: AcquireError) -> Result<Exit, Failure> {
    match error {
        AcquireError::Held { .. }
        | AcquireError::HasWaiters { .. }
        | AcquireError::InLockDelay { .. }
        | AcquireError::TimedOut { .. } => {
            say!("palisade: {error}");
            Ok(Exit::named(options.conflict_exit_code))
        }
        AcquireError::SessionLost(_) | AcquireError::Unavailable { .. } => {
            Err(Failure::new(Exit::UNAVAILABLE, error))
        }
        AcquireError::WouldDeadlock { .. }
        | AcquireError::CapacityMismatch { .. }
        | AcquireError::LockDelayOutOfRange { .. }
        | AcquireError::Limit { .. }
        | AcquireError::BadArgument { .. }
        | AcquireError::Ended { .. }
        | AcquireError::PermissionDenied { .. }
        | AcquireError::Refused { .. }
        | AcquireError::Unreachable { .. }
        | AcquireError::ClientClosed => Err(Failure::new(Exit::FAILED, error)),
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
        let exit = release(globals, &plan.shown, guards, ended.exit).await;
        released.set(true);
        client.close().await;
        exit
    };
    let hurry = async {
        if !ended.interrupted && ended.exit != Exit::LOST {
            signals.next_ending().await;
        }
        sleep(STOP_MAX).await;
    };
    tokio::select! {
        exit = release => exit,
        () = hurry => {
            if !released.get() && ended.exit != Exit::LOST {
                let (names, lease, delay) = (&plan.shown, span(options.ttl), span(lock_delay));
                say!("palisade: no node responded, so {names} stays locked until its lease (up to {lease}) and lock-delay ({delay}) have passed");
            }
            ended.exit
        }
    }
}

/// Releases the locks. Returns [`Exit::LOST`] if one of them was lost while the command ran.
async fn release(globals: &Globals, names: &str, guards: GuardSet, exit: Exit) -> Exit {
    let Err(error) = guards.release().await else { return exit };
    // A loss that was noticed while the command ran has already been reported, so `--quiet` hides this message.
    if !globals.quiet || exit != Exit::LOST {
        say!("palisade: {names}: {error}");
    }
    match error {
        ReleaseError::NotHeld { .. } | ReleaseError::SessionLost(_) => Exit::LOST,
        // The lease was valid until the command ended. The cluster only learns of the release later.
        ReleaseError::Unavailable | ReleaseError::Refused { .. } | ReleaseError::ClientClosed => exit,
    }
}
