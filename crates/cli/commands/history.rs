//! `palisade history`: how the last holds of a lock ended.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use palisade_core::ids::{LockName, WallTime};
use palisade_proto::convert::common::wall_time;
use palisade_proto::convert::watch;
use palisade_proto::v1;
use serde::Serialize;

use crate::args::Globals;
use crate::backups::queries;
use crate::cluster::endpoints::connect;
use crate::display::columns::Columns;
use crate::display::{runs, view};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

/// `palisade history`
#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Name of the lock
    pub(crate) name: String,
    /// Maximum number of holds to show, newest first
    #[arg(long, default_value_t = 100, value_parser = crate::args::values::count::<u32>)]
    pub(crate) limit: u32,
    /// Show only holds before this ID, taken from the previous page
    #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true, value_parser = crate::args::values::count::<u64>)]
    pub(crate) before: u64,
    /// Read the history from this backup file [default: ask the running cluster]
    #[arg(long, value_name = "FILE")]
    pub(crate) backup: Option<PathBuf>,
}

const COLUMNS: Columns = Columns {
    header: &["TOKEN", "MODE", "HOLDER", "BEGAN", "HELD", "ENDED"],
    names: &["HOLDER"],
    optional: &["MODE", "HELD", "BEGAN"],
};

const JOB_COLUMNS: Columns = Columns {
    header: &["KEY", "RESULT", "TOKEN", "HOLDER", "BEGAN", "HELD", "ENDED"],
    names: &["KEY", "HOLDER"],
    optional: &["TOKEN", "ENDED", "HELD"],
};

pub(super) const GAP: &str = "(gap: from here on down, the cluster may have forgotten holds)";

/// The JSON output.
#[derive(Serialize)]
struct Document {
    #[serde(flatten)]
    page: v1::GetHistoryResponse,
    /// The runs of `--once`. A backup has none.
    job: v1::ListRunsResponse,
}

pub(crate) async fn run(globals: &Globals, arguments: &HistoryArgs) -> Result<Exit, Failure> {
    let name = LockName::new(&arguments.name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let (limit, before) = (arguments.limit, arguments.before);
    let document = if let Some(path) = &arguments.backup {
        let query = watch::get_history(&v1::GetHistoryRequest { lock: name.to_string(), limit, before });
        let page = queries::history(path, &query.map_err(|error| Failure::new(Exit::USAGE, error))?)?;
        Document { page, job: v1::ListRunsResponse::default() }
    } else {
        let client = connect(globals).await?;
        let page = client.history(&name, limit, before).await?;
        Document { page, job: runs::read(&client, &name, limit, before).await? }
    };
    let Document { page, job } = &document;
    let to_text = |_: Output| {
        let mut text = match job.runs.is_empty() {
            true => {
                let table = with_gap(&COLUMNS.table(page.holds.iter().map(row)), page, page.holds.iter());
                table + &next_page(page.more, page.holds.last())
            }
            false => job_table(page, job),
        };
        // The cluster keeps only a limited number of ended holds. Holds that were lost (incidents) have a limit of their own, so
        // the two kinds are deleted at different times.
        text.push_str(&deleted_note("lost holds", page.lost_known_after));
        text.push_str(&deleted_note("other holds", page.others_known_after));
        text
    };
    Output::new(globals).print(to_text, &document)?;
    Ok(Exit::OK)
}

/// Returns the holds with their keys. The cluster can remember a run for longer than its hold, or the other way around.
fn job_table(page: &v1::GetHistoryResponse, job: &v1::ListRunsResponse) -> String {
    let holds = page.holds.iter().map(|hold| (hold, None));
    let of_runs = job.runs.iter().filter_map(|run| Some((run.hold.as_ref()?, Some(run))));
    // Beyond the end of a list that continues, the table would have gaps.
    let last_run = job.runs.last().and_then(|run| run.hold.as_ref());
    let ends = [page.holds.last().filter(|_| page.more), last_run.filter(|_| job.more)];
    let last = ends.into_iter().flatten().max_by_key(|hold| hold.id);
    let shown = holds.chain(of_runs).filter(|(hold, _)| last.is_none_or(|last| hold.id >= last.id));
    let by_id: BTreeMap<_, _> = shown.map(|(hold, run)| (Reverse(hold.id), (hold, run))).collect();
    let rows = by_id.values().map(|&(hold, run)| {
        let [token, _mode, holder, began, held, ended] = row(hold);
        let key = run.map_or_else(|| "–".to_owned(), |run| runs::shown_key(&run.key));
        [key, run.map_or_else(|| "–".to_owned(), runs::outcome), token, holder, began, held, ended]
    });
    with_gap(&JOB_COLUMNS.table(rows), page, by_id.values().map(|(hold, _)| *hold)) + &next_page(true, last)
}

/// Adds a line to a table where the holds stop being complete. The table has a header, and then a line for each of the `holds`.
fn with_gap<'a>(
    table: &str,
    page: &v1::GetHistoryResponse,
    holds: impl Iterator<Item = &'a v1::EndedHold>,
) -> String {
    let mut lines: Vec<&str> = table.lines().collect();
    if let Some(row) = first_in_gap(page, holds) {
        lines.insert((1 + row).min(lines.len()), GAP);
    }
    lines.join("\n")
}

