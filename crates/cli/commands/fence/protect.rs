//! `palisade fence protect`. It changes all of its tables, or none.

use clap::Args;
use palisade_core::ids::LockName;
use serde_json::json;

use super::target::Target;
use super::{risks, shown};
use crate::args::Globals;
use crate::cluster::client;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::postgres::{DatabaseError, Functions, Rule, cluster_id, protections};

#[derive(Debug, Args)]
pub(crate) struct ProtectArgs {
    /// Names of the tables, with or without their schema; partitions and child tables are included
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    /// Lock whose holder may write, or a pattern such as 'customers/*'; if you repeat the option, one of the locks is enough
    ///
    /// For `palisade shards GROUP`, the lock is GROUP/shards.
    #[arg(long = "lock", required = true, value_name = "NAME", value_parser = LockName::new)]
    locks: Vec<LockName>,
    /// Demand a token only from this role and its members; can be repeated [default: all roles]
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Go on despite this risk: fsync-off, or the name of a publication; can be repeated
    #[arg(long = "accept", value_name = "NAME")]
    accepted: Vec<String>,
}

pub(super) async fn run(globals: &Globals, arguments: &ProtectArgs) -> Result<Exit, Failure> {
    let target = Target::connect().await?;
    let mut found = Vec::new();
    for name in &arguments.tables {
        found.push(target.find_table(name).await?.ok_or_else(|| target.no_table(name))?);
    }
    target.announce(globals, found.iter());
    let rule = Rule {
        cluster: cluster_id(&client(globals)?).await?,
        locks: arguments.locks.iter().map(LockName::to_string).collect(),
        roles: arguments.roles.clone(),
    };
    let functions = begin(&target, &rule).await?;
    let tables = target.short_names(&found).await?;
    let mut warnings = consequences(&target, &rule, &tables).await?;
    let applied = apply(&target, &functions, &rule, &tables, &arguments.accepted).await;
    applied.map_err(|error| error.during(format_args!("protect {}", tables.join(", "))))?;

    let functions = target.functions().await?.unwrap_or(functions);
    warnings.extend(risks::limits(&functions));
    for warning in warnings {
        say!("palisade: warning: {}", shown(&warning));
    }
    crate::stderr::flushed().await;
    let line = |table: &String| format!("{} is protected by {}\n", shown(table), describe(&rule));
    let document = || json!({ "tables": tables, "rule": rule, "ddl_fenced": functions.is_ddl_fenced });
    Output::new(globals).report(
        "palisade.fence-protect/1",
        |_| tables.iter().map(line).collect(),
        document,
    )?;
    Ok(Exit::OK)
}

/// Begins the transaction, in a database that has the functions. A first installation is part of it.
async fn begin(target: &Target, rule: &Rule) -> Result<Functions, DatabaseError> {
    let existing = match target.functions().await? {
        Some(old) if old.version == 3 && !old.is_own && !rule.has_pattern() => Some(old),
        Some(_) => Some(target.upgrade().await?),
        None => None,
    };
    target.begin().await?;
    match existing {
        Some(functions) => Ok(functions),
        None => Functions::install(&target.db).await,
    }
}

/// Says what the rule will change for others.
async fn consequences(target: &Target, rule: &Rule, tables: &[String]) -> Result<Vec<String>, DatabaseError> {
    let mut warnings = risks::cascades(&target.db, tables).await?;
    for before in protections(&target.db).await? {
        if tables.contains(&before.table) && before.rule != *rule {
            warnings.push(format!(
                "{} was protected before, by {} of the cluster {}; to keep that too, name all locks and roles in one command",
                before.table,
                describe(&before.rule),
                before.rule.cluster
            ));
        }
    }
    Ok(warnings)
}

async fn apply(
    target: &Target,
    functions: &Functions,
    rule: &Rule,
    tables: &[String],
    accepted: &[String],
) -> Result<(), DatabaseError> {
    let applied = if functions.has_rules() {
        risks::check(&target.db, &functions.home, accepted).await?;
        rule.apply(&target.db, &functions.home, tables).await
    } else {
        rule.apply_with_version_3(&target.db, &functions.home, tables).await
    };
    applied.map_err(|error| error.advising("42501", "use the role that owns the table"))?;
    target.commit().await
}

fn describe(rule: &Rule) -> String {
    let locks = format!("the lock {}", rule.locks.join(" or "));
    shown(&if rule.roles.is_empty() {
        locks
    } else {
        format!("{locks}, for the role {}", rule.roles.join(" and "))
    })
}
