//! `palisade fence protect` and `unprotect`. Each changes all of its tables, or none.

use clap::Args;
use palisade_core::ids::LockName;
use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::shown;
use crate::args::Globals;
use crate::commands::{Failure, client};
use crate::exit::Exit;
use crate::output::Output;
use crate::postgres::{DatabaseError, Functions, Rule, SCHEMA, Settings, cluster_id, connect, protections};

/// While a change waits for a table, the table's other users wait behind it.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = '5s'";
const BUSY: &str = "another transaction has used the table for 5 s, and nothing was changed; try again";

#[derive(Debug, Args)]
pub(crate) struct ProtectArgs {
    /// Names of the tables, with or without their schema; partitions and child tables are included
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    /// Lock whose holder may write; if you repeat the option, one of the locks is enough
    ///
    /// For `palisade shards GROUP`, the lock is GROUP/shards.
    #[arg(long = "lock", required = true, value_name = "NAME", value_parser = LockName::new)]
    locks: Vec<LockName>,
    /// Demand a token only from this role and its members; can be repeated [default: all roles]
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct UnprotectArgs {
    /// Names of the tables, with or without their schema
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
}

pub(super) async fn protect(globals: &Globals, arguments: &ProtectArgs) -> Result<Exit, Failure> {
    let db = connect(&Settings::from_environment()?).await?;
    let tables = find_tables(&db, &arguments.tables).await?;
    let rule = Rule {
        cluster: cluster_id(&client(globals)?).await?,
        locks: arguments.locks.iter().map(LockName::to_string).collect(),
        roles: arguments.roles.clone(),
    };
    let before = protections(&db).await?;
    let is_ddl_fenced = apply(&db, &rule, &tables).await?;
    for replaced in before.iter().filter(|before| tables.contains(&before.table) && before.rule != rule) {
        let (table, cluster) = (shown(&replaced.table), &replaced.rule.cluster);
        say!(
            "palisade: {table} was protected before, by {} of the cluster {cluster}",
            describe(&replaced.rule)
        );
    }
    if !is_ddl_fenced {
        say!(
            "palisade: warning: DDL isn't fenced, because this role may not create an event trigger; for that, a superuser must own the functions and run this command"
        );
    }
    let text = |_| {
        let lines =
            tables.iter().map(|table| format!("{} is protected by {}\n", shown(table), describe(&rule)));
        lines.collect()
    };
    let document = || json!({ "tables": tables, "rule": rule, "ddl_fenced": is_ddl_fenced });
    Output::new(globals).report("palisade.fence-protect/1", text, document)?;
    Ok(Exit::OK)
}

/// Returns whether DDL is fenced.
async fn apply(db: &Client, rule: &Rule, tables: &[String]) -> Result<bool, DatabaseError> {
    db.batch_execute(BEGIN).await?;
    let functions = install(db).await?;
    for table in tables {
        rule.apply(db, &functions.home, table).await.map_err(|error| failed("protect", table, error))?;
    }
    let is_ddl_fenced = Functions::find(db).await?.is_some_and(|functions| functions.is_ddl_fenced);
    db.batch_execute("COMMIT").await?;
    Ok(is_ddl_fenced)
}

pub(super) async fn unprotect(globals: &Globals, arguments: &UnprotectArgs) -> Result<Exit, Failure> {
    let db = connect(&Settings::from_environment()?).await?;
    let tables = find_tables(&db, &arguments.tables).await?;
    remove(&db, &tables).await?;
    let text = |_| tables.iter().map(|table| format!("{} isn't protected\n", shown(table))).collect();
    Output::new(globals).report("palisade.fence-unprotect/1", text, || json!({ "tables": tables }))?;
    Ok(Exit::OK)
}

async fn remove(db: &Client, tables: &[String]) -> Result<(), DatabaseError> {
    let protected = protections(db).await?;
    let Some(any) = protected.first() else { return Ok(()) };
    db.batch_execute(BEGIN).await?;
    // Older functions can't unprotect. Those outside of the search path must not be installed a second time.
    let home = if Functions::find(db).await?.is_some() { install(db).await?.home } else { any.home.clone() };
    let sql = format!("SELECT {home}.palisade_unprotect($1::regclass)");
    for table in tables {
        let removed = db.query_typed(&sql, &[(table, Type::TEXT)]).await;
        removed.map_err(|error| failed("unprotect", table, error.into()))?;
    }
    if let Some(left) = protections(db).await?.iter().find(|left| tables.contains(&left.table)) {
        let text =
            format!("{} has triggers that were created by hand; remove them with DROP TRIGGER", left.table);
        return Err(DatabaseError::new(Exit::NO, text));
    }
    Ok(db.batch_execute("COMMIT").await?)
}

/// Installs or upgrades the functions. If they are current, it changes nothing, because another role may own them.
async fn install(db: &Client) -> Result<Functions, DatabaseError> {
    let has_marks: bool =
        db.query_typed_one("SELECT to_regclass('palisade_marks') IS NOT NULL", &[]).await?.try_get(0)?;
    if let Some(functions) =
        Functions::find(db).await?.filter(|functions| has_marks && !functions.is_outdated)
    {
        return Ok(functions);
    }
    db.batch_execute(SCHEMA).await.map_err(|error| {
        DatabaseError::from(error)
            .advising(
                "42501",
                "use a role that may create tables in this schema, and that owns earlier functions",
            )
            .advising("55P03", BUSY)
            .during("install the functions")
    })?;
    Functions::find(db)
        .await?
        .ok_or_else(|| DatabaseError::new(Exit::NO, "the functions aren't in the search path"))
}

fn failed(verb: &str, table: &str, error: DatabaseError) -> DatabaseError {
    let error = error.advising("42501", "use the role that owns the table").advising("55P03", BUSY);
    error.during(format_args!("{verb} {table}"))
}

/// Returns the names as SQL needs them. A name means the table with exactly this name, or else what it would mean in SQL.
async fn find_tables(db: &Client, names: &[String]) -> Result<Vec<String>, DatabaseError> {
    let exact =
        "SELECT c.oid::regclass::text FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
        WHERE (relname::text = $1 AND pg_table_is_visible(c.oid)) OR nspname || '.' || relname = $1
        ORDER BY relname::text = $1 DESC LIMIT 1";
    let mut tables = Vec::new();
    for name in names {
        let row = match db.query_typed_opt(exact, &[(name, Type::TEXT)]).await? {
            Some(row) => Some(row),
            // This fails for a name that is invalid in SQL.
            None => db.query_typed_one("SELECT to_regclass($1)::text", &[(name, Type::TEXT)]).await.ok(),
        };
        let Some(table) = row.and_then(|row| row.get::<_, Option<String>>(0)) else {
            let database: String =
                db.query_typed_one("SELECT current_database()::text", &[]).await?.try_get(0)?;
            return Err(DatabaseError::new(
                Exit::NOT_FOUND,
                format!("the database {database} has no table {name:?}"),
            ));
        };
        tables.push(table);
    }
    Ok(tables)
}

fn describe(rule: &Rule) -> String {
    let locks = format!("the lock {}", rule.locks.join(" or "));
    shown(&if rule.roles.is_empty() {
        locks
    } else {
        format!("{locks}, for the role {}", rule.roles.join(" and "))
    })
}