/// Returns the position of the first hold after which the cluster may have forgotten another one. The latest hold comes first.
pub(super) fn first_in_gap<'a>(
    page: &v1::GetHistoryResponse,
    mut holds: impl Iterator<Item = &'a v1::EndedHold>,
) -> Option<usize> {
    let known_after = page.lost_known_after.max(page.others_known_after);
    holds.position(|hold| hold.end_index < known_after)
}

fn row(hold: &v1::EndedHold) -> [String; 6] {
    let held = Duration::from_micros(hold.ended_at_us.saturating_sub(hold.granted_at_us));
    [
        hold.token.to_string(),
        view::mode(hold.mode).to_owned(),
        view::client(&hold.client).to_owned(),
        wall_time(WallTime(hold.granted_at_us)),
        span(held),
        format!("{} {} ago", view::ended(hold.ended).unwrap_or("ended"), view::ago(hold.ended_at_us)),
    ]
}

/// Returns a line with the option that shows the next page, or an empty text if this is the last page.
pub(super) fn next_page(more: bool, last: Option<&v1::EndedHold>) -> String {
    last.filter(|_| more).map_or_else(String::new, |last| format!("\nnext page: --before {}", last.id))
}

/// Returns a line that says that the cluster has deleted old holds. `known_after` is the log index at which the newest deleted
/// hold ended. If it is 0, nothing was deleted, and the result is empty.
pub(super) fn deleted_note(what: &str, known_after: u64) -> String {
    match known_after {
        0 => String::new(),
        index => format!("\nalready deleted, if there were any: {what} that ended up to log index {index}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_marks_where_holds_may_be_missing() {
        let holds = [30, 10].map(|end_index| v1::EndedHold { end_index, ..v1::EndedHold::default() });
        let table = |others_known_after| {
            let page = v1::GetHistoryResponse { others_known_after, ..v1::GetHistoryResponse::default() };
            with_gap("HEAD\nlate\nearly", &page, holds.iter())
        };
        assert_eq!(table(5), "HEAD\nlate\nearly");
        assert_eq!(table(20), format!("HEAD\nlate\n{GAP}\nearly"));
    }

    #[test]
    fn a_page_shows_how_to_continue_and_what_was_deleted() {
        let last = v1::EndedHold { id: 3, ..v1::EndedHold::default() };
        assert_eq!(next_page(true, Some(&last)), "\nnext page: --before 3");
        assert_eq!((next_page(false, Some(&last)), next_page(true, None)), (String::new(), String::new()));
        assert_eq!(deleted_note("lost holds", 0), "");
        assert_eq!(
            deleted_note("lost holds", 9),
            "\nalready deleted, if there were any: lost holds that ended up to log index 9"
        );
    }
}
