//! Finds the states in which a job can't start, or a writer that needs no token is refused. `status.rs` has those of the triggers.

use std::collections::BTreeSet;
use std::time::Duration;

use palisade_proto::v1;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::cluster::test_cluster::share_tables;
use crate::running::postgres::{DatabaseError, Functions, Origin, Protection, obstacles};

/// The command must also work while the cluster is down.
const CLUSTER_WAIT_MAX: Duration = Duration::from_secs(3);
/// `--fence postgres` changes the setting for its own claim, so this stops only some jobs.
const LAZY_COMMITS: &str = "synchronous_commit is off, so a program that calls palisade_claim or palisade_admit must turn it on first";
/// Returns for each role whether it exists, and whether it may claim.
const ROLES: &str =
    "SELECT name, oid IS NOT NULL, oid IS NOT NULL AND {home}.palisade_marks_of(rolname) IS NOT NULL
    FROM unnest($1) AS name LEFT JOIN pg_roles ON rolname = name";
/// Returns the table's owner if it may not claim.
const OWNER: &str = "SELECT owner::text FROM pg_class, pg_get_userbyid(relowner) AS owner
    WHERE oid = $1::regclass AND {home}.palisade_marks_of(owner) IS NULL";
/// Returns the schema of a table, if the functions in that schema claim in other marks than those of `$2`.
const OTHER_MARKS: &str = "SELECT relnamespace::regnamespace::text FROM pg_class
        JOIN pg_proc AS entry ON entry.pronamespace = relnamespace AND entry.proname = 'palisade_raise'
        LEFT JOIN pg_proc AS label ON label.pronamespace = relnamespace AND label.proname = 'palisade_version'
    WHERE pg_class.oid = $1::regclass AND relnamespace <> $2::regnamespace
        AND substring(label.prosrc, '/[*] in (.*) [*]/') IS DISTINCT FROM $2";

#[derive(Default)]
pub(super) struct Findings<'a> {
    /// The values of `--accept`.
    pub(super) accepted: &'a [String],
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Findings<'_> {
    pub(super) async fn add_database(
        &mut self,
        db: &Client,
        functions: Option<&Functions>,
        tables: &[Protection],
    ) -> Result<(), DatabaseError> {
        self.problems.extend(obstacles(db).await?);
        if db
            .query_typed_one("SELECT current_setting('synchronous_commit') = 'off'", &[])
            .await?
            .try_get(0)?
        {
            self.notes.push(LAZY_COMMITS.to_owned());
        }
        if let Some(functions) = functions.filter(|functions| functions.has_rules() && functions.is_usable())
        {
            let names = if functions.is_outdated() { Vec::new() } else { Functions::names() };
            let parameters = [(&functions.home as _, Type::TEXT), (&names as _, Type::TEXT_ARRAY)];
            let rows = db.query_typed(include_str!("stoppages.sql"), &parameters).await?;
            self.problems.extend(rows.iter().map(|row| row.get::<_, String>(0)));
        }
        let has_stored_rule =
            |protection: &&Protection| matches!(protection.origin, Origin::StoredRule | Origin::Triggers);
        for protection in tables.iter().filter(|protection| !protection.is_missing).filter(has_stored_rule) {
            self.add_roles(db, protection).await?;
            self.add_table(db, protection, functions).await?;
        }
        Ok(())
    }

    async fn add_roles(&mut self, db: &Client, protection: &Protection) -> Result<(), DatabaseError> {
        let Protection { table, rule, home, .. } = protection;
        let mut may_not_claim: Vec<String> = Vec::new();
        for row in db.query_typed(&ROLES.replace("{home}", home), &[(&rule.roles, Type::TEXT_ARRAY)]).await? {
            let role: String = row.get(0);
            match (row.get(1), row.get(2)) {
                (false, _) if protection.is_enforced => self.problems.push(format!(
                    "{table} requires a token from all roles, because the role {role} of its rule does not exist; create that role, or protect the table with its new name"
                )),
                (false, _) => self.notes.push(format!("the role {role} doesn't exist yet, so {table} counts the writes of all roles")),
                (true, false) => may_not_claim.push(role),
                (true, true) => {}
            }
        }
        if rule.roles.is_empty() {
            let owner = db.query_typed_opt(&OWNER.replace("{home}", home), &[(table, Type::TEXT)]).await?;
            may_not_claim.extend(owner.map(|row| row.get(0)).filter(|owner| !self.accepted.contains(owner)));
        }
        self.problems.extend(may_not_claim.iter().map(|role| {
            format!("the role {role} may not claim, so its jobs can't start; protect {table} again")
        }));
        Ok(())
    }

    async fn add_table(
        &mut self,
        db: &Client,
        protection: &Protection,
        functions: Option<&Functions>,
    ) -> Result<(), DatabaseError> {
        let Protection { table, home, .. } = protection;
        if let Some(row) = db.query_typed_opt(OTHER_MARKS, &[(table, Type::TEXT), (home, Type::TEXT)]).await?
        {
            self.problems.push(format!(
                "{table} checks the high-water marks in {home}, but the functions in the schema {} raise different ones; protect it again",
                row.get::<_, &str>(0)
            ));
        }
        if functions.is_some_and(|functions| functions.home == *home && !functions.is_outdated()) {
            let checked = db
                .query_typed(
                    &format!("SELECT {home}.palisade_check_kind($1::regclass)"),
                    &[(table, Type::TEXT)],
                )
                .await;
            match checked.map_err(DatabaseError::from) {
                Err(error) if error.state == "PF400" => self.problems.push(error.to_string()),
                other => drop(other?),
            }
        }
        Ok(())
    }

    /// Compares the rules and the highest marks with the cluster. `marks` has their cluster IDs, locks and tokens.
    pub(super) async fn add_cluster(
        &mut self,
        globals: &Globals,
        tables: &[Protection],
        marks: &[(&str, &str, i64)],
    ) {
        if tables.is_empty() {
            return;
        }
        let Some(cluster) = cluster_status(globals).await else {
            return self.notes.push(
                "the cluster didn't respond, so it is unknown whether its tokens fit these tables".to_owned(),
            );
        };
        let id = &cluster.cluster_id;
        let (own, foreign): (Vec<_>, Vec<_>) =
            tables.iter().partition(|protection| share_tables(&protection.rule.cluster, id));
        for other in foreign.iter().map(|protection| &protection.rule.cluster).collect::<BTreeSet<_>>() {
            let list = if own.is_empty() && !self.accepted.contains(other) {
                &mut self.problems
            } else {
                &mut self.notes
            };
            list.push(format!(
                "tables are protected for the cluster {other}, but your context has the cluster {id}, whose jobs can't start; check your context, protect them again, or add --accept {other}"
            ));
        }
        // A job opens its session before it acquires, so its token is at least 2 above the last entry.
        if !cluster.serving {
            return;
        }
        let next = crate::commands::status::last_position(&cluster) + 2;
        for (_, lock, mark) in
            marks.iter().filter(|(cluster, _, mark)| cluster == id && mark.cast_unsigned() > next)
        {
            self.problems.push(format!(
                "the high-water mark {mark} of {lock} is ahead of the cluster, whose next token is about {next}, so its jobs can't start; stop its writers, and lower the mark"
            ));
        }
    }
}

async fn cluster_status(globals: &Globals) -> Option<v1::GetStatusResponse> {
    let asking = async { connect(globals).await.ok()?.status(false).await.ok() };
    timeout(CLUSTER_WAIT_MAX, asking).await.ok().flatten()
}
