//! The drill of a command that takes the lock itself, with a client library.
//!
//! The client freezes together with its run, and the drill only watches the lock. When the first run continues, its client finds
//! that the lease has ended. So the run can fail although the resource has accepted its write, or has never seen it.

use std::time::Duration;

use anyhow::anyhow;
use palisade_proto::v1;
use tokio::time::{Instant, sleep};

use super::run::{Run, StopCondition};
use super::verdict::{Report, Resource, Verdict};
use super::{Drill, timeline};
use crate::cluster::{client_config, console};
use crate::exit::Exit;
use crate::exit::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const UNEXPLAINED: &str = "the first run failed, but no resource reported a rejection. Its client may only have noticed that the \
    lock is lost, before or after the write. Use --rejected-output or --rejected-exit-code to recognize a rejection, and --verify to \
    find an accepted write";

pub(super) async fn start(drill: &Drill<'_>) -> Result<Report, Failure> {
    let earlier = drill.lock().await?.index;
    continue_with(drill, start_run(drill, "first").await?, earlier).await
}

/// Drills with a first run that has started. Its token will be above `earlier`.
pub(super) async fn continue_with(
    drill: &Drill<'_>,
    mut first: Run<'_>,
    earlier: u64,
) -> Result<Report, Failure> {
    let lock = &drill.arguments.name;
    let began = console::now();
    let mut report = Report::new(lock, 0);
    let condition = drill.stop_condition();
    if matches!(condition, StopCondition::Time(_)) {
        wait_for_grant(drill, &mut first, earlier).await?;
    }
    report.stopped = first.stop(&condition, drill.arguments.run_timeout).await?;
    if report.stopped.is_none() {
        return Ok(report.inconclusive(drill.ended_early(first).await?));
    }
    let Some((slot, token)) = hold_after(&drill.lock().await?, earlier) else {
        return Ok(report.inconclusive(format!(
            "the first run didn't hold {lock} when it was stopped. Check the name of the lock, and --after or --when"
        )));
    };
    report.first = token;
    drill
        .log(&format!("the first run is frozen with token {token}; waiting for its lease and lock-delay"))
        .await;
    wait_until_free(drill, slot, token).await?;

    let ended = start_run(drill, "second").await?.end(drill.arguments.run_timeout).await?;
    report.second = latest_token(&drill.lock().await?).filter(|latest| *latest > token);
    let idle = || report.second.is_none().then(|| format!("the second run didn't take {lock}"));
    if let Some(reason) = drill.second_run_problem(ended.as_ref()).or_else(idle) {
        return drill.publish(report.inconclusive(reason), began, None).await;
    }
    let (ended, ends) = drill.continue_first(first).await?;
    let verdict = ended.map_or_else(|| drill.endless_first_run(), |ended| drill.rule().judge_run(&ended));
    report.conclude(vec![(Resource::Command, demand_evidence(drill, verdict, token).await)]);
    drill.verify(&mut report).await?;
    drill.publish(report, began, Some(ends)).await
}

async fn start_run<'a>(drill: &'a Drill<'_>, name: &'static str) -> Result<Run<'a>, Failure> {
    let context = client_config(drill.globals, None)?.context;
    Ok(Run::without_lock(drill.script(name, drill.program()), &context).await?)
}

/// Returns when the first run holds the lock, has stopped itself or has ended.
async fn wait_for_grant(drill: &Drill<'_>, first: &mut Run<'_>, earlier: u64) -> Result<(), Failure> {
    let limit = drill.arguments.run_timeout;
    let deadline = Instant::now() + limit;
    while first.runs_after(POLL_INTERVAL).await? && hold_after(&drill.lock().await?, earlier).is_none() {
        if Instant::now() >= deadline {
            let error = anyhow!("the first run didn't get {} within {limit:?}", drill.arguments.name);
            return Err(Failure::new(Exit::UNAVAILABLE, error));
        }
    }
    Ok(())
}

/// Waits for the lease and the lock-delay. The second run could wait itself, but many jobs only try to get their lock.
async fn wait_until_free(drill: &Drill<'_>, slot: u32, token: u64) -> Result<(), Failure> {
    let limit = drill.arguments.run_timeout;
    let deadline = Instant::now() + limit;
    let is_taken = |state: &v1::Slot| {
        state.lock_delay.is_some() || state.held.as_ref().is_some_and(|held| held.token == token)
    };
    while drill.lock().await?.slots.iter().any(|state| state.slot == slot && is_taken(state)) {
        if Instant::now() >= deadline {
            let error = anyhow!(
                "{} wasn't free {limit:?} after the first run was frozen; shorten the command's TTL and lock-delay, or raise --run-timeout",
                drill.arguments.name
            );
            return Err(Failure::new(Exit::UNAVAILABLE, error));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A failure counts as a rejection only if the user has said how to recognize one, or if the resource has reported it.
async fn demand_evidence(drill: &Drill<'_>, verdict: Verdict, token: u64) -> Verdict {
    if !matches!(verdict, Verdict::Rejected(_)) || drill.rule().is_given() {
        verdict
    } else if timeline::is_rejection_reported(&drill.observer, &drill.arguments.name, token).await {
        Verdict::Rejected("the first run failed, and the resource reported its stale token".to_owned())
    } else {
        Verdict::Inconclusive(UNEXPLAINED.to_owned())
    }
}

/// Returns the slot and the token of the first hold whose token is above `earlier`.
fn hold_after(lock: &v1::Lock, earlier: u64) -> Option<(u32, u64)> {
    let holds = lock.slots.iter().filter_map(|state| Some((state.slot, state.held.as_ref()?.token)));
    holds.filter(|(_, token)| *token > earlier).min_by_key(|(_, token)| *token)
}

fn latest_token(lock: &v1::Lock) -> Option<u64> {
    let held = lock.slots.iter().filter_map(|state| Some(state.held.as_ref()?.token));
    held.chain(lock.previous.as_ref().map(|previous| previous.token)).max()
}
