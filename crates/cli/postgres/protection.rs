//! Reads from the triggers of a database which tables are protected, and by which locks.

use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, GenericClient, Row};

use super::DatabaseError;

/// The protection of one table and its children. Names of tables and schemas have the quotes that SQL needs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Protection {
    pub(crate) table: String,
    #[serde(flatten)]
    pub(crate) rule: Rule,
    /// The tables of its family whose triggers are missing or disabled.
    pub(crate) gaps: Vec<String>,
    /// The schema of the marks and functions.
    #[serde(skip)]
    pub(crate) home: String,
    /// `palisade fence protect` has made it, so it can be made again from the rule.
    #[serde(skip)]
    pub(super) is_renewable: bool,
    /// The triggers accept the token of a connection. Those of the versions 1 and 2 don't.
    #[serde(skip)]
    pub(super) knows_connections: bool,
}

/// Says who needs which token. It is the argument of the trigger function `palisade_guard`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Rule {
    pub(crate) cluster: String,
    pub(crate) locks: Vec<String>,
    /// If empty, all roles need a token.
    pub(crate) roles: Vec<String>,
}

impl Rule {
    /// Protects a table with this rule. `home` is the schema of the functions, with its quotes.
    pub(crate) async fn apply(
        &self,
        db: &impl GenericClient,
        home: &str,
        table: &str,
    ) -> Result<(), DatabaseError> {
        let sql = format!("SELECT {home}.palisade_fence($1::regclass, $2, $3, $4)");
        db.query_typed(
            &sql,
            &[
                (&table, Type::TEXT),
                (&self.cluster, Type::TEXT),
                (&self.locks, Type::TEXT_ARRAY),
                (&self.roles, Type::TEXT_ARRAY),
            ],
        )
        .await?;
        Ok(())
    }
}

pub(crate) async fn protections(db: &Client) -> Result<Vec<Protection>, DatabaseError> {
    db.query_typed(include_str!("protections.sql"), &[]).await?.iter().map(protection).collect()
}

fn protection(row: &Row) -> Result<Protection, DatabaseError> {
    let is_renewable = row.try_get::<_, &str>(1)? == "palisade_guard";
    let mut arguments = row.try_get::<_, Vec<String>>(3)?.into_iter();
    let first = arguments.next().unwrap_or_default();
    let rule = match is_renewable {
        true => serde_json::from_str(&first).unwrap_or_default(),
        false => Rule { cluster: first, locks: arguments.collect(), roles: Vec::new() },
    };
    Ok(Protection {
        table: row.try_get(0)?,
        rule,
        gaps: row.try_get(4)?,
        home: row.try_get(2)?,
        is_renewable,
        knows_connections: row.try_get(5)?,
    })
}
