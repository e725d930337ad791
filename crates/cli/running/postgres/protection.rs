//! Reads from the rules and triggers of a database which tables are protected, and by which locks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::DatabaseError;

/// Lists the schemas with stored rules. With `SECURITY DEFINER`, a stranger's function of this name can't use our rights.
const HOMES: &str = "SELECT pronamespace::regnamespace::text, bool_or(pronargs = 1) FROM pg_proc
    WHERE (proname, pronargs) IN (('palisade_protections', 0), ('palisade_protections_of', 1)) AND prosecdef
        AND has_schema_privilege(pronamespace, 'USAGE') AND NOT pg_is_other_temp_schema(pronamespace) GROUP BY 1 ORDER BY 1";

/// The protection of one table and its children. Names of tables and schemas have the quotes that SQL needs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Protection {
    pub(crate) table: String,
    #[serde(flatten)]
    pub(crate) rule: Rule,
    /// The tables of its family whose triggers are missing or disabled.
    pub(crate) gaps: Vec<String>,
    /// No table has the name of the rule now.
    pub(crate) is_missing: bool,
    /// If false, the table only counts the writes without a token.
    pub(crate) is_enforced: bool,
    /// The rule as the database has it.
    #[serde(skip)]
    pub(crate) argument: String,
    /// The schema of the marks and functions.
    #[serde(skip)]
    pub(crate) home: String,
    #[serde(skip)]
    pub(crate) origin: Origin,
    /// The rule was made with event triggers, which are gone.
    #[serde(skip)]
    pub(crate) lacks_event_triggers: bool,
}

/// What has made a protection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    StoredRule,
    /// `palisade_fence`, but the name of the table has no rule, for example after a rename.
    Triggers,
    /// `palisade_fence` of version 3, which stores no rules.
    Version3,
    /// `palisade_protect`, or `CREATE TRIGGER`.
    User,
    /// The versions 1 and 2, which don't accept the token of a connection.
    Version2,
}

/// Says who needs which token. It is the argument of the trigger function `palisade_guard`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Rule {
    pub(crate) cluster: String,
    /// Names, and patterns such as `customers/*`.
    pub(crate) locks: Vec<String>,
    /// If empty, all roles need a token.
    pub(crate) roles: Vec<String>,
}

impl Rule {
    pub(super) fn covers(&self, lock: &str) -> bool {
        self.locks
            .iter()
            .any(|named| prefix_of(named).map_or(named == lock, |prefix| lock.starts_with(prefix)))
    }

    pub(crate) fn has_pattern(&self) -> bool {
        self.locks.iter().any(|named| prefix_of(named).is_some())
    }

    /// Protects tables with this rule. `home` is the schema of the functions, with its quotes.
    pub(crate) async fn apply(
        &self,
        db: &Client,
        home: &str,
        tables: &[String],
    ) -> Result<(), DatabaseError> {
        self.run(db, &format!("SELECT {home}.palisade_apply_rule($1::regclass[], $2, $3, $4)"), tables).await
    }

    /// Like `apply`, but the tables only report.
    pub(crate) async fn report(
        &self,
        db: &Client,
        home: &str,
        tables: &[String],
    ) -> Result<(), DatabaseError> {
        self.run(db, &format!("SELECT {home}.palisade_set_rule($1::regclass[], $2, $3, $4, true)"), tables)
            .await
    }

    pub(crate) async fn apply_with_version_3(
        &self,
        db: &Client,
        home: &str,
        tables: &[String],
    ) -> Result<(), DatabaseError> {
        db.batch_execute("SET LOCAL lock_timeout = '5s'").await?;
        self.run(db, &format!("SELECT {home}.palisade_fence(unnest($1::regclass[]), $2, $3, $4)"), tables)
            .await
    }

    async fn run(&self, db: &Client, sql: &str, tables: &[String]) -> Result<(), DatabaseError> {
        db.query_typed(
            sql,
            &[
                (&tables, Type::TEXT_ARRAY),
                (&self.cluster, Type::TEXT),
                (&self.locks, Type::TEXT_ARRAY),
                (&self.roles, Type::TEXT_ARRAY),
            ],
        )
        .await?;
        Ok(())
    }
}

