//! Makes sure that a commit of SQLite survives a power failure.
//!
//! In the default journal mode, DELETE, a transaction commits by deleting its journal. The default `synchronous = FULL` doesn't
//! flush that deletion. So after a power failure the journal can be back, and SQLite then undoes the transaction.

use rusqlite::Connection;
use rusqlite::types::FromSql;

use super::failed;
use crate::error::FenceError;

/// The values of `PRAGMA synchronous`.
const FULL: i64 = 2;
const EXTRA: i64 = 3;

/// Returns the names of the connection's databases, in the order in which SQLite looks for a table.
pub(super) fn databases(connection: &Connection) -> Result<Vec<String>, FenceError> {
    let mut names = Vec::new();
    let listed =
        connection.pragma_query(None, "database_list", |row| row.get("name").map(|name| names.push(name)));
    listed.map_err(|error| failed("listing its databases", error))?;
    Ok(names)
}

/// Raises the default settings to durable ones. It keeps a lower setting that the program has chosen, so that `require_durable`
/// reports it. Inside a transaction, SQLite allows no change.
pub(super) fn strengthen(connection: &Connection, database: &str) -> Result<(), FenceError> {
    if !connection.is_autocommit() || read::<i64>(connection, database, "synchronous")? < FULL {
        return Ok(());
    }
    // On macOS, only `fullfsync` empties the cache of the disk. Other systems ignore it.
    connection
        .pragma_update(Some(database), "synchronous", EXTRA)
        .and_then(|()| connection.pragma_update(None, "fullfsync", true))
        .map_err(|error| failed("changing its settings", error))
}

/// Fails unless the commit of the open transaction will be durable.
pub(super) fn require_durable(connection: &Connection, database: &str) -> Result<(), FenceError> {
    let unfit = |setting: &str| {
        let reason = format!("{setting}, so a power failure could lose the high-water mark");
        Err(FenceError::Unfit { store: "the SQLite connection".to_owned(), reason })
    };
    let synchronous: i64 = read(connection, database, "synchronous")?;
    if synchronous < FULL {
        return unfit("PRAGMA synchronous is below FULL");
    }
    match read::<String>(connection, database, "journal_mode")?.as_str() {
        _ if !has_file(connection, database)? => Ok(()),
        mode @ ("off" | "memory") => unfit(&format!("PRAGMA journal_mode is {}", mode.to_uppercase())),
        "delete" if synchronous < EXTRA => {
            // Until the first write, a transaction can still change its journal mode. FULL does flush a truncated journal.
            let mode =
                connection
                    .pragma_update_and_check(Some(database), "journal_mode", "TRUNCATE", |row| row.get(0));
            match mode.as_ref().map(String::as_str) {
                Ok("truncate") => Ok(()),
                _ => unfit("PRAGMA synchronous is not EXTRA, and the transaction has already written"),
            }
        }
        _ => Ok(()),
    }
}

/// Returns false for a database in memory, whose marks live exactly as long as its data.
fn has_file(connection: &Connection, database: &str) -> Result<bool, FenceError> {
    let sql = "SELECT file <> '' FROM pragma_database_list WHERE name = ?1";
    connection
        .query_row(sql, [database], |row| row.get(0))
        .map_err(|error| failed("listing its databases", error))
}

fn read<T: FromSql>(connection: &Connection, database: &str, setting: &str) -> Result<T, FenceError> {
    let value = connection.pragma_query_value(Some(database), setting, |row| row.get(0));
    value.map_err(|error| failed("reading its settings", error))
}
