//! `palisade fence unprotect` and `uninstall`. Both work without the cluster, and without the marks.

use clap::Args;
use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::shown;
use super::target::{TableName, Target};
use crate::args::Globals;
use crate::display::confirm::confirm;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;
use crate::running::postgres::{DatabaseError, Functions, protections};

#[derive(Debug, Args)]
pub(crate) struct UnprotectArgs {
    /// Table names, optionally schema-qualified
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct UninstallArgs {
    /// Don't ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn unprotect(globals: &Globals, arguments: &UnprotectArgs) -> Result<Exit, Failure> {
    let target = Target::connect().await?;
    let functions = match target.functions().await? {
        // These functions can't unprotect.
        Some(old) if old.version < 3 => Some(target.upgrade().await?),
        other => other,
    };
    let home = functions.filter(Functions::has_rules).map(|functions| functions.home);
    let (existing, missing) = find(&target, home.as_deref(), &arguments.tables).await?;
    target.announce(globals, existing.iter().chain(&missing));
    target.begin().await?;
    let mut tables = target.short_names(&existing).await?;
    let removing = async {
        if let Some(home) = &home {
            forget_rules(&target.db, home, &missing).await?;
        }
        remove_triggers(&target.db, home.as_deref(), &tables).await?;
        target.commit().await
    };
    removing.await.map_err(|error| {
        let error = error.advising("42501", "use the role that owns the table");
        error.during(format_args!("unprotect {}", arguments.tables.join(", ")))
    })?;
    tables.extend(missing.into_iter().map(|name| name.qualified));
    crate::output::stderr::flushed().await;
    let text = |_| tables.iter().map(|table| format!("{} isn't protected\n", shown(table))).collect();
    Output::new(globals).report("palisade.fence-unprotect/1", text, || json!({ "tables": tables }))?;
    Ok(Exit::OK)
}

/// Returns the tables that exist, and those of which only the rule is left. `home` is the schema of the rules.
async fn find(
    target: &Target,
    home: Option<&str>,
    names: &[String],
) -> Result<(Vec<TableName>, Vec<TableName>), DatabaseError> {
    let (mut existing, mut missing) = (Vec::new(), Vec::new());
    for name in names {
        if let Some(home) = home
            && let Some(rule) = target.find_rule(home, name).await?
        {
            missing.push(rule);
        } else {
            existing.push(target.find_table(name).await?.ok_or_else(|| target.no_table(name))?);
        }
    }
    Ok((existing, missing))
}

async fn forget_rules(db: &Client, home: &str, names: &[TableName]) -> Result<(), DatabaseError> {
    let sql = format!("SELECT {home}.palisade_store_rule($1, $2, NULL::jsonb)");
    for name in names {
        db.query_typed(&sql, &[(&name.schema, Type::NAME), (&name.table, Type::NAME)]).await?;
    }
    Ok(())
}

async fn remove_triggers(db: &Client, home: Option<&str>, tables: &[String]) -> Result<(), DatabaseError> {
    let protected = protections(db).await?;
    let Some(any) = protected.first() else { return Ok(()) };
    if let Some(home) = home {
        let sql = format!("SELECT {home}.palisade_lock_tables($1::regclass[], 'ACCESS EXCLUSIVE')");
        db.query_typed(&sql, &[(&tables, Type::TEXT_ARRAY)]).await?;
    }
    db.batch_execute("SET LOCAL lock_timeout = '5s'").await?;
    for table in tables {
        let own = protected.iter().find(|protection| protection.table == *table).unwrap_or(any);
        let sql = format!("SELECT {}.palisade_unprotect($1::regclass)", own.home);
        db.query_typed(&sql, &[(table, Type::TEXT)]).await?;
    }
    match protections(db).await?.iter().find(|left| tables.contains(&left.table)) {
        Some(left) => Err(DatabaseError::new(
            Exit::NO,
            format!("{} has triggers that were created by hand; remove them with DROP TRIGGER", left.table),
        )),
        None => Ok(()),
    }
}

pub(super) async fn uninstall(globals: &Globals, arguments: &UninstallArgs) -> Result<Exit, Failure> {
    let target = Target::connect().await?;
    let (functions, place) = (target.functions().await?, &target.place);
    let is_installed = functions.is_some();
    if let Some(functions) = functions {
        if !arguments.yes {
            confirm(&format!(
                "This removes all protection and all high-water marks from {place}, so holders that have lost their lock can write again."
            ))?;
        }
        remove_all(&target, functions).await.map_err(|error| {
            let error = error.advising("2BP01", "drop your own objects that use those of the fence first");
            error.during(format_args!("remove the fence from {place}"))
        })?;
    }
    let text = |_| match is_installed {
        true => format!("removed the fence from {place}"),
        false => format!("found no fence in {place}"),
    };
    Output::new(globals).report("palisade.fence-uninstall/1", text, || json!({ "removed": is_installed }))?;
    Ok(Exit::OK)
}

async fn remove_all(target: &Target, functions: Functions) -> Result<(), DatabaseError> {
    let functions = if functions.has_rules() { functions } else { target.upgrade().await? };
    target.begin().await?;
    target.db.batch_execute(&format!("SELECT {}.palisade_uninstall()", functions.home)).await?;
    target.commit().await
}
