//! Describes the runs of a job that uses `--schedule` or `--once`, for `palisade jobs`, `who`, `why` and `history`.

use std::time::Duration;

use palisade_client::{CallError, Client};
use palisade_core::ids::{LockName, WallTime};
use palisade_core::runs::{CUT_SHORT, OVERTAKEN};
use palisade_host::{Clock, SystemClock};
use palisade_proto::convert::common::wall_time;
use palisade_proto::v1::{self, run::Outcome};

use super::names::shown;
use super::view;
use crate::output::span;

/// `why` shows this many keys, and this many runs of each, without the skipped ones.
const KEYS_MAX: usize = 5;
const RUNS_MAX: usize = 3;
/// The number of runs to read for that. Most are skipped ones if many machines start the job.
const LATEST_RUNS: u32 = 1_000;

/// Returns a page of runs. It is empty if the nodes have a release without runs.
pub(crate) async fn read(
    client: &Client,
    lock: &LockName,
    limit: u32,
    before: u64,
) -> Result<v1::ListRunsResponse, CallError> {
    match client.list_runs(v1::ListRunsRequest { lock: lock.to_string(), limit, before }).await {
        Err(CallError::Refused { .. }) => Ok(v1::ListRunsResponse::default()),
        result => result,
    }
}

/// Returns the latest runs, if the lock has the record of a job.
pub(crate) async fn of_lock(
    client: &Client,
    name: &LockName,
    lock: &v1::Lock,
) -> Result<v1::ListRunsResponse, CallError> {
    match lock.slots.iter().any(|slot| slot.checkpoint.starts_with('[')) {
        true => read(client, name, LATEST_RUNS, 0).await,
        false => Ok(v1::ListRunsResponse::default()),
    }
}

/// Returns a key for a terminal. Unlike names, keys can have invisible characters.
pub(crate) fn shown_key(key: &str) -> String {
    let is_visible = |letter: char| letter.is_ascii() || letter.escape_debug().len() == 1;
    if key.chars().all(is_visible) { shown(key) } else { format!("{key:?}") }
}

/// Returns how a run ended, such as `failed (exit code 3)`.
pub(crate) fn outcome(run: &v1::Run) -> String {
    match run.outcome() {
        Outcome::Running => "running".to_owned(),
        Outcome::Done if run.detail.is_empty() => "done".to_owned(),
        Outcome::Done if run.detail == CUT_SHORT => format!("cut short ({CUT_SHORT})"),
        Outcome::Done => format!("done ({})", run.detail.escape_debug()),
        Outcome::Skipped if run.detail == OVERTAKEN => format!("skipped ({OVERTAKEN})"),
        Outcome::Skipped => "skipped".to_owned(),
        Outcome::Failed if run.detail.is_empty() => "failed".to_owned(),
        Outcome::Failed => format!("failed ({})", run.detail.escape_debug()),
        Outcome::Lost => "lost the lock".to_owned(),
        Outcome::Unspecified => "ended".to_owned(),
    }
}

pub(crate) fn is_success(run: &v1::Run) -> bool {
    run.outcome() == Outcome::Done && run.detail != CUT_SHORT
}

/// Returns when the next run is due, such as `in 3h 05m` or `12m 00s ago`.
pub(crate) fn due(schedule: &v1::JobSchedule) -> String {
    match schedule.due_at_us.checked_sub(SystemClock.wall_micros()) {
        Some(left) => format!("in {}", span(Duration::from_micros(left))),
        None => format!("{} ago", view::ago(schedule.due_at_us)),
    }
}

/// Returns a sentence about the next run, or `None` without a schedule.
pub(crate) fn schedule_sentence(list: &v1::ListRunsResponse) -> Option<String> {
    let job = list.job.as_ref()?;
    let schedule = job.schedule.as_ref()?;
    let when = format!("{} ({})", wall_time(WallTime(schedule.due_at_us)), due(schedule));
    let plan = format!("Its schedule is {:?} in {}", schedule.expression, shown(&schedule.zone));
    let missed = match schedule.missed_at_us {
        0 => String::new(),
        at => format!(" It missed an earlier run at {}.", wall_time(WallTime(at))),
    };
    let next = match (job.late, job.running.is_some()) {
        (true, true) => {
            format!("The job is late: the run for {when} can't begin until the current one ends. {plan}.")
        }
        (true, false) => {
            format!("The job is late: no run has begun for {when}. {plan}; check its scheduler.")
        }
        (false, _) => format!("The next run of the job is due at {when}. {plan}."),
    };
    Some(next + &missed)
}

