//! `palisade fence status`: shows what a database protects, what could let a stale holder write, and what stops others.

use clap::Args;
use serde::Serialize;
use serde_json::json;
use tokio_postgres::Client;

use super::counts::{self, Unfenced, WHERE_TO_LOOK};
use super::stoppages::Findings;
use super::target::Target;
use super::{risks, shown};
use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, Tone, table};
use crate::running::postgres::{DatabaseError, Functions, Origin, Protection, Rule, protections};

/// A database with one lock for each customer has millions of marks.
const MARKS_MAX: i64 = 100;

/// Lists the roles that have a grant to change the marks.
const CLAIMERS: &str = "SELECT ARRAY(SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC')
    FROM pg_class, aclexplode(relacl) WHERE relname = 'palisade_marks' AND privilege_type = 'UPDATE' ORDER BY 1)";

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Don't report this risk as a problem: fsync-off, a standby that you never fail over to, another cluster, or a table owner
    /// that runs no jobs; can be repeated
    #[arg(long = "accept", value_name = "NAME")]
    accepted: Vec<String>,
}

#[derive(Default, Serialize)]
struct Status {
    database: String,
    /// The version of the functions. `None` if the search path has none.
    version: Option<i32>,
    ddl_fenced: bool,
    tables: Vec<Protection>,
    /// What the tables that only report would have refused.
    unfenced: Vec<Unfenced>,
    /// The highest ones, which are the newest.
    marks: Vec<Mark>,
    mark_count: i64,
    /// The roles with a grant to change the marks.
    claimers: Vec<String>,
    problems: Vec<String>,
    /// Limits and accepted risks, which don't change the exit code.
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Mark {
    cluster: String,
    lock: String,
    slot: i64,
    mark: i64,
}

pub(super) async fn run(globals: &Globals, arguments: &StatusArgs) -> Result<Exit, Failure> {
    let status = read(globals, &Target::connect().await?, arguments.accepted.clone()).await?;
    Output::new(globals).report(
        "palisade.fence-status/1",
        |output| status.to_text(output),
        || json!(status),
    )?;
    Ok(if status.problems.is_empty() { Exit::OK } else { Exit::NO })
}

async fn read(
    globals: &Globals,
    target: &Target,
    mut accepted: Vec<String>,
) -> Result<Status, DatabaseError> {
    let db = &target.db;
    target.begin().await?;
    let mut status = Status {
        database: db.query_typed_one("SELECT current_database()::text", &[]).await?.try_get(0)?,
        claimers: db.query_typed_one(CLAIMERS, &[]).await?.try_get(0)?,
        ..Status::default()
    };
    status.add_tables(db).await;
    target.commit().await?;
    let functions = target.functions().await?;
    match &functions {
        Some(functions) => {
            target.begin_briefly().await?;
            status.add_functions(db, functions).await;
            target.commit().await?;
            if functions.has_rules() && status.allows_fsync_off(db, &functions.home).await {
                accepted.push(risks::FSYNC_OFF.to_owned());
            }
        }
        None => {
            status.problems.push("the search path has no functions; run `palisade fence protect`".to_owned())
        }
    }
    status.add_table_problems();
    status.add_server_problems(db, &accepted).await;
    status.add_stoppages(globals, target, functions.as_ref(), &accepted).await?;
    Ok(status)
}

impl Status {
    /// After an error, the rest of the status may still name its cause.
    async fn add_tables(&mut self, db: &Client) {
        let reading = async {
            self.tables = protections(db).await?;
            self.unfenced = counts::read(db, &self.tables).await?;
            Ok::<_, DatabaseError>(())
        };
        if let Err(error) = reading.await {
            self.problems.push(error.during("read the protected tables").to_string());
        }
    }

    async fn add_stoppages(
        &mut self,
        globals: &Globals,
        target: &Target,
        functions: Option<&Functions>,
        accepted: &[String],
    ) -> Result<(), DatabaseError> {
        let mut findings = Findings { accepted, ..Findings::default() };
        target.begin_briefly().await?;
        if let Err(error) = findings.add_database(&target.db, functions, &self.tables).await {
            findings.problems.push(error.during("check whether jobs can start").to_string());
        }
        target.commit().await?;
        let marks: Vec<_> =
            self.marks.iter().map(|mark| (mark.cluster.as_str(), mark.lock.as_str(), mark.mark)).collect();
        findings.add_cluster(globals, &self.tables, &marks).await;
        self.problems.extend(findings.problems);
        self.notes.extend(findings.notes);
        Ok(())
    }

