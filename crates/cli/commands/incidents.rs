//! `palisade incidents`: holds that were lost instead of released, and the late writes and repeated jobs that followed.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use palisade_client::{CallError, Client};
use palisade_core::ids::WallTime;
use palisade_host::{Clock, SystemClock};
use palisade_proto::convert::common::wall_time;
use palisade_proto::convert::watch;
use palisade_proto::v1;
use serde::Serialize;

use super::history::{deleted_note, next_page};
use crate::args::{Format, Globals};
use crate::backups::queries;
use crate::cluster::endpoints::connect;
use crate::display::columns::Columns;
use crate::display::group::{group_of, shard_list};
use crate::display::names::shown;
use crate::display::{incident_details, view};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

/// `palisade incidents`
#[derive(Debug, Args)]
#[command(after_help = "\
An incident is recorded when a holder loses its lock instead of releasing it, which means it may have kept working. Unless \
the resource checks fencing tokens, that holder's late writes can overwrite the next holder's data. Late writes that a \
resource reports as accepted are listed first.")]
pub(crate) struct IncidentsArgs {
    /// Show only locks with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Show only incidents after this time: 2h (ago), 2026-11-29 (UTC) or 2026-11-29T22:00:00Z
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Since>,
    /// Maximum number of incidents to show, newest first
    #[arg(long, default_value_t = 100, value_parser = crate::args::values::count::<u32>)]
    pub(crate) limit: u32,
    /// Show only incidents before this ID, taken from the previous page
    #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true, value_parser = crate::args::values::count::<u64>)]
    pub(crate) before: u64,
    /// Read the incidents from this backup file [default: ask the running cluster]
    #[arg(long, value_name = "FILE")]
    pub(crate) backup: Option<PathBuf>,
}

const INCIDENTS: Columns = Columns {
    header: &["LOCK", "TOKEN", "HOLDER", "ENDED", "AT", "NEXT TOKEN", "NEXT HOLDER"],
    names: &["LOCK", "HOLDER", "NEXT HOLDER"],
    optional: &["NEXT TOKEN", "NEXT HOLDER", "TOKEN", "ENDED"],
};
const REJECTIONS: Columns = Columns {
    header: &["LOCK", "TOKEN", "LATE WRITER", "REJECTED BY", "TIMES", "LOWEST ACCEPTED", "LAST AT"],
    names: &["LOCK", "LATE WRITER", "REJECTED BY"],
    optional: &["LOWEST ACCEPTED", "TOKEN", "REJECTED BY", "TIMES"],
};

/// Stands for a next holder that the cluster has forgotten. A dash means that there was none.
const UNKNOWN: &str = "unknown";

/// Maximum number of further pages that are read to complete the incidents of members. Each has up to 1,000 holds.
const FURTHER_PAGES_MAX: usize = 20;

/// Everything that the command prints. This is also its JSON output.
#[derive(Serialize)]
struct Document {
    #[serde(flatten)]
    page: v1::ListIncidentsResponse,
    /// Only the first page lists rejected writes. `None` on later pages and with `--backup`.
    rejections: Option<v1::ListRejectionsResponse>,
    /// `None` in the same cases as `rejections`.
    details: Option<v1::ListIncidentDetailsResponse>,
}

pub(crate) async fn run(globals: &Globals, arguments: &IncidentsArgs) -> Result<Exit, Failure> {
    let since_us = arguments.since.map_or(0, |since| since.micros(SystemClock.wall_micros()));
    let (prefix, limit) = (arguments.prefix.clone(), arguments.limit);
    let before = arguments.before;
    let request = v1::ListIncidentsRequest { prefix: prefix.clone(), since_us, limit, before };
    let document = if let Some(path) = &arguments.backup {
        let query = watch::list_incidents(&request).map_err(|error| Failure::new(Exit::USAGE, error))?;
        Document { page: queries::incidents(path, &query)?, rejections: None, details: None }
    } else {
        let client = connect(globals).await?;
        let page = match globals.output {
            Format::Table => read_whole_incidents(&client, request).await?,
            Format::Json => client.list_incidents(request).await?,
        };
        let mut document = Document { page, rejections: None, details: None };
        if before == 0 {
            let request = v1::ListIncidentDetailsRequest { prefix: prefix.clone(), since_us, limit };
            document.details = Some(client.list_incident_details(request).await?);
            document.rejections =
                Some(client.list_rejections(v1::ListRejectionsRequest { prefix, since_us, limit }).await?);
        }
        document
    };
    Output::new(globals).print(|output| lines(&document, output), &document)?;
    Ok(Exit::OK)
}

