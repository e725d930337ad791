//! Reads the pages of a backup, and proposes restores (docs/operate/backup.md).
//!
//! A backup is not a consistent snapshot: the table can change between two pages. That does no harm, because the items don't
//! depend on each other. Each item says when it was changed, and a restore keeps the newest version.
//!
//! A page from the current table would need a search through all items. So the leader keeps a copy of the table while a backup
//! runs, with the result of that search.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use palisade_core::command::{ClusterVersion, Command, ItemName};
use palisade_core::table::LockTable;
use palisade_proto::convert::backup::{self, Line};
use palisade_proto::convert::{self, BadArgument, watch};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Call;
use super::history::incidents_of;
use super::lists::PAGE_BYTES_MAX;

/// The copy of the table is dropped if no page was read for this time.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// Maximum number of lines in a page.
const PAGE_LINES_MAX: usize = 1_000;
/// Maximum size of the lines in a page. The rest is for its header and its cursor.
const LINES_BYTES_MAX: usize = PAGE_BYTES_MAX - (4 << 10);
/// The tag and the length of a line in a response.
const LINE_HEAD_BYTES: usize = 4;

/// Where the next page of a backup begins. Clients get it as JSON in `next`.
///
/// A backup has three parts, in the order of these variants. Each variant identifies the last line that was read, or has `None`
/// at the start of its part. The last two parts contain ended holds, which are identified by their sequence number. They are read
/// from the latest to the oldest. In the other direction, the backup of a busy cluster might never finish, because new holds
/// keep ending.
#[derive(Serialize, Deserialize)]
enum Cursor {
    /// Settings, lock-delay rules, principals, and checkpoints with their jobs.
    Items(Option<ItemName>),
    /// Holds that were lost, for example because they expired.
    Incidents(Option<u64>),
    /// All other ended holds, such as those that were released.
    OtherHolds(Option<u64>),
}

/// The source of the backup that began last, and when it was last used.
#[derive(Default)]
pub(crate) struct RunningBackup(Mutex<Option<(Arc<BackupSource>, Instant)>>);

impl RunningBackup {
    /// Returns a source that is at least as new as the first page of the caller's backup.
    fn source(self: &Arc<Self>, table: &LockTable, is_first_page: bool) -> Arc<BackupSource> {
        let mut running = self.0.lock();
        if running.is_none() {
            tokio::spawn(self.clone().drop_when_idle());
        }
        // In another lease epoch, another leader may have read the first page.
        let is_usable = |source: &Arc<BackupSource>| {
            !is_first_page && source.table.header().lease == table.header().lease
        };
        let source = running.take().map(|(source, _)| source).filter(is_usable);
        let source = source.unwrap_or_else(|| Arc::new(BackupSource::new(table.clone())));
        *running = Some((source.clone(), Instant::now()));
        source
    }

    async fn drop_when_idle(self: Arc<Self>) {
        while self.0.lock().take_if(|(_, used)| used.elapsed() >= IDLE_MAX).is_none() {
            sleep(IDLE_MAX).await;
        }
    }
}

impl Call<'_> {
    pub(crate) fn backup(&self, request: &v1::BackupRequest) -> Option<Proposal> {
        let cursor = request.cursor.clone();
        self.read_in_background(move |coordinator, table| {
            match coordinator.leader.running_backup.source(table, cursor.is_empty()).page(&cursor) {
                Ok(page) => response::Result::Backup(page),
                Err(bad) => response::Result::Error(bad.into()),
            }
        })
    }

    pub(crate) fn restore(&self, request: &v1::RestoreRequest) -> Option<Proposal> {
        let command = backup::restore(self.principal(), request, self.coordinator.state.wall_time());
        let ClusterVersion(version) = self.coordinator.state.replica.read(|table| table.header().version);
        let ClusterVersion(needed) = ClusterVersion::HAS_JOB_TIMELINES;
        // The rules of a lower cluster version can't apply this entry.
        if version < needed && matches!(&command, Ok(Command::Restore(restore)) if restore.has_jobs()) {
            return self.fail(BadArgument::new(format!(
                "restoring a job needs cluster version {needed}, but it is {version}; run `palisade admin upgrade`"
            )));
        }
        self.command(command, convert::session::reply)
    }
}

