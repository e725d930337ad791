//! Looks for what a new protection would break.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::target::{FAMILY, TableName};
use crate::exit::Exit;
use crate::running::postgres::{DatabaseError, Functions};

pub(super) const FSYNC_OFF: &str = "fsync-off";

/// Lists the unprotected tables whose changes a foreign key carries into those of `$1`, also over several steps.
const CASCADES: &str = "WITH RECURSIVE sources(target, source) AS (
        SELECT id, id FROM unnest($1::regclass[]::oid[]) AS id
        UNION SELECT target, confrelid FROM sources JOIN pg_constraint ON conrelid = source
            WHERE conparentid = 0 AND concat(confdeltype, confupdtype) ~ '[cnd]'
    )
    SELECT target::regclass::text, string_agg(source::regclass::text, ', ' ORDER BY source) FROM sources
        WHERE source <> ALL ($1::regclass[]::oid[]) GROUP BY target ORDER BY 1";

/// Fails with advice if there is a risk that the user hasn't accepted.
pub(super) async fn check(db: &Client, home: &str, accepted: &[String]) -> Result<(), DatabaseError> {
    if accepted.iter().any(|name| name == FSYNC_OFF) {
        db.batch_execute("SET LOCAL palisade.allow_fsync_off = on").await?;
    }
    let sql = format!(
        "SELECT current_setting('fsync') = 'off' AND NOT {home}.palisade_allows_fsync_off(),
            ARRAY(SELECT pubname::text FROM pg_publication_tables WHERE quote_ident(schemaname) = $1
                AND tablename = 'palisade_rules' AND NOT EXISTS (SELECT FROM {home}.palisade_stored_rules()))"
    );
    let row = db.query_typed_one(&sql, &[(&home, Type::TEXT)]).await?;
    let stop = |text| Err(DatabaseError::new(Exit::NO, text));
    if row.try_get(0)? {
        return stop(format!(
            "fsync is off, so a crash could lose a high-water mark, and no job could claim; turn it on. If the storage is durable by other means, as at Neon, add --accept {FSYNC_OFF}"
        ));
    }
    match row.try_get::<_, Vec<String>>(1)?.into_iter().find(|name| !accepted.contains(name)) {
        Some(name) => stop(format!(
            "the publication {name} would include the tables of the fence in the schema {home}, and a subscriber without them would stop; run `palisade fence print postgres | psql` on each subscriber, and then add --accept {name}"
        )),
        None => Ok(()),
    }
}

/// Returns a warning for each table that foreign keys write to.
pub(super) async fn cascades(db: &Client, tables: &[String]) -> Result<Vec<String>, DatabaseError> {
    let rows = db.query_typed(CASCADES, &[(&tables, Type::TEXT_ARRAY)]).await?;
    let warnings = rows.iter().map(|row| {
        let (table, sources): (&str, &str) = (row.get(0), row.get(1));
        format!(
            "deletes or updates in {sources} cascade into {table}, so they need the token if they reach a row there; with --role, other roles need none"
        )
    });
    Ok(warnings.collect())
}

/// Says what no trigger can refuse.
pub(super) async fn still_open(db: &Client, tables: &[TableName]) -> Result<String, DatabaseError> {
    let names: Vec<_> = tables.iter().map(|table| &table.qualified).collect();
    let sql = format!(
        "{FAMILY} SELECT string_agg(id::regclass::text, ', ') FROM family JOIN pg_class ON oid = id WHERE relkind = 'f'"
    );
    let foreign: Option<String> =
        db.query_typed_one(&sql, &[(&names, Type::TEXT_ARRAY)]).await?.try_get(0)?;
    let foreign = foreign
        .map(|names| format!(", and truncate the foreign table {names} by its name"))
        .unwrap_or_default();
    Ok(format!(
        "a stale job can still change other tables, sequences, large objects and roles, or drop the database{foreign}"
    ))
}

/// Says what the role that installed the functions couldn't set up.
pub(super) fn limits(functions: &Functions) -> Vec<String> {
    let Functions { home, owner, .. } = functions;
    let mut limits = Vec::new();
    if functions.is_outdated() && !functions.is_own {
        limits.push(format!(
            "the functions stay at version {}, because only {owner} may upgrade them",
            functions.version
        ));
    } else if !home.starts_with("palisade") {
        limits.push(format!(
            "the tables of the fence are in the schema {home}, where migration tools see them, because {owner} lacked the CREATE privilege on the database"
        ));
    }
    if !functions.is_ddl_fenced {
        limits.push(format!(
            "DDL isn't fenced, so a stale job can drop or rebuild a table. That needs event triggers, which only the owner of the functions can add. If {owner} may not, run `palisade fence uninstall`, and protect as a superuser or as the admin of your managed service"
        ));
    }
    limits
}
