//! `palisade jobs`: lists the jobs that use `--schedule` or `--once`, or deletes one.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use palisade_client::{CallError, Client, OnceRecord};
use palisade_core::ids::LockName;
use palisade_proto::v1;
use serde_json::json;

use crate::args::Globals;
use crate::cluster::client;
use crate::cluster::endpoints::connect;
use crate::display::columns::Columns;
use crate::display::names::shown;
use crate::display::repeat::{RepeatArgs, repeat};
use crate::display::{runs, view};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

/// `palisade jobs`
#[derive(Debug, Args)]
pub(crate) struct JobsArgs {
    /// Show only jobs whose names contain this text
    #[arg(value_name = "TEXT", default_value = "", hide_default_value = true)]
    search: String,
    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 100, value_parser = crate::args::values::count_in::<u32>(1..=1_000_000))]
    limit: u32,
    /// Delete this job, including its schedule, keys and runs; a later invocation runs again, even with an old key
    #[arg(long, value_name = "NAME", conflicts_with_all = ["search", "limit", "watch"])]
    delete: Option<String>,
    #[command(flatten)]
    repeat: RepeatArgs,
}

const COLUMNS: Columns = Columns {
    header: &[
        "JOB",
        "RESULT",
        "KEY",
        "CLIENT",
        "LAST RUN",
        "LAST SUCCESS",
        "TOOK",
        "RECENT",
        "SKIPPED",
        "DUE",
    ],
    names: &["JOB", "KEY", "CLIENT"],
    optional: &["TOOK", "KEY", "LAST RUN", "RECENT", "DUE", "SKIPPED", "CLIENT"],
};
const NONE: &str = "–";

pub(crate) async fn run(globals: &Globals, arguments: &JobsArgs) -> Result<Exit, Failure> {
    if let Some(name) = &arguments.delete {
        return delete(globals, name).await;
    }
    let client = client(globals)?;
    repeat(globals, &arguments.repeat, async |output| {
        let list = read(&client, arguments).await?;
        output.print(|_| lines(&list, &arguments.search), &list)?;
        Ok(Exit::OK)
    })
    .await
}

/// Joins as many pages as `--limit` asks for.
async fn read(client: &Client, arguments: &JobsArgs) -> Result<v1::ListJobsResponse, CallError> {
    let mut jobs = Vec::new();
    let mut cursor = String::new();
    loop {
        let limit = arguments.limit - jobs.len() as u32;
        let page =
            client.list_jobs(v1::ListJobsRequest { search: arguments.search.clone(), limit, cursor }).await?;
        jobs.extend(page.jobs);
        if page.next.is_empty() || jobs.len() >= arguments.limit as usize {
            return Ok(v1::ListJobsResponse { jobs, ..page });
        }
        cursor = page.next;
    }
}

fn lines(list: &v1::ListJobsResponse, search: &str) -> String {
    match (list.jobs.len(), search) {
        (0, "") => "No job has run with --schedule or --once in this cluster.".to_owned(),
        (0, _) => format!("No job has {search:?} in its name."),
        _ if list.next.is_empty() => COLUMNS.table(list.jobs.iter().map(row)),
        (count, _) => format!(
            "{}\nThese are {count} of {} jobs, {} of them failed and {} late. Give a part of a name, or raise --limit.",
            COLUMNS.table(list.jobs.iter().map(row)),
            list.total,
            list.failed,
            list.late
        ),
    }
}

fn row(job: &v1::Job) -> Vec<String> {
    let or_none =
        |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| NONE.to_owned());
    let ended =
        |run: &Option<v1::Run>| or_none(hold(run).map(|hold| format!("{} ago", view::ago(hold.ended_at_us))));
    let took = |hold: &v1::EndedHold| {
        span(Duration::from_micros(hold.ended_at_us.saturating_sub(hold.granted_at_us)))
    };
    let latest = if job.running.is_some() { &job.running } else { &job.last_run };
    let key = latest.as_ref().map_or(&job.last_key, |run| &run.key);
    vec![
        shown(&job.lock),
        result(job),
        or_none((!key.is_empty()).then(|| runs::shown_key(key))),
        or_none(hold(latest).map(|hold| shown(view::client(&hold.client)))),
        ended(&job.last_run),
        ended(&job.last_success),
        or_none(hold(&job.last_run).map(took)),
        or_none(Some(job.successes.iter().map(|is_success| if *is_success { '✓' } else { '✗' }).collect())),
        job.skipped.to_string(),
        or_none(job.schedule.as_ref().map(runs::due)),
    ]
}

fn hold(run: &Option<v1::Run>) -> Option<&v1::EndedHold> {
    run.as_ref()?.hold.as_ref()
}

/// Returns what needs attention first. An earlier success isn't worth a word if the job is late or running.
fn result(job: &v1::Job) -> String {
    let mut parts = Vec::from_iter(job.late.then(|| "late".to_owned()));
    parts.extend(hold(&job.running).map(|hold| format!("running for {}", view::ago(hold.granted_at_us))));
    match &job.last_run {
        Some(run) if parts.is_empty() => parts.push(runs::outcome(run)),
        Some(run) if !runs::is_success(run) => parts.push(format!("before: {}", runs::outcome(run))),
        None if parts.is_empty() => parts.push("unknown".to_owned()),
        Some(_) | None => {}
    }
    parts.join("; ")
}

/// Deletes the record of a job, which makes the cluster forget the rest.
async fn delete(globals: &Globals, name: &str) -> Result<Exit, Failure> {
    let lock = LockName::new(name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let client = connect(globals).await?;
    let deleted = delete_record(&client, &lock).await;
    client.close().await;
    deleted?;
    let text = |_| format!("Deleted the job {} with its schedule, keys and runs.", shown(name));
    Output::new(globals).report("palisade.jobs-delete/1", text, || json!({ "deleted": name }))?;
    Ok(Exit::OK)
}

async fn delete_record(client: &Client, lock: &LockName) -> Result<(), Failure> {
    let (name, list) = (shown(lock.as_str()), runs::read(client, lock, 1, 0).await?);
    if list.job.is_none() && list.runs.is_empty() && list.done_keys.is_empty() {
        return Err(Failure::new(
            Exit::NOT_FOUND,
            anyhow!("there is no job {name}; `palisade jobs` lists them"),
        ));
    }
    let not_deleted = |error: anyhow::Error| {
        Failure::new(Exit::NO, error.context(format!("could not delete the job {name}")))
    };
    let guard = client.lock(lock.as_str()).try_now().await.map_err(|error| not_deleted(error.into()))?;
    // A job without a record can't be deleted, and another checkpoint isn't ours.
    if guard.checkpoint().is_none() || OnceRecord::open(&guard).await.is_err() {
        return Err(not_deleted(anyhow!(
            "it has no keys, so it leaves the list automatically 24 h after its last run"
        )));
    }
    guard.save_checkpoint("").await.map_err(|error| not_deleted(error.into()))?;
    let _ = guard.release().await;
    Ok(())
}
