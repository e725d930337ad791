//! `palisade fence status`: shows what a database protects, and what could let a stale holder write.

use serde::Serialize;
use serde_json::json;
use tokio_postgres::Client;

use super::shown;
use crate::args::Globals;
use crate::commands::Failure;
use crate::exit::Exit;
use crate::output::{Output, Tone, table};
use crate::postgres::{DatabaseError, Functions, Protection, Settings, connect, protections};

/// A database with one lock for each customer has millions of marks.
const MARKS_MAX: i64 = 100;

/// Returns one row for each unsafe setting. A role without the right sees the standbys, but not their state.
const UNSAFE_SETTINGS: &str = "
    SELECT 'fsync is off, so a crash could lose a mark' WHERE current_setting('fsync') = 'off'
    UNION ALL SELECT 'the table palisade_marks is UNLOGGED, so a crash would empty it'
        FROM pg_class WHERE relname = 'palisade_marks' AND relpersistence = 'u'
    UNION ALL SELECT 'this server is a standby; run the command on the primary' WHERE pg_is_in_recovery()
    UNION ALL SELECT DISTINCT CASE WHEN sync_state IS NULL
            THEN 'could not read whether the standbys are synchronous; use a member of pg_read_all_stats'
            ELSE format('the standby %s is not synchronous, so a failover to it could lose a mark', application_name) END
        FROM pg_stat_replication
        WHERE (sync_state IN ('sync', 'quorum') OR state = 'backup') IS NOT TRUE
            AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active)";

#[derive(Default, Serialize)]
struct Status {
    database: String,
    /// The version of the functions. `None` if the search path has none.
    version: Option<i32>,
    ddl_fenced: bool,
    tables: Vec<Protection>,
    /// The highest ones, which are the newest.
    marks: Vec<Mark>,
    mark_count: i64,
    problems: Vec<String>,
}

#[derive(Serialize)]
struct Mark {
    cluster: String,
    lock: String,
    slot: i64,
    mark: i64,
}

pub(super) async fn run(globals: &Globals) -> Result<Exit, Failure> {
    let status = read(&connect(&Settings::from_environment()?).await?).await?;
    Output::new(globals).report(
        "palisade.fence-status/1",
        |output| status.to_text(output),
        || json!(status),
    )?;
    Ok(if status.problems.is_empty() { Exit::OK } else { Exit::NO })
}

async fn read(db: &Client) -> Result<Status, DatabaseError> {
    let mut status = Status {
        database: db.query_typed_one("SELECT current_database()::text", &[]).await?.try_get(0)?,
        tables: protections(db).await?,
        ..Status::default()
    };
    match Functions::find(db).await? {
        Some(functions) => status.add_functions(db, &functions).await,
        None => {
            status.problems.push("the search path has no functions; run `palisade fence protect`".to_owned())
        }
    }
    for Protection { table, gaps, .. } in status.tables.iter().filter(|table| !table.gaps.is_empty()) {
        let gaps = gaps.join(", ");
        status
            .problems
            .push(format!("the triggers of {gaps} are missing or disabled; protect {table} again"));
    }
    match db.query_typed(UNSAFE_SETTINGS, &[]).await {
        Ok(rows) => status.problems.extend(rows.iter().map(|row| row.get(0))),
        Err(error) => {
            status.problems.push(DatabaseError::from(error).during("read the settings").to_string())
        }
    }
    Ok(status)
}

impl Status {
    async fn add_functions(&mut self, db: &Client, functions: &Functions) {
        self.version = Some(functions.version);
        self.ddl_fenced = functions.is_ddl_fenced;
        if functions.is_outdated {
            self.problems
                .push("the functions are older than this program; run `palisade fence protect`".to_owned());
        }
        let sql = format!(
            "SELECT cluster, lock, slot, mark, count(*) OVER () FROM {}.palisade_marks ORDER BY mark DESC, slot LIMIT {MARKS_MAX}",
            functions.home
        );
        match db.query_typed(&sql, &[]).await {
            Ok(rows) => {
                self.mark_count = rows.first().map_or(0, |row| row.get(4));
                let mark = |row: &tokio_postgres::Row| Mark {
                    cluster: row.get(0),
                    lock: row.get(1),
                    slot: row.get(2),
                    mark: row.get(3),
                };
                self.marks = rows.iter().map(mark).collect();
            }
            Err(error) => self.problems.push(DatabaseError::from(error).during("read the marks").to_string()),
        }
    }

    fn to_text(&self, output: Output) -> String {
        let functions = self
            .version
            .map_or("no functions".to_owned(), |version| format!("functions of version {version}"));
        let ddl = if self.ddl_fenced { "DDL is fenced" } else { "DDL isn't fenced" };
        let mut parts = vec![format!("database {}: {functions}, {ddl}", shown(&self.database))];
        parts.push(if self.tables.is_empty() {
            "no table is protected".to_owned()
        } else {
            self.tables_text()
        });
        if !self.marks.is_empty() {
            parts.push(self.marks_text());
        }
        let label = output.paint(Tone::Bad, "PROBLEM");
        parts.push(self.problems.iter().map(|problem| format!("{label}  {}\n", shown(problem))).collect());
        parts.join("\n\n")
    }

    fn tables_text(&self) -> String {
        let rows = self.tables.iter().map(|Protection { table, rule, .. }| {
            let roles = if rule.roles.is_empty() { "all".to_owned() } else { rule.roles.join(", ") };
            [table, &rule.locks.join(", "), &roles, &rule.cluster].map(|text| shown(text))
        });
        table(&["TABLE", "LOCKS", "ROLES", "CLUSTER"], rows)
    }

    fn marks_text(&self) -> String {
        let rows = self.marks.iter().map(|Mark { cluster, lock, slot, mark }| {
            [shown(lock), slot.to_string(), mark.to_string(), shown(cluster)]
        });
        let text = table(&["LOCK", "SLOT", "MARK", "CLUSTER"], rows);
        match self.mark_count - MARKS_MAX {
            more @ 1.. => format!("{text}\nand {more} older marks"),
            _ => text,
        }
    }
}