/// Returns whether two lost holds are the shards or the seat of one member, which it lost together.
fn is_same_loss(a: &v1::Incident, b: &v1::Incident) -> bool {
    let (Some(a), Some(b)) = (&a.lost, &b.lost) else { return false };
    let group = group_of(&a.lock);
    group.is_some() && (group, a.session, a.end_index) == (group_of(&b.lock), b.session, b.end_index)
}

/// Reads a page in which all holds of one member count as one incident.
async fn read_whole_incidents(
    client: &Client,
    request: v1::ListIncidentsRequest,
) -> Result<v1::ListIncidentsResponse, CallError> {
    let mut page = client.list_incidents(request.clone()).await?;
    let limit = if request.limit == 0 { page.incidents.len() } else { request.limit as usize };
    for _ in 0..FURTHER_PAGES_MAX {
        let lost = || page.incidents.iter().filter_map(|incident| incident.lost.as_ref());
        let has_members = lost().any(|hold| group_of(&hold.lock).is_some());
        if !page.more || !has_members || page.incidents.chunk_by(is_same_loss).count() > limit {
            break;
        }
        let before = lost().next_back().map_or(0, |hold| hold.id);
        let next = client
            .list_incidents(v1::ListIncidentsRequest { before, limit: 1_000, ..request.clone() })
            .await?;
        page.incidents.extend(next.incidents);
        page.more = next.more;
    }
    let kept = page.incidents.chunk_by(is_same_loss).take(limit).map(<[_]>::len).sum();
    page.more |= kept < page.incidents.len();
    page.incidents.truncate(kept);
    Ok(page)
}

/// Returns one row for holds that were lost together.
fn joint_row(incidents: &[v1::Incident]) -> Option<[String; 7]> {
    let is_shard =
        |incident: &&v1::Incident| incident.lost.as_ref().is_some_and(|hold| hold.lock.ends_with("/shards"));
    let shards: Vec<&v1::Incident> = incidents.iter().filter(is_shard).collect();
    let [first, _, ..] = shards[..] else { return row(shards.first().copied().or(incidents.first())?) };
    let mut slots: Vec<u32> = shards.iter().filter_map(|shard| Some(shard.lost.as_ref()?.slot)).collect();
    slots.sort_unstable();
    let lock = format!("{}: {}", shown(&first.lost.as_ref()?.lock), shard_list(&slots));
    let next: BTreeSet<&str> =
        shards.iter().filter_map(|shard| Some(view::client(&shard.next.as_ref()?.client))).collect();
    let next = match next.len() {
        _ if shards.iter().any(|shard| shard.next_unknown) => UNKNOWN.to_owned(),
        0 => "–".to_owned(),
        1..=3 => Vec::from_iter(next).join(", "),
        count => format!("{count} members"),
    };
    let [_, _, holder, ended, at, ..] = row(first)?;
    Some([lock, "several".to_owned(), holder, ended, at, "–".to_owned(), next])
}

fn lines(document: &Document, output: Output) -> String {
    let page = &document.page;
    let mut text = INCIDENTS.table(page.incidents.chunk_by(is_same_loss).filter_map(joint_row));
    text.push_str(&next_page(page.more, page.incidents.last().and_then(|incident| incident.lost.as_ref())));
    text.push_str(&deleted_note("lost holds", page.known_after));
    text.push_str(&document.rejections.as_ref().map(rejections).unwrap_or_default());
    match &document.details {
        Some(details) => incident_details::around(text, details, output),
        None => text,
    }
}

fn row(incident: &v1::Incident) -> Option<[String; 7]> {
    let lost = incident.lost.as_ref()?;
    let dash = || "–".to_owned();
    let (next_token, next_holder) = match &incident.next {
        Some(next) => {
            let after = Duration::from_micros(next.granted_at_us.saturating_sub(lost.ended_at_us));
            (next.token.to_string(), format!("{} after {}", view::client(&next.client), span(after)))
        }
        None if incident.next_unknown => (UNKNOWN.to_owned(), UNKNOWN.to_owned()),
        None => (dash(), dash()),
    };
    Some([
        view::slot_name(&lost.lock, lost.slot),
        lost.token.to_string(),
        view::client(&lost.client).to_owned(),
        view::ended(lost.ended).unwrap_or("ended").to_owned(),
        wall_time(WallTime(lost.ended_at_us)),
        next_token,
        next_holder,
    ])
}

/// Returns a table of the stale holders whose writes were rejected, or an empty text if there are none.
fn rejections(list: &v1::ListRejectionsResponse) -> String {
    if list.rejections.is_empty() && list.forgotten == 0 {
        return String::new();
    }
    let since = wall_time(WallTime(list.known_since_us));
    let more = if list.more { "; use --limit to see more" } else { "" };
    let forgotten = match list.forgotten {
        0 => String::new(),
        count => format!("; {count} older ones were deleted, up to {since}"),
    };
    format!(
        "\n\n{}\nreported by resources{more}{forgotten}",
        REJECTIONS.table(list.rejections.iter().filter_map(rejection_row))
    )
}