fn prefix_of(pattern: &str) -> Option<&str> {
    pattern.strip_suffix('*').filter(|prefix| prefix.is_empty() || prefix.ends_with('/'))
}

impl Protection {
    /// Describes a rule without a table.
    pub(crate) fn absence(&self) -> String {
        let table = &self.table;
        format!(
            "the protected table {table} doesn't exist; if it has another name now, protect that one, and remove this rule with `palisade fence unprotect`"
        )
    }
}

/// Returns the schemas of the installations that store rules.
pub(super) async fn homes(db: &Client) -> Result<Vec<String>, DatabaseError> {
    Ok(db.query_typed(HOMES, &[]).await?.iter().map(|row| row.get(0)).collect())
}

pub(crate) async fn protections(db: &Client) -> Result<Vec<Protection>, DatabaseError> {
    read(db, None).await
}

/// Returns the protections whose rules cover one of these locks. Those of other locks cost almost no time.
pub(super) async fn protections_of(db: &Client, locks: &[&str]) -> Result<Vec<Protection>, DatabaseError> {
    let mut names = BTreeSet::from(["*".to_owned()]);
    for lock in locks {
        names.insert((*lock).to_owned());
        names.extend(lock.match_indices('/').map(|(at, _)| format!("{}/*", &lock[..at])));
    }
    let mut found = read(db, Some(names.into_iter().collect())).await?;
    found.retain(|protection| locks.iter().any(|lock| protection.rule.covers(lock)));
    Ok(found)
}

/// May leave out the protections that have none of these names and patterns.
async fn read(db: &Client, names: Option<Vec<String>>) -> Result<Vec<Protection>, DatabaseError> {
    let rows = db.query_typed(HOMES, &[]).await?;
    let homes: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
    let triggers = db.query_typed(include_str!("protections.sql"), &[(&homes, Type::TEXT_ARRAY)]).await?;
    let mut all: Vec<_> = triggers.iter().map(of_triggers).collect::<Result<_, _>>()?;
    for (home, can_select) in homes.iter().zip(rows.iter().map(|row| row.get(1))) {
        let function = if can_select { "palisade_protections_of($1)" } else { "palisade_protections()" };
        let sql = format!(
            "SELECT coalesce(relation::text, name), rule, gaps::text[], relation IS NULL, is_stored, lacks_event_triggers
                FROM {home}.{function}"
        );
        for row in db.query_typed(&sql, &[(&names, Type::TEXT_ARRAY)]).await? {
            all.push(of_rule(&row, home)?);
        }
    }
    all.sort_by(|a, b| a.table.cmp(&b.table));
    Ok(all)
}

fn of_rule(row: &Row, home: &str) -> Result<Protection, DatabaseError> {
    let argument = row.try_get::<_, Option<String>>(1)?.unwrap_or_default();
    let fields: serde_json::Value = serde_json::from_str(&argument).unwrap_or_default();
    Ok(Protection {
        table: row.try_get(0)?,
        rule: serde_json::from_str(&argument).unwrap_or_default(),
        is_enforced: fields.get("reports").is_none(),
        argument,
        gaps: row.try_get(2)?,
        is_missing: row.try_get(3)?,
        home: home.to_owned(),
        origin: if row.try_get(4)? { Origin::StoredRule } else { Origin::Triggers },
        lacks_event_triggers: row.try_get(5)?,
    })
}

fn of_triggers(row: &Row) -> Result<Protection, DatabaseError> {
    let origin = match (row.try_get(1)?, row.try_get(5)?) {
        ("palisade_guard", _) => Origin::Version3,
        (_, true) => Origin::User,
        (_, false) => Origin::Version2,
    };
    let mut arguments = row.try_get::<_, Vec<String>>(3)?.into_iter();
    let first = arguments.next().unwrap_or_default();
    let rule = match origin == Origin::Version3 {
        true => serde_json::from_str(&first).unwrap_or_default(),
        false => Rule { cluster: first, locks: arguments.collect(), roles: Vec::new() },
    };
    Ok(Protection {
        table: row.try_get(0)?,
        rule,
        gaps: row.try_get(4)?,
        is_missing: false,
        is_enforced: true,
        argument: String::new(),
        home: row.try_get(2)?,
        origin,
        lacks_event_triggers: false,
    })
}
