//! Reads the pages of a backup, and proposes restores (docs/operate/backup.md).
//!
//! A backup is not a consistent snapshot: the table can change between two pages. That does no harm, because the items don't
//! depend on each other. Each item says when it was changed, and a restore keeps the newest version.

use palisade_core::command::ItemName;
use palisade_core::ids::WallTime;
use palisade_core::rights::{Right, Rights};
use palisade_core::table::LockTable;
use palisade_proto::convert::backup::{self, Line};
use palisade_proto::convert::watch::{self, IncidentQuery};
use palisade_proto::convert::{self, BadArgument};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;
use serde::{Deserialize, Serialize};

use super::Call;
use super::history::incidents;
use super::lists::page;

/// Maximum number of lines in a page.
const PAGE_LINES_MAX: usize = 1_000;

/// Where the next page of a backup begins. Clients get it as JSON in `next`.
///
/// A backup has three parts, in the order of these variants. Each variant identifies the last line that was read, or has `None`
/// at the start of its part. The last two parts contain ended holds, which are identified by their sequence number. They are read
/// from the latest to the oldest. In the other direction, the backup of a busy cluster might never finish, because new holds
/// keep ending.
#[derive(Serialize, Deserialize)]
enum Cursor {
    /// Settings, lock-delay rules, principals and checkpoints.
    Items(Option<ItemName>),
    /// Holds that were lost, for example because they expired.
    Incidents(Option<u64>),
    /// All other ended holds, such as those that were released.
    OtherHolds(Option<u64>),
}

impl Call<'_> {
    pub(crate) fn backup(&self, request: &v1::BackupRequest) -> Option<Proposal> {
        let cursor = request.cursor.clone();
        self.read_in_background(move |_, table| match backup_page(table, &cursor) {
            Ok(page) => response::Result::Backup(page),
            Err(bad) => response::Result::Error(bad.into()),
        })
    }

    pub(crate) fn restore(&self, request: &v1::RestoreRequest) -> Option<Proposal> {
        self.command(
            backup::restore(self.principal(), request, self.coordinator.wall_time()),
            convert::session::reply,
        )
    }
}

/// Returns a page of the backup of a table. `cursor` is empty, or `next` of the previous page.
pub fn backup_page(table: &LockTable, cursor: &str) -> Result<v1::BackupResponse, BadArgument> {
    let cursor = match cursor {
        "" => Cursor::Items(None),
        text => serde_json::from_str(text)
            .map_err(|_| BadArgument::new("the cursor must be empty, or `next` of the previous page"))?,
    };
    let found = cursor.following_lines(table);
    // `page` keeps the lines that fit into one response. Its flag `more` isn't needed, because `next` says if more follow.
    let lines = page(found.iter().map(|(_, line)| line.to_json()), &mut false);
    let last = found.into_iter().take(lines.len()).next_back();
    let next = last.map(|(cursor, _)| cursor).or_else(|| cursor.next_part());
    let next = next.map(|next| serde_json::json!(next).to_string()).unwrap_or_default();
    Ok(v1::BackupResponse { header: backup::header(table), lines, next })
}

impl Cursor {
    /// Returns the next lines of this part, each with the cursor that continues after it.
    fn following_lines(&self, table: &LockTable) -> Vec<(Self, Line)> {
        match self {
            Self::Items(after) => {
                let items = table.backup_items(after.as_ref(), PAGE_LINES_MAX).into_iter();
                items.map(|item| (Self::Items(Some(item.name())), item.into())).collect()
            }
            Self::Incidents(before) => {
                let query = IncidentQuery {
                    prefix: String::new(),
                    since: WallTime(0),
                    limit: PAGE_LINES_MAX,
                    before: *before,
                };
                let found = incidents(table, &query, &Rights::from_iter([Right::ADMIN])).incidents;
                // The cursor needs the sequence number of the hold, which is its `id` in the API minus 1.
                let after =
                    |incident: &v1::Incident| Self::Incidents(incident.lost.as_ref().map(|lost| lost.id - 1));
                found.into_iter().map(|incident| (after(&incident), Line::Incident(incident))).collect()
            }
            Self::OtherHolds(before) => {
                let line = |hold| Line::EndedHold(watch::ended_hold(hold, table.header().token_base));
                let holds = table.history().others().rev();
                let holds = holds.filter(|hold| before.is_none_or(|before| hold.number < before));
                holds
                    .take(PAGE_LINES_MAX)
                    .map(|hold| (Self::OtherHolds(Some(hold.number)), line(hold)))
                    .collect()
            }
        }
    }

    fn next_part(&self) -> Option<Self> {
        match self {
            Self::Items(_) => Some(Self::Incidents(None)),
            Self::Incidents(_) => Some(Self::OtherHolds(None)),
            Self::OtherHolds(_) => None,
        }
    }
}
