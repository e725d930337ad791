//! `palisade fence protect`. It changes all of its tables, or none.

use clap::Args;
use palisade_core::ids::LockName;
use serde_json::json;
use tokio_postgres::types::Type;

use super::counts::{self, WHERE_TO_LOOK};
use super::target::{TableName, Target};
use super::{risks, shown};
use crate::args::Globals;
use crate::cluster::client;
use crate::display::confirm::confirm;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;
use crate::running::postgres::{DatabaseError, Functions, Rule, cluster_id, protections};

/// Returns whether one of the tables has a trigger that only reports. It needs none of our functions.
const REPORTING_TRIGGER: &str = r#"SELECT EXISTS (SELECT FROM pg_trigger
    WHERE tgrelid = ANY ($1::regclass[]) AND tgname ^@ 'palisade_guard' AND position(', "reports": "'::bytea IN tgargs) > 0)"#;

#[derive(Debug, Args)]
pub(crate) struct ProtectArgs {
    /// Table names, optionally schema-qualified; includes partitions and child tables
    #[arg(required = true, value_name = "TABLE")]
    tables: Vec<String>,
    /// Lock whose holder may write, or a pattern such as 'customers/*'; if repeated, holding any one of the locks is enough
    ///
    /// For `palisade shards GROUP`, the lock is GROUP/shards.
    #[arg(long = "lock", required = true, value_name = "NAME", value_parser = LockName::new)]
    locks: Vec<LockName>,
    /// Require a token only from this role and its members; can be repeated [default: all roles]
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Reject stale tokens, but allow and count writes without a token; start with this and watch palisade fence status
    #[arg(long)]
    report_only: bool,
    /// Don't ask before switching a report-only table to enforcement
    #[arg(short, long, conflicts_with = "report_only")]
    yes: bool,
    /// Proceed despite this risk: fsync-off, or the name of a publication; can be repeated
    #[arg(long = "accept", value_name = "NAME")]
    accepted: Vec<String>,
}

pub(super) async fn run(globals: &Globals, arguments: &ProtectArgs) -> Result<Exit, Failure> {
    let mut target = Target::connect().await?;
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
    target.prefer_fence_of(&found).await?;
    if !arguments.report_only {
        confirm_enforcing(&target, &rule, &found, arguments.yes).await?;
    }
    let functions = begin(&target, &rule).await?;
    let tables = target.short_names(&found).await?;
    let mut warnings = consequences(&target, &rule, &tables, arguments.report_only).await?;
    let applied = apply(&target, &functions, &rule, &tables, arguments).await;
    let enforced = applied.map_err(|error| error.during(format_args!("protect {}", tables.join(", "))))?;

    let functions = target.functions().await?.unwrap_or(functions);
    warnings.extend(risks::limits(&functions));
    for warning in warnings {
        say!("palisade: warning: {}", shown(&warning));
    }
    if !globals.quiet {
        say!("palisade: {}", shown(&risks::still_open(&target.db, &found).await?));
    }
    crate::output::stderr::flushed().await;
    let line = |table: &String| match enforced.contains(table) {
        true => format!("{} is protected by {}\n", shown(table), describe(&rule)),
        false => format!(
            "{} rejects stale tokens of {}; it only counts writes without a token\n",
            shown(table),
            describe(&rule)
        ),
    };
    let document = || json!({ "tables": tables, "enforced": enforced, "rule": rule, "ddl_fenced": functions.is_ddl_fenced });
    Output::new(globals).report(
        "palisade.fence-protect/1",
        |_| tables.iter().map(line).collect(),
        document,
    )?;
    Ok(Exit::OK)
}

