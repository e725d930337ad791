//! Answers queries from a backup file, as the cluster would have at the time of the backup.

use std::cmp::Reverse;
use std::path::Path;

use palisade_proto::convert::backup::{Line, SavedHold};
use palisade_proto::convert::watch::{HistoryQuery, IncidentQuery};
use palisade_proto::v1;

use super::file;
use super::parser::ended_hold;
use crate::exit::failure::Failure;

pub(crate) fn history(path: &Path, query: &HistoryQuery) -> Result<v1::GetHistoryResponse, Failure> {
    let mut holds: Vec<v1::EndedHold> = Vec::new();
    // One hold beyond the limit shows that there are more.
    let keep_latest = |holds: &mut Vec<v1::EndedHold>| {
        holds.sort_by_key(|hold| Reverse(hold.id));
        holds.truncate(query.limit + 1);
    };
    let header = file::read(path, |line| {
        holds.extend(
            ended_hold(&line)
                .filter(|hold| hold.lock == query.lock.as_str() && is_before(hold, query.before))
                .map(|hold| hold.clone().into()),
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
        known_after_us: 0,
    })
}

pub(crate) fn incidents(path: &Path, query: &IncidentQuery) -> Result<v1::ListIncidentsResponse, Failure> {
    let is_listed = |lost: &SavedHold| {
        is_before(lost, query.before)
            && lost.lock.starts_with(&query.prefix)
            && lost.ended_at_us >= query.since.0
    };
    let (mut incidents, mut more) = (Vec::new(), false);
    let header = file::read(path, |line| match line {
        Line::Incident(incident) if incident.lost.as_ref().is_some_and(is_listed) => {
            match incidents.len() < query.limit {
                true => incidents.push(incident.into()),
                false => more = true,
            }
        }
        _ => {}
    })?;
    let known_after = header.lost_known_after.max(header.others_known_after);
    incidents.iter_mut().for_each(|incident| doubt_next_holder(incident, known_after));
    Ok(v1::ListIncidentsResponse {
        incidents,
        more,
        known_after: header.lost_known_after,
        index: header.last_token,
    })
}

/// Marks the next holder as unknown if later holds were forgotten. Releases up to 0.2.0 then named the next one that was left. Their
/// backups are recognized by a next holder without `grant_index`.
fn doubt_next_holder(incident: &mut v1::Incident, known_after: u64) {
    let has_gap = incident.lost.as_ref().is_some_and(|lost| lost.end_index < known_after);
    if has_gap && incident.next.as_ref().is_none_or(|next| next.grant_index == 0) {
        (incident.next, incident.next_holds, incident.next_unknown) = (None, false, true);
    }
}

/// Returns whether the hold's sequence number is below `number`, the `before` limit of a query. `None` means no limit.
///
/// Queries count ended holds from 0, but `hold.id` counts them from 1. That is why the comparison is `<=`.
fn is_before(hold: &SavedHold, number: Option<u64>) -> bool {
    number.is_none_or(|number| hold.id <= number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_backup_names_no_next_holder_across_a_gap() {
        let is_named = |end_index, grant_index| {
            let mut incident = v1::Incident {
                lost: Some(v1::EndedHold { end_index, ..v1::EndedHold::default() }),
                next: Some(v1::Holder { grant_index, ..v1::Holder::default() }),
                ..v1::Incident::default()
            };
            doubt_next_holder(&mut incident, 50);
            assert_eq!(incident.next_unknown, incident.next.is_none());
            incident.next.is_some()
        };
        assert_eq!([is_named(49, 0), is_named(50, 0), is_named(49, 60)], [false, true, true]);
    }
}
