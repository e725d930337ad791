//! Finds out which version of postgres.sql a database has, and installs it.

use tokio_postgres::Client;

use super::{DatabaseError, SCHEMA};
use crate::exit::Exit;

/// The result of `palisade_version` in [`SCHEMA`].
const VERSION: i32 = 6;

/// The functions and marks of a database.
pub(crate) struct Functions {
    /// Their schema, with its quotes.
    pub(crate) home: String,
    pub(crate) version: i32,
    /// They are those of version 3 or earlier, or a program has run such a file after a later one.
    is_replaced: bool,
    /// The event triggers exist.
    pub(crate) is_ddl_fenced: bool,
    pub(crate) owner: String,
    /// This role has the rights of the owner.
    pub(crate) is_own: bool,
}

impl Functions {
    /// Returns those that the search path leads to, or else the first ones that have a schema of their own.
    pub(crate) async fn find(db: &Client) -> Result<Option<Self>, DatabaseError> {
        let Some(row) = db.query_typed_opt(include_str!("functions.sql"), &[]).await? else {
            return Ok(None);
        };
        Ok(Some(Self {
            home: row.try_get("home")?,
            version: row.try_get("version")?,
            is_replaced: row.try_get("is_replaced")?,
            is_ddl_fenced: row.try_get("is_ddl_fenced")?,
            owner: row.try_get("owner")?,
            is_own: row.try_get("is_own")?,
        }))
    }

    /// Installs, upgrades or repairs them in the open transaction.
    pub(crate) async fn install(db: &Client) -> Result<Self, DatabaseError> {
        let sql = format!("SET LOCAL palisade.default_privileges = off; {SCHEMA}");
        db.batch_execute(&sql).await.map_err(|error| {
            DatabaseError::from(error)
                .advising("42501", "use a superuser, or the owner of the database and of earlier functions")
                .during("install the functions")
        })?;
        let missing = || DatabaseError::new(Exit::NO, "the functions aren't in the search path");
        Self::find(db).await?.ok_or_else(missing)
    }

    /// Returns whether running [`SCHEMA`] as their owner would change them.
    pub(crate) fn is_outdated(&self) -> bool {
        self.version < VERSION || self.is_replaced
    }

    /// Returns whether they are those of one release, with which this program works.
    pub(crate) fn is_usable(&self) -> bool {
        self.version == 3 || (self.has_rules() && !self.is_replaced)
    }

    /// Returns whether they have rules that only report.
    pub(crate) fn can_report(&self) -> bool {
        self.version >= 5
    }

    /// Returns the names of the functions that [`SCHEMA`] creates.
    pub(crate) fn names() -> Vec<&'static str> {
        SCHEMA
            .split("REPLACE FUNCTION @home@.")
            .skip(1)
            .filter_map(|rest| rest.split_once('('))
            .map(|(name, _)| name)
            .filter(|name| !name.is_empty())
            .collect()
    }

    /// Returns whether they store their rules by the names of the tables.
    pub(crate) fn has_rules(&self) -> bool {
        self.version >= 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_that_of_the_file() {
        assert!(
            SCHEMA.contains(&format!("palisade_version() RETURNS int LANGUAGE sql AS $$ SELECT {VERSION} "))
        );
        assert!(SCHEMA.contains(&format!("version CONSTANT int := {VERSION};")));
    }
}
