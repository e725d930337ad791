//! Answers queries from a backup file, as the cluster would have at the time of the backup.

use std::cmp::Reverse;
use std::path::Path;

use palisade_proto::convert::backup::Line;
use palisade_proto::convert::watch::{HistoryQuery, IncidentQuery};
use palisade_proto::v1;

use super::Failure;
use super::backup_file;
use super::backup_parser::ended_hold;

pub(super) fn history(path: &Path, query: &HistoryQuery) -> Result<v1::GetHistoryResponse, Failure> {
    let mut holds: Vec<v1::EndedHold> = Vec::new();
    // One hold beyond the limit shows that there are more.
    let keep_latest = |holds: &mut Vec<v1::EndedHold>| {
        holds.sort_by_key(|hold| Reverse(hold.id));
        holds.truncate(query.limit + 1);
    };
    let header = backup_file::read(path, |line| {
        holds.extend(
            ended_hold(&line)
                .filter(|hold| hold.lock == query.lock.as_str() && is_before(hold, query.before))
                .cloned(),
        );
        if holds.len() > 2 * (query.limit + 1) {
            keep_latest(&mut holds);
        }
    })?;
    keep_latest(&mut holds);
    Ok(v1::GetHistoryResponse {
        more: holds.len() > query.limit,
        holds: holds.into_iter().take(query.limit).collect(),
        lost_known_after: header.lost_known_after,
        others_known_after: header.others_known_after,
        index: header.last_token,
    })
}

pub(super) fn incidents(path: &Path, query: &IncidentQuery) -> Result<v1::ListIncidentsResponse, Failure> {
    let is_listed = |lost: &v1::EndedHold| {
        is_before(lost, query.before)
            && lost.lock.starts_with(&query.prefix)
            && lost.ended_at_us >= query.since.0
    };
    let (mut incidents, mut more) = (Vec::new(), false);
    let header = backup_file::read(path, |line| match line {
        Line::Incident(incident) if incident.lost.as_ref().is_some_and(is_listed) => {
            match incidents.len() < query.limit {
                true => incidents.push(incident),
                false => more = true,
            }
        }
        _ => {}
    })?;
    Ok(v1::ListIncidentsResponse {
        incidents,
        more,
        known_after: header.lost_known_after,
        index: header.last_token,
    })
}

/// Returns whether the hold's sequence number is below `number`, the `before` limit of a query. `None` means no limit.
///
/// Queries count ended holds from 0, but `hold.id` counts them from 1. That is why the comparison is `<=`.
fn is_before(hold: &v1::EndedHold, number: Option<u64>) -> bool {
    number.is_none_or(|number| hold.id <= number)
}
