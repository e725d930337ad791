//! `--fence postgres`: claims in the databases, and gives the token to each connection of the command.
//!
//! The token travels in `PGOPTIONS` as the setting `palisade.hold`, which the triggers of postgres.sql check. The command starts
//! only if a table is protected by its lock, and if the setting reaches the server.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use palisade_client::CallError;
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use super::blockers::end_blockers;
use super::claim::{HOLD_VARIABLE, OWN_SETTINGS, POOLER, claim_again, claim_in, hold_setting};
use super::inspection::{Scope, protected_by, repair};
use super::settings::variable;
use super::{DatabaseError, HeldSlot, Settings, connect, jdbc, late_writes, obstacles};
use crate::exit::Exit;

/// PostgreSQL accepts 10,000 bytes for all parameters of a new connection.
const OPTIONS_BYTES_MAX: usize = 9_000;
/// `palisade shards` can get thousands of shards at once, and a server accepts about 100 connections.
const CLAIMS_AT_ONCE: usize = 8;
/// A claim may have to wait 30 s until the server ends a frozen session of another role.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(60);
/// A usual claim has ended the sessions of earlier holders by then.
const EXPLAIN_AFTER: Duration = Duration::from_secs(3);
/// Most late writes come soon after a takeover, so the time between two looks starts short, and doubles.
const LOOK_INTERVAL_MIN: Duration = Duration::from_secs(2);
const LOOK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// These limit how long a silent database or cluster delays the release of the lock.
const LOOK_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The option `--fence`, and those that belong to it.
#[derive(Debug, Args)]
pub(crate) struct FenceArg {
    /// Pass the fencing token to the command's database connections; see palisade fence --help
    #[arg(long, value_name = "STORE", value_enum)]
    pub(crate) fence: Option<Store>,
    /// Additional database that the command writes to, as a name or URL; can be repeated
    #[arg(long, value_name = "DATABASE", requires = "fence", hide_short_help = true)]
    fence_also: Vec<String>,
    /// Pass the token to JDBC connections too; each JVM then prints a line about JAVA_TOOL_OPTIONS
    #[arg(long, requires = "fence", hide_short_help = true)]
    fence_jdbc: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Store {
    #[value(alias = "postgresql")]
    Postgres,
}

impl FenceArg {
    /// Reads the settings of the databases. Call it before the wait for the lock, so that the user sees a mistake at once.
    pub(crate) fn prepare(&self) -> Result<Option<Fencing>, DatabaseError> {
        let Some(Store::Postgres) = self.fence else { return Ok(None) };
        let mut all = vec![Settings::from_environment()?];
        for text in &self.fence_also {
            all.push(all[0].further(text)?);
        }
        if all.iter().any(|settings| settings.has_own_options) {
            return Err(DatabaseError::usage(
                "the URL or the service of the database has its own `options`, so drivers would ignore the token in PGOPTIONS; move these options to PGOPTIONS",
            ));
        }
        let database = |settings| Database { settings, watching: Arc::new(Semaphore::new(1)) };
        Ok(Some(Fencing {
            databases: all.into_iter().map(database).collect(),
            claiming: Semaphore::new(CLAIMS_AT_ONCE),
            jdbc_folders: self.fence_jdbc.then(RefCell::default),
            scope: RefCell::default(),
            warnings: RefCell::default(),
        }))
    }
}

pub(crate) async fn cluster_id(client: &palisade_client::Client) -> Result<String, CallError> {
    Ok(client.status(true).await?.cluster_id)
}

/// Prepares the commands of one process for their writes, and looks after their databases.
pub(crate) struct Fencing {
    databases: Vec<Database>,
    claiming: Semaphore,
    /// With `--fence-jdbc`: the folders of the last two holds of each slot. A drill runs both at once.
    jdbc_folders: Option<RefCell<BTreeMap<u32, Vec<TempDir>>>>,
    /// `None` before the first claim.
    scope: RefCell<Option<Scope>>,
    /// Each warning is shown once, not for each shard.
    warnings: RefCell<BTreeSet<String>>,
}

struct Database {
    settings: Settings,
    /// One connection is enough to watch the earlier holders of all shards.
    watching: Arc<Semaphore>,
}

impl Fencing {
    /// Claims, and returns the variables for the command. `held` must have at least one slot.
    pub(crate) async fn claim(
        &self,
        cluster: &str,
        held: &[HeldSlot],
    ) -> Result<Vec<(&'static str, OsString)>, DatabaseError> {
        let hold = hold_setting(cluster, held)?;
        let options = options_with(&hold)?;
        let scope = Scope { cluster: cluster.to_owned(), held: held.to_vec() };
        let _turn = self.claiming.acquire().await;
        let mut name = variable("PGAPPNAME")?;
        for database in &self.databases {
            let connected = connect(&database.settings.with("options", &options)).await;
            let (db, place) = connected.map_err(|error| error.advising("08P01", POOLER))?;
            let claimed = tokio::select! {
                claimed = timeout(CLAIM_TIMEOUT, claim_in(&db, &scope, &hold)) => claimed.unwrap_or_else(|_| Err(unconfirmed())),
                never = self.explain_wait(database) => never,
            };
            let claimed = claimed.map_err(|error| error.during(format_args!("fence {place}")))?;
            self.warn(claimed.warnings);
            name.get_or_insert(claimed.name);
            database.watch(db, claimed.home, scope.clone());
        }
        self.scope.replace(Some(scope));
        let name = name.unwrap_or_default();
        let mut variables = Vec::from_iter(self.for_jdbc(held[0].slot, &options, &name)?);
        variables.extend([
            ("PGOPTIONS", options.into()),
            (HOLD_VARIABLE, hold.into()),
            ("PGAPPNAME", name.into()),
        ]);
        Ok(variables)
    }

