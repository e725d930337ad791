//! Reads how many writes a table would have refused, while it only reports.

use serde::Serialize;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::running::postgres::{DatabaseError, Origin, Protection};

pub(super) const WHERE_TO_LOOK: &str = "the server's log has a line with \"palisade: would refuse\" for each such connection, with its role, application and statement";

#[derive(Serialize)]
pub(super) struct Unfenced {
    pub(super) table: String,
    /// The number of transactions and DDL statements. `None` if the counters are lost.
    pub(super) count: Option<i64>,
    /// In UTC. `None` if there was none.
    last_at: Option<String>,
}

/// Returns the counts of those tables that only report.
pub(super) async fn read(db: &Client, protections: &[Protection]) -> Result<Vec<Unfenced>, DatabaseError> {
    // A table that was renamed or detached still counts for the rule that it came from.
    let is_copy = |own: &Protection| {
        own.origin != Origin::StoredRule
            && protections
                .iter()
                .any(|other| other.origin == Origin::StoredRule && other.argument == own.argument)
    };
    let mut counts = Vec::new();
    for Protection { table, home, argument, .. } in
        protections.iter().filter(|protection| !protection.is_enforced && !is_copy(protection))
    {
        let sql = format!(
            r#"SELECT count, to_char(last_at AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') FROM {home}.palisade_counted($1::jsonb)"#
        );
        let row = db.query_typed_one(&sql, &[(argument, Type::TEXT)]).await?;
        counts.push(Unfenced { table: table.clone(), count: row.try_get(0)?, last_at: row.try_get(1)? });
    }
    Ok(counts)
}

impl Unfenced {
    pub(super) fn sentence(&self) -> String {
        let (table, last) = (&self.table, self.last_at.as_deref().unwrap_or_default());
        match self.count {
            None => format!("the counters of {table} are missing, so its writes without a token are unknown"),
            Some(0) => format!("{table} has seen no write that its rule would refuse"),
            Some(1) => format!("{table} would have refused 1 transaction without a token, at {last}"),
            Some(count) => {
                format!("{table} would have refused {count} transactions without a token, the last at {last}")
            }
        }
    }
}
