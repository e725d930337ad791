//! Checks before and after a job that its tables are protected, and repairs what is missing.

use std::collections::BTreeSet;

use serde_json::json;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::protection::protections_of;
use super::{DatabaseError, HeldSlot, Origin, Protection};
use crate::cluster::test_cluster::share_tables;
use crate::exit::Exit;

/// The locks of a job. There is at least one.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) cluster: String,
    pub(super) held: Vec<HeldSlot>,
}

impl Scope {
    pub(super) fn locks(&self) -> Vec<&str> {
        self.held.iter().map(|slot| slot.lock.as_str()).collect()
    }
}

/// Returns the tables that one of the locks protects. Fails if there is none.
pub(super) async fn protected_by(db: &Client, scope: &Scope) -> Result<Vec<Protection>, DatabaseError> {
    let (cluster, locks) = (&scope.cluster, scope.locks());
    let mut protected = protections_of(db, &locks).await?;
    let foreign = protected.first().cloned();
    protected.retain(|protection| share_tables(&protection.rule.cluster, cluster));
    let lock = locks[0];
    let protect = |table: &str| format!("palisade fence protect {table} --lock {lock}");
    if let Some(old) = protected.iter().find(|protection| protection.origin == Origin::Version2) {
        let text =
            format!("the functions in the database are too old for --fence; run: {}", protect(&old.table));
        return Err(DatabaseError::usage(text));
    }
    match foreign {
        _ if !protected.is_empty() => Ok(protected),
        Some(Protection { table, rule, .. }) => Err(DatabaseError::usage(format!(
            "{table} is protected for the cluster {}, but {lock} comes from the cluster {cluster}; check your context. If this database is a copy, or the cluster is new, run: {}",
            rule.cluster,
            protect(&table)
        ))),
        None => Err(DatabaseError::new(
            Exit::NOT_FOUND,
            format!("no table of the database is protected by the lock {lock}; run: {}", protect("TABLE")),
        )),
    }
}

/// Restores what the protections lack, and returns what the user must know. Fails if a stale holder could still write.
pub(super) async fn repair(db: &Client, protected: &[Protection]) -> Result<Vec<String>, DatabaseError> {
    if let Some(protection) = protected.iter().find(|protection| protection.lacks_event_triggers) {
        restore_event_triggers(db, protection).await?;
    }
    let strays = protected.iter().filter(|protection| protection.origin == Origin::Triggers);
    for home in strays.map(|protection| &protection.home).collect::<BTreeSet<_>>() {
        db.batch_execute(&format!("SELECT {home}.palisade_adopt_rules()")).await?;
    }
    let mut warnings: Vec<_> =
        protected.iter().filter(|protection| protection.is_missing).map(Protection::absence).collect();
    for protection in protected.iter().filter(|protection| !protection.gaps.is_empty()) {
        close_gaps(db, protection).await?;
        if protection.gaps.contains(&protection.table) {
            warnings.push(format!(
                "{} had lost its protection, which is now restored. Only event triggers keep a rebuilt table protected all the time; see `palisade fence status`",
                protection.table
            ));
        }
    }
    Ok(warnings)
}

async fn restore_event_triggers(db: &Client, protection: &Protection) -> Result<(), DatabaseError> {
    let Protection { table, home, .. } = protection;
    let sql = format!("SELECT {home}.palisade_watch_ddl() AND {home}.palisade_is_ddl_fenced()");
    if db.query_typed_one(&sql, &[]).await?.try_get(0)? {
        return Ok(());
    }
    let text =
        format!("the event triggers are missing or disabled; run `palisade fence protect` for {table} again");
    Err(DatabaseError::new(Exit::NO, text))
}

/// Without event triggers, a rebuilt table or a later child has no triggers. A stale holder could write to it.
async fn close_gaps(db: &Client, protection: &Protection) -> Result<(), DatabaseError> {
    let Protection { table, rule, gaps, home, origin, .. } = protection;
    let renew = async {
        match origin {
            Origin::StoredRule | Origin::Triggers => {
                let sql = format!("SELECT {home}.palisade_renew($1::regclass)");
                db.query_typed(&sql, &[(table, Type::TEXT)]).await?;
            }
            Origin::Version3 => {
                db.batch_execute("BEGIN").await?;
                rule.apply_with_version_3(db, home, std::slice::from_ref(table)).await?;
                db.batch_execute("COMMIT").await?;
            }
            Origin::User | Origin::Version2 => return Err(DatabaseError::new(Exit::NO, "it has no rule")),
        }
        Ok(())
    };
    renew.await.map_err(|error: DatabaseError| {
        // The kind of the table is the cause, and `protect` wouldn't help.
        if error.state == "PF400" {
            return error;
        }
        let gaps = gaps.join(", ");
        let text = format!(
            "the triggers of {gaps} are missing or disabled; run `palisade fence protect` for {table} again ({error})"
        );
        DatabaseError::new(error.exit, text)
    })
}

/// Returns a warning if a rule lets this login write without a token. A connection that loses the token would then be unfenced.
pub(super) async fn check_login(
    db: &Client,
    protected: &[Protection],
) -> Result<Option<String>, DatabaseError> {
    let mut seen = BTreeSet::new();
    for Protection { table, rule, home, .. } in protected {
        if rule.roles.is_empty() || !seen.insert(&rule.roles) {
            continue;
        }
        let sql = format!("SELECT session_user::text WHERE {home}.palisade_is_exempt($1::jsonb)");
        let only_roles = json!({ "roles": rule.roles }).to_string();
        if let Some(row) = db.query_typed_opt(&sql, &[(&only_roles, Type::TEXT)]).await? {
            let (login, roles) = (row.try_get::<_, &str>(0)?, rule.roles.join(" and "));
            return Ok(Some(format!(
                "{table} demands a token only from {roles}, but this job connects as {login}, so a connection that loses PGOPTIONS isn't fenced; change the login, or add --role {login} to `palisade fence protect`"
            )));
        }
    }
    Ok(None)
}