    /// Names the cause of a claim that takes long, in the words of `palisade fence status`.
    async fn explain_wait(&self, database: &Database) -> ! {
        sleep(EXPLAIN_AFTER).await;
        if let Ok((db, _)) = connect(&database.settings).await {
            self.warn(obstacles(&db).await.unwrap_or_default());
        }
        std::future::pending().await
    }

    fn for_jdbc(
        &self,
        slot: u32,
        options: &str,
        name: &str,
    ) -> Result<Option<(&'static str, OsString)>, DatabaseError> {
        let Some(folders) = &self.jdbc_folders else { return Ok(None) };
        let failed =
            |error| DatabaseError::new(Exit::NO, format!("could not write the file for JDBC: {error}"));
        let (value, folder) = jdbc::write_defaults(options, name).map_err(failed)?;
        let mut folders = folders.borrow_mut();
        let of_slot = folders.entry(slot).or_default();
        of_slot.insert(0, folder);
        of_slot.truncate(2);
        Ok(Some((jdbc::VARIABLE, value)))
    }

    /// Reports the late writes of earlier holders. Their own `palisade` may be dead or frozen.
    pub(crate) async fn keep_reporting(&self, cluster: &palisade_client::Client) -> ! {
        let mut interval = LOOK_INTERVAL_MIN;
        loop {
            sleep(interval).await;
            self.visit(async |db, scope, _| late_writes::report(db, cluster, scope).await).await;
            interval = (interval * 2).min(LOOK_INTERVAL_MAX);
        }
    }

    /// Protects again what the commands have rebuilt, and reports late writes. Call it when the commands have ended.
    pub(crate) async fn finish(&self, cluster: &palisade_client::Client) {
        self.visit(async |db, scope, _| {
            self.inspect(db, scope).await;
            timeout(REPORT_TIMEOUT, late_writes::report(db, cluster, scope)).await?
        })
        .await;
    }

    /// Works like `finish`, but returns the tokens of the late writes, because a drill makes its own report.
    pub(super) async fn finish_drill(&self) -> Vec<u64> {
        let taken = self.visit(async |db, scope, _| {
            self.inspect(db, scope).await;
            late_writes::take(db, scope).await
        });
        taken.await.into_iter().flatten().flatten().map(|(holder, _)| holder.presented.get()).collect()
    }

    async fn inspect(&self, db: &Client, scope: &Scope) {
        let repaired = async {
            db.batch_execute("SET lock_timeout = '4s'").await?;
            let protected = protected_by(db, scope).await?;
            claim_again(db, scope, &protected).await?;
            repair(db, &protected).await
        };
        self.warn(repaired.await.unwrap_or_else(|error| vec![format!("after the command, {error}")]));
    }

    /// Runs a task in each database, and gives it the number of that database. If it fails, the next holder does the work.
    pub(super) async fn visit<T>(
        &self,
        task: impl AsyncFn(&Client, &Scope, usize) -> anyhow::Result<T>,
    ) -> Vec<Option<T>> {
        let mut results = Vec::new();
        let Some(scope) = self.scope.borrow().clone() else { return results };
        for (number, database) in self.databases.iter().enumerate() {
            let visiting = async {
                let (db, _) = connect(&database.settings).await?;
                db.batch_execute(OWN_SETTINGS).await?;
                task(&db, &scope, number).await
            };
            let result = timeout(LOOK_TIMEOUT, visiting).await.unwrap_or_else(|late| Err(late.into()));
            results.push(
                result
                    .inspect_err(|error| tracing::info!("could not look after the database: {error:#}"))
                    .ok(),
            );
        }
        results
    }

    fn warn(&self, warnings: Vec<String>) {
        for warning in warnings {
            if self.warnings.borrow_mut().insert(warning.clone()) {
                say!("palisade: warning: {}", warning.replace(char::is_control, " "));
            }
        }
    }
}

impl Database {
    fn watch(&self, db: Client, home: String, scope: Scope) {
        let Ok(turn) = self.watching.clone().try_acquire_owned() else { return };
        tokio::spawn(async move {
            if let Err(error) = end_blockers(&db, &home, &scope).await {
                say!("palisade: warning: {error}");
            }
            drop(turn);
        });
    }
}

/// Returns the user's `PGOPTIONS` with the hold.
fn options_with(hold: &str) -> Result<String, DatabaseError> {
    let options = format!("{} -c palisade.hold={hold}", variable("PGOPTIONS")?.unwrap_or_default());
    let options = options.trim_start();
    if options.len() > OPTIONS_BYTES_MAX {
        return Err(DatabaseError::usage(format!(
            "the tokens need {} bytes in PGOPTIONS, but the limit is {OPTIONS_BYTES_MAX}; hold fewer locks or slots",
            options.len()
        )));
    }
    Ok(options.to_owned())
}

fn unconfirmed() -> DatabaseError {
    let text = format!(
        "PostgreSQL didn't acknowledge the claim within {CLAIM_TIMEOUT:?}; a synchronous standby may be down"
    );
    DatabaseError::new(Exit::UNAVAILABLE, text)
}