fn rejection_row(rejection: &v1::Rejection) -> Option<[String; 7]> {
    let stale = rejection.stale.as_ref()?;
    let storm = if rejection.storm { " STORM" } else { "" };
    Some([
        view::slot_name(&stale.lock, stale.slot),
        stale.token.to_string(),
        view::client(&stale.client).to_owned(),
        rejection.resource.clone(),
        format!("{}{storm}", stale.count),
        stale.lowest_accepted.to_string(),
        wall_time(WallTime(rejection.last_at_us)),
    ])
}

/// A time on the command line: `2h` means two hours ago by this machine's clock, and `2026-11-29T22:00:00Z` is a UTC time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    Ago(Duration),
    At(WallTime),
}

impl Since {
    /// Returns the time in microseconds since 1970. `now` has the same unit.
    fn micros(self, now: u64) -> u64 {
        match self {
            Self::Ago(time) => now.saturating_sub(u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
            Self::At(at) => at.0,
        }
    }
}

impl std::str::FromStr for Since {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if !text.contains(['-', ':']) {
            return crate::args::duration(text.trim_suffix(" ago")).map(Self::Ago);
        }
        let time = point_in_time(&text.to_uppercase()).map(Self::At);
        time.ok_or_else(|| {
            format!(
                "{text:?} is not a date like 2026-11-29, or a time with its zone like 2026-11-29T22:00:00Z"
            )
        })
    }
}

/// Parses a date, which begins at midnight UTC, or a time with `Z` or an offset. The seconds are optional.
fn point_in_time(text: &str) -> Option<WallTime> {
    let text = if text.contains(':') { text.replace(" UTC", "Z") } else { format!("{text}T00:00Z") };
    text.parse::<Timestamp>().ok()?.as_microsecond().try_into().ok().map(WallTime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_duration_or_a_time() {
        let of = |text: &str| text.parse::<Since>();
        assert_eq!(of("2h"), Ok(Since::Ago(Duration::from_secs(7_200))));
        let at = |seconds: u64| Ok(Since::At(WallTime(seconds * 1_000_000)));
        assert_eq!(of("1970-01-01T00:00:00Z"), at(0));
        assert_eq!(of("2000-02-29T00:00:00Z"), at(951_782_400));
        assert_eq!(of("2025-01-01T00:00:00Z"), at(1_735_689_600));
        assert_eq!(of("9999-01-01T00:00:00Z"), at(253_370_764_800));
        assert_eq!(of("2016-12-31T23:59:60Z"), of("2016-12-31T23:59:59Z"));
        assert!(of("1969-12-31").is_err());
        for same in
            ["2025-01-01", " 2025-01-01 00:00 UTC", "2025-01-01t01:30:00.000+01:30", "2024-12-31T19:00-0500"]
        {
            assert_eq!(of(same), at(1_735_689_600), "{same}");
        }
        for bad in ["", "2h3", "2025-02-30T00:00:00Z", "2025-01-01T00:00:00", "2025-01-01T00:00:00+1"] {
            assert!(of(bad).is_err(), "{bad}");
        }
        assert_eq!(Since::Ago(Duration::from_secs(1)).micros(5_000_000), 4_000_000);
    }

    #[test]
    fn an_incident_shows_the_lost_hold_and_the_next_one() {
        let lost = v1::EndedHold {
            lock: "orders/7".into(),
            client: "billing-3".into(),
            token: 34,
            ended: v1::EndReason::Expired.into(),
            ended_at_us: 1_735_689_612_000_000,
            ..v1::EndedHold::default()
        };
        let next = v1::Holder {
            client: "billing-4".into(),
            token: 52,
            granted_at_us: 1_735_689_627_000_000,
            ..v1::Holder::default()
        };
        let incident = v1::Incident { lost: Some(lost.clone()), next: Some(next), ..v1::Incident::default() };
        let expected =
            ["orders/7", "34", "billing-3", "expired", "2025-01-01T00:00:12Z", "52", "billing-4 after 15.0s"];
        assert_eq!(row(&incident).expect("a row"), expected);
        let without_next = v1::Incident { lost: Some(lost), ..v1::Incident::default() };
        assert_eq!(row(&without_next).expect("a row")[5..], ["–", "–"]);
        let after_a_gap = v1::Incident { next_unknown: true, ..without_next };
        assert_eq!(row(&after_a_gap).expect("a row")[5..], ["unknown", "unknown"]);
    }
}