/// Says what the second step would stop, and asks. No transaction is open meanwhile.
async fn confirm_enforcing(
    target: &Target,
    rule: &Rule,
    tables: &[TableName],
    is_confirmed: bool,
) -> Result<(), Failure> {
    target.begin().await?;
    let family = target.family(tables).await?;
    let has_reporting_trigger: bool = target
        .db
        .query_typed_one(REPORTING_TRIGGER, &[(&family, Type::TEXT_ARRAY)])
        .await
        .and_then(|row| row.try_get(0))
        .map_err(DatabaseError::from)?;
    let reading = async {
        let mut reporting = protections(&target.db).await?;
        reporting.retain(|protection| !protection.is_enforced && family.contains(&protection.table));
        Ok::<_, DatabaseError>((counts::read(&target.db, &reporting).await?, reporting))
    };
    // `protect` also repairs a damaged fence, so an error must neither stop it nor skip the question.
    let (counts, reporting) = reading.await.unwrap_or_else(|error| {
        if has_reporting_trigger {
            say!("palisade: the writes without a token are unknown: {error}");
        }
        Default::default()
    });
    target.commit().await?;
    if counts.is_empty() && !has_reporting_trigger {
        return Ok(());
    }
    for table in &counts {
        say!("palisade: {}", shown(&table.sentence()));
    }
    if counts.iter().any(|table| table.count != Some(0)) {
        say!("palisade: {WHERE_TO_LOOK}");
    }
    if reporting.iter().any(|protection| protection.rule != *rule) {
        say!("palisade: those counts are for the earlier rule, not for the new one");
    }
    let whose = if rule.roles.is_empty() {
        "of any role".to_owned()
    } else {
        format!("of the role {}", rule.roles.join(" and "))
    };
    let what = shown(&format!("From now on, writes {whose} fail without a token."));
    if !is_confirmed {
        return confirm(&what);
    }
    say!("palisade: {what}");
    Ok(())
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
async fn consequences(
    target: &Target,
    rule: &Rule,
    tables: &[String],
    only_reports: bool,
) -> Result<Vec<String>, DatabaseError> {
    let mut warnings = if only_reports { Vec::new() } else { risks::cascades(&target.db, tables).await? };
    for before in protections(&target.db).await? {
        if tables.contains(&before.table)
            && before.rule != *rule
            && (before.is_enforced || before.rule.locks != rule.locks)
        {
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

/// Commits, and returns those of the tables that enforce the rule.
async fn apply(
    target: &Target,
    functions: &Functions,
    rule: &Rule,
    tables: &[String],
    arguments: &ProtectArgs,
) -> Result<Vec<String>, DatabaseError> {
    let (db, home) = (&target.db, &functions.home);
    if arguments.report_only && !functions.can_report() {
        let text =
            format!("--report-only needs newer functions, and only {} may upgrade them", functions.owner);
        return Err(DatabaseError::new(Exit::DENIED, text));
    }
    if functions.has_rules() {
        risks::check(db, home, &arguments.accepted).await?;
    }
    let applied = match (arguments.report_only, functions.has_rules()) {
        (true, _) => rule.report(db, home, tables).await,
        (false, true) => rule.apply(db, home, tables).await,
        (false, false) => rule.apply_with_version_3(db, home, tables).await,
    };
    applied.map_err(|error| error.advising("42501", "use the role that owns the table"))?;
    let mut enforced = tables.to_vec();
    if arguments.report_only {
        let all = protections(db).await?;
        enforced.retain(|table| {
            all.iter().any(|protection| protection.table == *table && protection.is_enforced)
        });
    }
    target.commit().await?;
    // In the transaction, this has given way to holders that were waiting for the tables.
    if functions.can_report() {
        let sql =
            format!("SELECT {home}.palisade_hand_over_aliases(target) FROM unnest($1::regclass[]) AS target");
        target.begin().await?;
        db.query_typed(&sql, &[(&tables, Type::TEXT_ARRAY)]).await?;
        target.commit().await?;
    }
    Ok(enforced)
}

fn describe(rule: &Rule) -> String {
    let locks = format!("the lock {}", rule.locks.join(" or "));
    shown(&if rule.roles.is_empty() {
        locks
    } else {
        format!("{locks}, for the role {}", rule.roles.join(" and "))
    })
}
