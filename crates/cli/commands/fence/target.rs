//! The database that a command of `palisade fence` works on, and the names of its tables.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::shown;
use crate::args::Globals;
use crate::exit::Exit;
use crate::running::postgres::{DatabaseError, Functions, Settings, connect};

/// The settings are local, because a pooler would pass others on to the application. If this process freezes while it has locked
/// tables, the server ends its session.
const BEGIN: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL jit = off; SET LOCAL statement_timeout = 0;
    SET LOCAL lock_timeout = '60s'; SET LOCAL idle_in_transaction_session_timeout = '10s'";
/// Returns the schema and the name of a relation. `$1` is exactly its name, or else what it would mean in SQL, which is `$2`.
const FIND: &str = "SELECT schema_name::text, table_name::text, format('%I.%I', schema_name, table_name)
    FROM {names}, array_position(current_schemas(false), schema_name) AS place, LATERAL (VALUES
            (1, table_name::text = $1 AND place > 0),
            (2, schema_name || '.' || table_name = $1),
            (3, ARRAY[table_name] = $2::name[] AND place > 0),
            (3, $2::name[] IN (ARRAY[schema_name, table_name], ARRAY[current_database(), schema_name, table_name]))
        ) AS readings(rank, matches)
    WHERE matches ORDER BY rank, place LIMIT 1";
const RELATIONS: &str = "(SELECT nspname, relname FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace) AS names(schema_name, table_name)";

/// Begins a query that lists the tables of `$1` with their descendants.
pub(super) const FAMILY: &str = "WITH RECURSIVE family(id) AS (
    SELECT unnest($1::regclass[]::oid[]) UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = id)";
/// Returns one of the schemas of `$1` that has a fence in which this role may claim.
const FENCED_SCHEMA: &str =
    "SELECT min(quote_ident(nspname)) FROM pg_proc JOIN pg_namespace AS n ON n.oid = pronamespace
        JOIN pg_class AS marks ON relnamespace = n.oid AND relname = 'palisade_marks'
    WHERE proname = 'palisade_raise' AND nspname = ANY ($1) AND has_table_privilege(marks.oid, 'UPDATE')";

pub(super) struct Target {
    pub(super) db: Client,
    /// Names the database, the server and the user.
    pub(super) place: String,
    /// The schemas that the URL names.
    search_path: Option<String>,
    /// See `prefer_fence_of`.
    preferred: Option<String>,
}

pub(super) struct TableName {
    pub(super) schema: String,
    pub(super) table: String,
    /// Both parts, with the quotes that SQL needs.
    pub(super) qualified: String,
}

impl Target {
    pub(super) async fn connect() -> Result<Self, DatabaseError> {
        let settings = Settings::from_environment()?;
        let (db, place) = connect(&settings).await?;
        Ok(Self {
            db,
            place: shown(&place),
            search_path: settings.get("search_path").map(str::to_owned),
            preferred: None,
        })
    }

    /// Begins a transaction. Its path has the schemas of the URL, and then those where an earlier installation may be.
    pub(super) async fn begin(&self) -> Result<(), DatabaseError> {
        self.begin_with("concat_ws(', ', $1, nullif(current_setting('search_path'), ''))").await
    }

    /// Like `begin`, for queries that must answer even if a table is locked.
    pub(super) async fn begin_briefly(&self) -> Result<(), DatabaseError> {
        self.begin().await?;
        Ok(self.db.batch_execute("SET LOCAL lock_timeout = '3s'").await?)
    }

    /// Makes `functions` and `upgrade` use the fence in the schema of a table, if it has one. Its programs claim there, so
    /// its triggers must not check other marks.
    pub(super) async fn prefer_fence_of(&mut self, tables: &[TableName]) -> Result<(), DatabaseError> {
        let schemas: Vec<_> = tables.iter().map(|table| &table.schema).collect();
        self.preferred =
            self.db.query_typed_one(FENCED_SCHEMA, &[(&schemas, Type::TEXT_ARRAY)]).await?.try_get(0)?;
        Ok(())
    }

    async fn begin_at_fence(&self) -> Result<(), DatabaseError> {
        self.begin().await?;
        let sql = "SELECT set_config('search_path', concat_ws(', ', $1, nullif(current_setting('search_path'), '')), true) WHERE $1 IS NOT NULL";
        self.db.query_typed(sql, &[(&self.preferred, Type::TEXT)]).await?;
        Ok(())
    }

