//! Compares an invocation with its job's earlier runs, to warn about a wrong schedule and to carry out `--skip-overtaken`.

use std::future::pending;
use std::time::Duration;

use palisade_client::{Client, OnceRecord};
use palisade_core::command::ClusterVersion;
use palisade_core::runs::OVERTAKEN;
use tokio::time::{sleep, timeout};

use super::once::{LOOKUP_MAX, check_version, metadata};
use super::work::Work;
use super::{LockPlan, Once};
use crate::args::Globals;
use crate::display::runs;
use crate::running::schedule::{Evidence, now};

/// How often a waiting invocation reads the wall clock. A timer would miss a suspend or a step of the clock.
const CLOCK_INTERVAL: Duration = Duration::from_millis(250);
/// Number of earlier invocations to compare with: a month of a daily job on three machines.
const HISTORY_RUNS: u32 = 100;

pub(super) enum Decision {
    Run,
    /// The key is recorded, but only by a machine whose clock was far ahead.
    ReplaceEarlyRun,
    AlreadyDone,
    /// Has the reason.
    Overtaken(String),
}

/// Returns when an invocation with `--skip-overtaken` must stop waiting. Any other invocation waits on.
pub(super) async fn until_overtaken(globals: &Globals, plan: &LockPlan<'_>) {
    let Some(once @ Once { invocation: Some(invocation), skips_overtaken: true, .. }) = plan.once else {
        return pending().await;
    };
    loop {
        if let Some(reason) = invocation.expiry(now()) {
            return announce(globals, plan, once, &reason);
        }
        sleep(CLOCK_INTERVAL).await;
    }
}

/// With a wrong endpoint, a frequent job would otherwise exit with 0 forever, and no cluster would know that it is late.
pub(super) async fn warn_if_unreachable(client: &Client, plan: &LockPlan<'_>) {
    if !matches!(timeout(LOOKUP_MAX, client.status(true)).await, Ok(Ok(_))) {
        say!(
            "palisade: warning: {} has missed a run, and no node responds; check the cluster and the context's endpoints",
            plan.display_names
        );
    }
}

/// Decides whether the holder of the lock runs its command.
pub(super) async fn decide(work: &Work<'_>, once: &Once, record: &OnceRecord) -> Decision {
    let is_done = record.contains(&once.key);
    let by_key = if is_done { Decision::AlreadyDone } else { Decision::Run };
    let Some(invocation) = &once.invocation else { return by_key };
    let history = timeout(LOOKUP_MAX, runs::read(work.client, work.guard().lock(), HISTORY_RUNS, 0)).await;
    let history = history.ok().and_then(Result::ok).unwrap_or_default();
    let evidence = Evidence { done: record.keys(), history: &history, now: now() };
    if let Some(warning) = invocation.disagreement(&evidence) {
        say!("palisade: warning: {} {warning}", work.plan.display_names);
    }
    if !once.skips_overtaken || (is_done && !invocation.replaces_early_run(&evidence)) {
        return by_key;
    }
    match invocation.overtaking(&evidence) {
        Some(reason) => Decision::Overtaken(reason),
        None if is_done => Decision::ReplaceEarlyRun,
        None => Decision::Run,
    }
}

/// Tells the cluster and the user that the holder of the lock is overtaken.
pub(super) async fn skip(work: &Work<'_>, once: &Once, reason: &str) {
    let report = async {
        // An earlier cluster version would count a hold with this label as a failed run. Without a label, it counts nothing.
        let text = match check_version(work, ClusterVersion::HAS_JOB_TIMELINES).await {
            Ok(()) => metadata(work.plan, OVERTAKEN),
            Err(_) => work.plan.metadata.to_owned(),
        };
        work.guard().set_metadata(&text).await
    };
    let _ = timeout(LOOKUP_MAX, report).await;
    announce(work.globals, work.plan, once, reason);
}

fn announce(globals: &Globals, plan: &LockPlan<'_>, once: &Once, reason: &str) {
    if !globals.quiet {
        say!("palisade: {} is skipped for {:?}, because {reason}", plan.display_names, once.key);
    }
}
