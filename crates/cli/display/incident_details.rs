//! Shows the accepted late writes, the jobs that ran twice, and the pauses that cost a lock.

use palisade_client::{CallError, Client};
use palisade_core::ids::WallTime;
use palisade_host::{Clock, SystemClock};
use palisade_proto::convert::common::wall_time;
use palisade_proto::v1;

use crate::display::columns::Columns;
use crate::display::names::shown;
use crate::display::{runs, view};
use crate::output::{Output, Tone};

const LATE_WRITES: Columns = Columns {
    header: &["LOCK", "TOKEN", "LATE WRITER", "ACCEPTED BY", "AFTER TOKEN", "LAST AT"],
    names: &["LOCK", "LATE WRITER", "ACCEPTED BY"],
    optional: &["AFTER TOKEN", "TOKEN"],
};
const REPEATS: Columns = Columns {
    header: &["JOB", "KEY", "LOST BY", "REPEATED BY", "AT"],
    names: &["JOB", "KEY", "LOST BY", "REPEATED BY"],
    optional: &["REPEATED BY", "LOST BY"],
};
const PAUSES: Columns = Columns {
    header: &["LOCK", "TOKEN", "HOLDER", "PAUSED FOR", "TTL", "LOST AT"],
    names: &["LOCK", "HOLDER"],
    optional: &["TOKEN"],
};

/// Returns the text of the `incidents` with their details. Accepted late writes come first, because they can have damaged data.
pub(crate) fn around(incidents: String, details: &v1::ListIncidentDetailsResponse, output: Output) -> String {
    let mut sections = vec![late_writes(&details.accepted_late_writes, output) + &incidents];
    if !details.repeated_runs.is_empty() {
        let table = REPEATS.table(details.repeated_runs.iter().filter_map(repeat_row));
        sections
            .push(format!("Jobs that ran twice for a key, because the first run lost its lock:\n{table}"));
    }
    if !details.pauses.is_empty() {
        let table = PAUSES.table(details.pauses.iter().filter_map(pause_row));
        sections.push(format!("Holders that lost their locks to a pause, and then woke up:\n{table}"));
    }
    if details.more {
        sections
            .push("There are more late writes, repeated jobs or pauses; use --limit or a prefix.".to_owned());
    }
    sections.join("\n\n")
}

/// Returns the section for the accepted late writes under one lock, which is empty if none is known.
pub(crate) async fn late_writes_of(client: &Client, lock: &str, output: Output) -> Result<String, CallError> {
    let request = v1::ListIncidentDetailsRequest { prefix: lock.to_owned(), since_us: 0, limit: u32::MAX };
    let mut writes = match client.list_incident_details(request).await {
        Err(CallError::Refused { .. }) => Vec::new(),
        details => details?.accepted_late_writes,
    };
    writes.retain(|write| write.lock == lock);
    Ok(late_writes(&writes, output))
}

/// Returns the late writes that resources have accepted in the last week, the latest first. It is empty if that is unknown.
pub(crate) async fn recent_late_writes(client: &Client, prefix: &str) -> Vec<v1::AcceptedLateWrite> {
    const WEEK_US: u64 = 7 * 86_400_000_000;
    let since_us = SystemClock.wall_micros().saturating_sub(WEEK_US);
    let request = v1::ListIncidentDetailsRequest { prefix: prefix.to_owned(), since_us, limit: 0 };
    client
        .list_incident_details(request)
        .await
        .map(|details| details.accepted_late_writes)
        .unwrap_or_default()
}

/// Returns a sentence about the first of these writes.
pub(crate) fn latest_late_write(writes: &[v1::AcceptedLateWrite]) -> Option<String> {
    let (write, earlier) = writes.split_first()?;
    let others = if earlier.is_empty() { "" } else { " It wasn't the only one." };
    Some(format!(
        "{} accepted a late write under {} with token {} after token {}, {} ago.{others}",
        shown(&write.resource),
        view::slot_name(&write.lock, write.slot),
        write.token,
        write.newer_token,
        view::ago(write.last_at_us)
    ))
}

fn late_writes(writes: &[v1::AcceptedLateWrite], output: Output) -> String {
    if writes.is_empty() {
        return String::new();
    }
    let title = output.paint(Tone::Bad, "ACCEPTED LATE WRITES");
    let table = LATE_WRITES.table(writes.iter().map(late_write_row));
    format!("{title}: old data may have replaced newer data. Check your data.\n{table}\n\n")
}

fn late_write_row(write: &v1::AcceptedLateWrite) -> [String; 6] {
    [
        view::slot_name(&write.lock, write.slot),
        write.token.to_string(),
        shown(view::client(&write.client)),
        shown(&write.resource),
        write.newer_token.to_string(),
        wall_time(WallTime(write.last_at_us)),
    ]
}

fn repeat_row(runs: &v1::RepeatedRun) -> Option<[String; 5]> {
    let lost = runs.lost.as_ref()?;
    let repeat = runs.repeat.as_ref()?.hold.as_ref()?;
    Some([
        shown(&repeat.lock),
        runs::shown_key(&lost.key),
        shown(view::client(&lost.hold.as_ref()?.client)),
        shown(view::client(&repeat.client)),
        wall_time(WallTime(repeat.granted_at_us)),
    ])
}

fn pause_row(pause: &v1::HolderPause) -> Option<[String; 6]> {
    let lost = pause.lost.as_ref()?;
    Some([
        view::slot_name(&lost.lock, lost.slot),
        lost.token.to_string(),
        shown(view::client(&lost.client)),
        view::millis(pause.pause_ms),
        view::millis(lost.ttl_ms),
        wall_time(WallTime(lost.ended_at_us)),
    ])
}
