//! Finds out which version of postgres.sql a database has.

use tokio_postgres::GenericClient;

use super::{DatabaseError, SCHEMA};

/// The result of `palisade_version` in [`SCHEMA`].
const VERSION: i32 = 3;

/// The functions and marks of a database.
pub(crate) struct Functions {
    /// Their schema, with its quotes.
    pub(crate) home: String,
    pub(crate) version: i32,
    /// Running [`SCHEMA`] would change them. This is also true if a program has run an older file after this one.
    pub(crate) is_outdated: bool,
    /// The event triggers exist.
    pub(crate) is_ddl_fenced: bool,
}

impl Functions {
    /// Returns those in the search path, or `None` if it has none.
    pub(crate) async fn find(db: &impl GenericClient) -> Result<Option<Self>, DatabaseError> {
        let sql = "SELECT pronamespace::regnamespace::text, array_agg(proname::text), array_agg(prosrc),
                (SELECT count(DISTINCT evtevent) = 3 FROM pg_event_trigger JOIN pg_proc AS f ON f.oid = evtfoid
                    WHERE f.pronamespace = p.pronamespace AND f.proname = 'palisade_check_ddl' AND evtenabled IN ('O', 'A'))
            FROM pg_proc AS p
            WHERE proname LIKE 'palisade%' AND pronamespace = (SELECT pronamespace FROM pg_proc WHERE oid = to_regproc('palisade_raise'))
            GROUP BY pronamespace";
        let Some(row) = db.query_typed_opt(sql, &[]).await? else { return Ok(None) };
        let home: String = row.try_get(0)?;
        let names: Vec<&str> = row.try_get(1)?;
        let bodies: Vec<&str> = row.try_get(2)?;
        let version = match names.contains(&"palisade_version") {
            true => {
                db.query_typed_one(&format!("SELECT {home}.palisade_version()"), &[]).await?.try_get(0)?
            }
            false => 1 + i32::from(names.contains(&"palisade_protect")),
        };
        let is_ours = |name: &str| SCHEMA.contains(&format!("FUNCTION {name}("));
        // An editor on Windows may have changed the line ends of the file.
        let differs =
            |(name, body): (&&str, &&str)| is_ours(name) && !SCHEMA.contains(&body.replace('\r', ""));
        let is_outdated = version < VERSION || (version == VERSION && names.iter().zip(&bodies).any(differs));
        Ok(Some(Self { home, version, is_outdated, is_ddl_fenced: row.try_get(3)? }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_that_of_the_file() {
        assert!(
            SCHEMA
                .contains(&format!("palisade_version() RETURNS int LANGUAGE sql AS $$ SELECT {VERSION} $$"))
        );
        assert!(SCHEMA.contains(&format!("IF installed > {VERSION} THEN")));
    }
}