/// Returns one page of a backup. For all pages of a large table, [`BackupSource`] is much faster.
pub fn backup_page(table: &LockTable, cursor: &str) -> Result<v1::BackupResponse, BadArgument> {
    BackupSource::new(table.clone()).page(cursor)
}

/// A table from which the pages of a backup are read.
pub struct BackupSource {
    table: LockTable,
    /// The sorted names of all items.
    names: OnceLock<Vec<ItemName>>,
}

impl BackupSource {
    pub fn new(table: LockTable) -> Self {
        Self { table, names: OnceLock::new() }
    }

    /// Returns the page at `cursor`, which is empty for the first page.
    pub fn page(&self, cursor: &str) -> Result<v1::BackupResponse, BadArgument> {
        let cursor = match cursor {
            "" => Cursor::Items(None),
            text => serde_json::from_str(text)
                .map_err(|_| BadArgument::new("the cursor must be empty, or `next` of the previous page"))?,
        };
        let (mut lines, mut bytes, mut last) = (Vec::new(), 0, None);
        for (after, line) in self.lines_after(&cursor) {
            // A job shares the page of its checkpoint, because the next page may come from a later table.
            let job = match &after {
                Cursor::Items(Some(name)) => self.table.job_backup_items(name),
                Cursor::Items(_) | Cursor::Incidents(_) | Cursor::OtherHolds(_) => Vec::new(),
            };
            let group = [line].into_iter().chain(job.into_iter().map(Line::from));
            let group: Vec<String> = group.map(|line| line.to_json()).collect();
            bytes += group.iter().map(|line| line.len() + LINE_HEAD_BYTES).sum::<usize>();
            if last.is_some() && (bytes > LINES_BYTES_MAX || lines.len() + group.len() > PAGE_LINES_MAX) {
                break;
            }
            lines.extend(group);
            last = Some(after);
        }
        let next = last.or_else(|| cursor.next_part());
        let next = next.map(|next| serde_json::json!(next).to_string()).unwrap_or_default();
        Ok(v1::BackupResponse { header: backup::header(&self.table), lines, next })
    }

    /// Returns the next lines of the cursor's part, each with the cursor that follows it.
    fn lines_after(&self, cursor: &Cursor) -> Vec<(Cursor, Line)> {
        let (history, base) = (self.table.history(), self.table.header().token_base);
        match cursor {
            Cursor::Items(after) => {
                let names = self.names.get_or_init(|| self.table.backup_names());
                let names = &names[names.partition_point(|name| Some(name) <= after.as_ref())..];
                let line = |name: &ItemName| {
                    (Cursor::Items(Some(name.clone())), self.table.backup_item(name.clone()).into())
                };
                names.iter().take(PAGE_LINES_MAX).map(line).collect()
            }
            Cursor::Incidents(before) => {
                let lost: Vec<_> = history.expired_before(*before).take(PAGE_LINES_MAX).collect();
                let cursors = lost.iter().map(|hold| Cursor::Incidents(Some(hold.number)));
                cursors
                    .zip(
                        incidents_of(&self.table, &lost)
                            .into_iter()
                            .map(|incident| Line::Incident(incident.into())),
                    )
                    .collect()
            }
            Cursor::OtherHolds(before) => {
                let holds = history.others_before(*before).take(PAGE_LINES_MAX);
                holds
                    .map(|hold| {
                        (
                            Cursor::OtherHolds(Some(hold.number)),
                            Line::EndedHold(watch::ended_hold(hold, base).into()),
                        )
                    })
                    .collect()
            }
        }
    }
}

impl Cursor {
    fn next_part(&self) -> Option<Self> {
        match self {
            Self::Items(_) => Some(Self::Incidents(None)),
            Self::Incidents(_) => Some(Self::OtherHolds(None)),
            Self::OtherHolds(_) => None,
        }
    }
}
