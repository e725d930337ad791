//! Reads from the rules and triggers of a database which tables are protected, and by which locks.

use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::DatabaseError;

/// Lists the schemas with stored rules. With `SECURITY DEFINER`, a stranger's function of this name can't use our rights.
const HOMES: &str = "SELECT DISTINCT pronamespace::regnamespace::text FROM pg_proc
    WHERE proname = 'palisade_protections' AND prosecdef AND pronargs = 0 AND has_schema_privilege(pronamespace, 'USAGE')
        AND NOT pg_is_other_temp_schema(pronamespace) ORDER BY 1";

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
    let homes = homes(db).await?;
    let triggers = db.query_typed(include_str!("protections.sql"), &[(&homes, Type::TEXT_ARRAY)]).await?;
    let mut all: Vec<_> = triggers.iter().map(of_triggers).collect::<Result<_, _>>()?;
    for home in homes {
        let sql = format!(
            "SELECT coalesce(relation::text, name), rule, gaps::text[], relation IS NULL, is_stored, lacks_event_triggers
                FROM {home}.palisade_protections()"
        );
        for row in db.query_typed(&sql, &[]).await? {
            all.push(of_rule(&row, &home)?);
        }
    }
    all.sort_by(|a, b| a.table.cmp(&b.table));
    Ok(all)
}

fn of_rule(row: &Row, home: &str) -> Result<Protection, DatabaseError> {
    let rule: Option<&str> = row.try_get(1)?;
    Ok(Protection {
        table: row.try_get(0)?,
        rule: serde_json::from_str(rule.unwrap_or_default()).unwrap_or_default(),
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
        home: row.try_get(2)?,
        origin,
        lacks_event_triggers: false,
    })
}
