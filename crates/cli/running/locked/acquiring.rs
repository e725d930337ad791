//! Opens a session and acquires the locks. With `--wait`, this also outlasts an outage of the cluster.

use std::time::Duration;

use anyhow::anyhow;
use palisade_client::{AcquireError, Client, GuardSet, LostReason, Session};
use palisade_core::ids::{ResourceName, TaskName};
use palisade_core::reply::EndReason;
use palisade_host::{Clock, SystemClock};
use tokio::time::{sleep, timeout};

use super::{LockPlan, RETRY_INTERVAL, RunLockedArgs, nested, once, waiting};
use crate::args::Globals;
use crate::cluster::endpoints::check_reachable;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::span;

/// Opening the session may take this long even if `--wait` is shorter. Users choose `--wait` with the lock's holder in mind. A
/// short value shouldn't make the command fail on a busy cluster although the lock is free.
const OPEN_MIN: Duration = Duration::from_secs(2);
/// If the session isn't open after this time, the command checks whether any node accepts connections.
const CHECK_NODES_AFTER: Duration = Duration::from_millis(200);

/// The result of the acquire request: the session and its locks, or why the cluster didn't grant them.
type Acquired = Result<(Session, GuardSet), AcquireError>;

/// Opens a session and requests the locks. The outer error is for everything that fails before the acquire request is sent.
pub(super) async fn acquire(
    globals: &Globals,
    client: &Client,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
) -> Result<Acquired, Failure> {
    let started = SystemClock.now();
    let left = || options.wait.map(|wait| wait.saturating_sub(SystemClock.now().since(started)));
    // If the user has named no cluster, a missing variable is more likely than an outage.
    let is_named = globals.named_context().is_some()
        || !globals.endpoints.is_empty()
        || globals.context()?.path.is_some();
    let mut is_told = globals.quiet;
    loop {
        let result = attempt(globals, client, plan, options, left()).await;
        let may_wait = !options.nonblock && left().is_none_or(|left| left > RETRY_INTERVAL);
        if may_wait && matches!(&result, Ok(Err(error)) if is_expiry(error)) {
            if !globals.quiet {
                say!(
                    "palisade: the session expired while waiting for {}; rejoining the queue",
                    plan.display_names
                );
            }
            sleep(RETRY_INTERVAL).await;
            continue;
        }
        let patience = left().filter(|left| is_named && *left > RETRY_INTERVAL);
        let Some((cause, patience)) = outage(&result).zip(patience) else { return result };
        if !std::mem::replace(&mut is_told, true) {
            say!("palisade: waiting up to {} for the cluster: {cause}", span(patience));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the error if it can go away by itself. That isn't so for a wrong certificate or access token, or an admin's decision.
fn outage(result: &Result<Acquired, Failure>) -> Option<String> {
    match result {
        Err(failure) if failure.exit == Exit::UNAVAILABLE => Some(failure.to_string()),
        Ok(Err(error @ AcquireError::Unavailable { .. })) => Some(error.to_string()),
        Ok(_) | Err(_) => None,
    }
}

/// Returns whether the session expired before the grant, for example during a pause. The command hasn't started, so it is safe to
/// request the locks again in a new session.
fn is_expiry(error: &AcquireError) -> bool {
    matches!(
        error,
        AcquireError::Ended { ended: EndReason::Expired, .. }
            | AcquireError::SessionLost(LostReason::Ended(EndReason::Expired) | LostReason::Unknown)
    )
}

/// `wait` is the rest of `--wait`.
async fn attempt(
    globals: &Globals,
    client: &Client,
    plan: &LockPlan<'_>,
    options: &RunLockedArgs,
    wait: Option<Duration>,
) -> Result<Acquired, Failure> {
    let waits = !options.nonblock && options.wait != Some(Duration::ZERO);
    let started = SystemClock.now();
    let session = tokio::select! {
        session = open_session(client, plan, wait, waits) => session?,
        // The client library would repeat refused connections for the whole timeout.
        Err(failure) = async { sleep(CHECK_NODES_AFTER).await; check_reachable(globals).await } => return Err(failure),
    };
    // The cluster needs the name of a task to detect deadlocks. This process is a single task.
    let task =
        TaskName::new(&palisade_host::process_name()).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let resources = resources(options)?;
    let parts = plan.parts.iter().map(|(_, part)| {
        let part = part.clone().fenced_by(resources.clone());
        if let Some(delay) = options.lock_delay { part.lock_delay(delay) } else { part }
    });
    let mut acquire = session.lock_all(parts).with_sequencer().task(task).metadata(once::metadata(plan, ""));
    if !waits {
        acquire = acquire.try_now();
    } else if let Some(wait) = wait {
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
        never = waiting::show(globals, client, plan, session.id()) => never,
    };
    Ok(acquired.map(|guards| (session, guards)))
}

async fn open_session(
    client: &Client,
    plan: &LockPlan<'_>,
    wait: Option<Duration>,
    waits: bool,
) -> Result<Session, Failure> {
    if waits && !plan.semaphore {
        nested::check(client, plan).await?;
    }
    let Some(wait) = wait.filter(|_| waits) else { return Ok(client.open_session().await?) };
    let opened = timeout(wait.max(OPEN_MIN), client.open_session()).await.map_err(|_| {
        let error = anyhow!(
            "could not open a session within {}: no node responded, or the cluster has no leader",
            span(wait.max(OPEN_MIN))
        );
        Failure::new(Exit::UNAVAILABLE, error)
    })?;
    Ok(opened?)
}

fn resources(options: &RunLockedArgs) -> Result<Vec<ResourceName>, Failure> {
    let names = options.fenced_by.iter().map(|name| ResourceName::new(name));
    names.collect::<Result<_, _>>().map_err(|error| Failure::new(Exit::USAGE, error))
}