/// Returns a sentence about the latest key, or `None` if the lock belongs to no job.
pub(crate) fn sentence(list: &v1::ListRunsResponse) -> Option<String> {
    let (key, runs) = by_key(list).into_iter().next()?;
    let decisive = runs.into_iter().find(|run| run.outcome() != Outcome::Skipped);
    Some(format!("The job for {}: {}.", shown_key(key), decisive.map_or_else(forgotten, describe)))
}

/// Returns the lines for the last keys.
pub(crate) fn lines(list: &v1::ListRunsResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for (key, runs) in by_key(list).into_iter().take(KEYS_MAX) {
        let (skipped, ran): (Vec<&v1::Run>, Vec<&v1::Run>) =
            runs.into_iter().partition(|run| run.outcome() == Outcome::Skipped);
        lines.push(format!("  {}", shown_key(key)));
        lines.extend(ran.iter().take(RUNS_MAX).map(|run| format!("    {}", describe(run))));
        match ran.len() {
            0 => lines.push(format!("    {}", forgotten())),
            1..=RUNS_MAX => {}
            count => lines.push(format!("    … and {} earlier runs", count - RUNS_MAX)),
        }
        if !skipped.is_empty() {
            let holds = skipped.iter().filter_map(|run| run.hold.as_ref()).take(RUNS_MAX);
            let clients: Vec<String> = holds.map(|hold| shown(view::client(&hold.client))).collect();
            let more = skipped.len() - clients.len();
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            lines.push(format!("    skipped on {}{more}", clients.join(", ")));
        }
    }
    lines.extend(skipped_times(list));
    lines
}

/// Returns the lines for the last scheduled times that didn't run.
fn skipped_times(list: &v1::ListRunsResponse) -> Vec<String> {
    let schedule = list.job.as_ref().and_then(|job| job.schedule.as_ref());
    let gaps = schedule.iter().flat_map(|schedule| &schedule.skipped_times).rev().take(KEYS_MAX).map(|gap| {
        let [first, resumed] = [gap.first_at_us, gap.resumed_at_us].map(|at| wall_time(WallTime(at)));
        format!("  skipped the scheduled times from {first}, and resumed with {resumed}")
    });
    let overtaken = list.runs.iter().filter(|run| run.detail == OVERTAKEN).take(KEYS_MAX);
    gaps.chain(overtaken.map(|run| format!("  {}: {}", shown_key(&run.key), describe(run)))).collect()
}

fn forgotten() -> String {
    "done; the cluster doesn't know when and where".to_owned()
}

/// Returns the keys with their runs, the latest first. A key that is only skipped again keeps its place.
fn by_key(list: &v1::ListRunsResponse) -> Vec<(&str, Vec<&v1::Run>)> {
    let runs = || list.running.iter().chain(&list.runs);
    let ran = runs().filter(|run| run.outcome() != Outcome::Skipped).map(|run| &run.key);
    let mut keys: Vec<(&str, Vec<&v1::Run>)> = Vec::new();
    for key in ran.chain(list.done_keys.iter().rev()) {
        if keys.iter().all(|(known, _)| known != key) {
            keys.push((key, runs().filter(|run| run.key == *key).collect()));
        }
    }
    keys
}

fn describe(run: &v1::Run) -> String {
    let hold = run.hold.clone().unwrap_or_default();
    let (client, began) = (shown(view::client(&hold.client)), wall_time(WallTime(hold.granted_at_us)));
    let age = view::ago(hold.granted_at_us);
    if run.outcome() == Outcome::Running {
        return format!("running on {client} since {began}, for {age}");
    }
    let took = span(Duration::from_micros(hold.ended_at_us.saturating_sub(hold.granted_at_us)));
    format!("{} on {client} after {took}, began {began} ({age} ago)", outcome(run))
}