    /// Returns whether `protect` has accepted that risk.
    async fn allows_fsync_off(&mut self, db: &Client, home: &str) -> bool {
        let row = db.query_typed_one(&format!("SELECT {home}.palisade_allows_fsync_off()"), &[]).await;
        row.and_then(|row| row.try_get(0)).unwrap_or_else(|error| {
            self.problems.push(DatabaseError::from(error).during("read the rules").to_string());
            false
        })
    }

    fn add_table_problems(&mut self) {
        let is_stored = |rule: &Rule| {
            self.tables.iter().any(|other| other.origin == Origin::StoredRule && other.rule == *rule)
        };
        for protection in &self.tables {
            let Protection { table, gaps, rule, origin, .. } = protection;
            let again = |lack: &str| format!("{lack}; protect {table} again");
            if protection.is_missing {
                self.problems.push(protection.absence());
            } else if protection.lacks_event_triggers {
                self.problems.push(again("the event triggers are missing or disabled"));
            } else if !gaps.is_empty() {
                self.problems
                    .push(again(&format!("the triggers of {} are missing or disabled", gaps.join(", "))));
            } else if *origin == Origin::Triggers && !is_stored(rule) {
                self.problems.push(again(&format!("no rule is stored for {table}")));
            } else if *origin == Origin::Triggers {
                self.notes.push(format!(
                    "{table} was renamed or detached, so a later table of this name would be unprotected"
                ));
            }
        }
    }

    async fn add_server_problems(&mut self, db: &Client, accepted: &[String]) {
        let rows = db.query_typed(include_str!("problems.sql"), &[]).await.unwrap_or_else(|error| {
            self.problems.push(DatabaseError::from(error).during("read the settings").to_string());
            Vec::new()
        });
        for row in rows {
            match row.get::<_, Option<String>>(0) {
                Some(name) if accepted.contains(&name) => self.notes.push(row.get(1)),
                Some(name) => {
                    self.problems.push(row.get(1));
                    self.notes.push(format!("to live with that risk, add --accept {name}"));
                }
                None => self.problems.push(row.get(1)),
            }
        }
    }

    async fn add_functions(&mut self, db: &Client, functions: &Functions) {
        self.version = Some(functions.version);
        self.ddl_fenced = functions.is_ddl_fenced;
        if functions.is_outdated() {
            // A monitor must not fail when only this program is new.
            let list = if functions.is_usable() { &mut self.notes } else { &mut self.problems };
            list.push("the functions are older than this binary; run `palisade fence protect`".to_owned());
        } else if !self.tables.is_empty() {
            self.notes.extend(risks::limits(functions));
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
            Err(error) => {
                self.problems.push(DatabaseError::from(error).during("read the high-water marks").to_string())
            }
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
        if !self.unfenced.is_empty() {
            parts.push(self.unfenced_text());
        }
        if !self.marks.is_empty() {
            parts.push(self.marks_text());
        }
        if !self.claimers.is_empty() {
            parts.push(format!("roles with a grant to claim: {}", shown(&self.claimers.join(", "))));
        }
        let label = output.paint(Tone::Bad, "PROBLEM");
        let problems = self.problems.iter().map(|problem| format!("{label}  {}\n", shown(problem)));
        parts.push(
            problems.chain(self.notes.iter().map(|note| format!("NOTE     {}\n", shown(note)))).collect(),
        );
        parts.join("\n\n")
    }

    fn tables_text(&self) -> String {
        let rows = self.tables.iter().map(|Protection { table, rule, is_enforced, .. }| {
            let roles = if rule.roles.is_empty() { "all".to_owned() } else { rule.roles.join(", ") };
            let enforced = if *is_enforced { "yes" } else { "no, it only reports" };
            [table, &rule.locks.join(", "), &roles, &rule.cluster, enforced].map(shown)
        });
        table(&["TABLE", "LOCKS", "ROLES", "CLUSTER", "ENFORCED"], rows)
    }

    fn unfenced_text(&self) -> String {
        let mut lines: Vec<_> = self.unfenced.iter().map(|table| shown(&table.sentence())).collect();
        if self.unfenced.iter().any(|table| table.count != Some(0)) {
            lines.push(WHERE_TO_LOOK.to_owned());
        }
        lines.join("\n")
    }

    fn marks_text(&self) -> String {
        let rows = self.marks.iter().map(|Mark { cluster, lock, slot, mark }| {
            [shown(lock), slot.to_string(), mark.to_string(), shown(cluster)]
        });
        let text = table(&["LOCK", "SLOT", "MARK", "CLUSTER"], rows);
        match self.mark_count - MARKS_MAX {
            more @ 1.. => format!("{text}\nand {more} older high-water marks"),
            _ => text,
        }
    }
}
