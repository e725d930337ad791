//! `palisade jobs`: the last run and the last success of each job that uses `--once`.

use clap::Args;
use palisade_client::{CallError, Client};
use palisade_proto::v1;

use crate::args::Globals;
use crate::cluster::client;
use crate::display::columns::Columns;
use crate::display::names::shown;
use crate::display::repeat::{RepeatArgs, repeat};
use crate::display::{runs, view};
use crate::exit::Exit;
use crate::failure::Failure;

/// `palisade jobs`
#[derive(Debug, Args)]
pub(crate) struct JobsArgs {
    /// Show only jobs whose names contain this text
    #[arg(value_name = "TEXT", default_value = "", hide_default_value = true)]
    search: String,
    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 100, value_parser = crate::values::count_in::<u32>(1..=1_000_000))]
    limit: u32,
    #[command(flatten)]
    repeat: RepeatArgs,
}

const COLUMNS: Columns = Columns {
    header: &["JOB", "RESULT", "KEY", "CLIENT", "LAST RUN", "LAST SUCCESS"],
    names: &["JOB", "KEY", "CLIENT"],
    optional: &["CLIENT", "KEY"],
};

pub(crate) async fn run(globals: &Globals, arguments: &JobsArgs) -> Result<Exit, Failure> {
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
        (0, "") => "No job has run with --once in this cluster.".to_owned(),
        (0, _) => format!("No job has {search:?} in its name."),
        _ if list.next.is_empty() => COLUMNS.table(list.jobs.iter().map(row)),
        (count, _) => format!(
            "{}\nThese are {count} of {} jobs, {} of them failed. Give a part of a name, or raise --limit.",
            COLUMNS.table(list.jobs.iter().map(row)),
            list.total,
            list.failed
        ),
    }
}

fn row(job: &v1::Job) -> Vec<String> {
    let run = job.last_run.as_ref().or(job.running.as_ref()).cloned().unwrap_or_default();
    let again = if job.last_run.is_some() && job.running.is_some() { ", running again" } else { "" };
    let ended = |run: &Option<v1::Run>| {
        let hold = run.as_ref().and_then(|run| run.hold.as_ref());
        hold.map_or_else(|| "–".to_owned(), |hold| format!("{} ago", view::ago(hold.ended_at_us)))
    };
    vec![
        shown(&job.lock),
        runs::outcome(&run) + again,
        runs::shown_key(&run.key),
        shown(view::client(&run.hold.unwrap_or_default().client)),
        ended(&job.last_run),
        ended(&job.last_success),
    ]
}