    async fn begin_with(&self, path: &str) -> Result<(), DatabaseError> {
        self.db.batch_execute(BEGIN).await?;
        let sql = format!("SELECT set_config('search_path', {path}, true) WHERE $1 IS NOT NULL");
        self.db.query_typed(&sql, &[(&self.search_path, Type::TEXT)]).await?;
        Ok(())
    }

    pub(super) async fn commit(&self) -> Result<(), DatabaseError> {
        Ok(self.db.batch_execute("COMMIT").await?)
    }

    pub(super) async fn functions(&self) -> Result<Option<Functions>, DatabaseError> {
        self.begin_at_fence().await?;
        let functions = Functions::find(&self.db).await?;
        self.commit().await?;
        Ok(functions)
    }

    /// Upgrades in a transaction of its own, because holders wait until its end.
    pub(super) async fn upgrade(&self) -> Result<Functions, DatabaseError> {
        self.begin_at_fence().await?;
        let functions = Functions::install(&self.db).await?;
        self.commit().await?;
        Ok(functions)
    }

    pub(super) async fn find_table(&self, name: &str) -> Result<Option<TableName>, DatabaseError> {
        self.find(RELATIONS, name).await
    }

    /// Finds a rule whose table is missing.
    pub(super) async fn find_rule(&self, home: &str, name: &str) -> Result<Option<TableName>, DatabaseError> {
        self.find(
            &format!("(SELECT * FROM {home}.palisade_stored_rules() WHERE relation IS NULL) AS names"),
            name,
        )
        .await
    }

    async fn find(&self, names: &str, name: &str) -> Result<Option<TableName>, DatabaseError> {
        // This fails for a name that is invalid in SQL.
        let parsed = self.db.query_typed_one("SELECT parse_ident($1)", &[(&name, Type::TEXT)]).await;
        let parts: Vec<String> = parsed.map(|row| row.get(0)).unwrap_or_default();
        self.begin_with("$1").await?;
        let sql = FIND.replace("{names}", names);
        let row = self.db.query_typed_opt(&sql, &[(&name, Type::TEXT), (&parts, Type::TEXT_ARRAY)]).await?;
        self.commit().await?;
        Ok(row.map(|row| TableName { schema: row.get(0), table: row.get(1), qualified: row.get(2) }))
    }

    pub(super) fn no_table(&self, name: &str) -> DatabaseError {
        let schemas = self.search_path.as_ref().map(|path| format!(" in {path}")).unwrap_or_default();
        DatabaseError::new(Exit::NOT_FOUND, format!("{} has no table {name:?}{schemas}", self.place))
    }

    /// Returns the names as PostgreSQL prints them in the open transaction.
    pub(super) async fn short_names(&self, tables: &[TableName]) -> Result<Vec<String>, DatabaseError> {
        let names: Vec<_> = tables.iter().map(|table| &table.qualified).collect();
        Ok(self
            .db
            .query_typed_one("SELECT $1::regclass[]::text[]", &[(&names, Type::TEXT_ARRAY)])
            .await?
            .try_get(0)?)
    }

    /// Like `short_names`, with all partitions and child tables.
    pub(super) async fn family(&self, tables: &[TableName]) -> Result<Vec<String>, DatabaseError> {
        let names: Vec<_> = tables.iter().map(|table| &table.qualified).collect();
        let sql = format!("{FAMILY} SELECT ARRAY(SELECT id::regclass::text FROM family)");
        Ok(self.db.query_typed_one(&sql, &[(&names, Type::TEXT_ARRAY)]).await?.try_get(0)?)
    }

    /// Says where the command acts, because `DATABASE_URL` may lead elsewhere than the user's psql.
    pub(super) fn announce<'a>(&self, globals: &Globals, tables: impl Iterator<Item = &'a TableName>) {
        let mut schemas: Vec<_> = tables.map(|table| shown(&table.schema)).collect();
        schemas.sort();
        schemas.dedup();
        if !globals.quiet {
            say!("palisade: using the schema {} of {}", schemas.join(" and "), self.place);
        }
    }
}
