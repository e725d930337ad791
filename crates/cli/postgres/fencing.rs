//! `--fence postgres`: claims in the database, and gives the token to each connection of the command.
//!
//! The token travels in `PGOPTIONS` as the setting `palisade.hold`, which the triggers of postgres.sql check. The command starts
//! only if a table is protected by its lock, and if the setting reaches the server.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use palisade_client::{CallError, LockGuard};
use tokio::sync::Semaphore;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::blockers::{NAME_START, Watched, end_blockers};
use super::settings::variable;
use super::{DatabaseError, Protection, Settings, connect, protections};
use crate::exit::Exit;

const HOLD_VARIABLE: &str = "PALISADE_POSTGRES_HOLD";
/// PostgreSQL accepts 10,000 bytes for all parameters of a new connection.
const OPTIONS_BYTES_MAX: usize = 9_000;
/// `palisade shards` can get thousands of shards at once, and a server accepts about 100 connections.
const CLAIMS_AT_ONCE: usize = 8;
/// A claim may have to wait 30 s until the server ends a frozen session of another role.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(60);
/// The settings of the job must not break the claim. The server gives up before [`CLAIM_TIMEOUT`], so that its error is shown.
const BEGIN_CLAIM: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;
    SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '45s';
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";

const POOLER: &str =
    "a pooler such as PgBouncer doesn't pass on PGOPTIONS, so connect the job directly to PostgreSQL";

/// The option `--fence`.
#[derive(Debug, Args)]
pub(crate) struct FenceArg {
    /// Give the token to each database connection of the command; see palisade fence --help
    #[arg(long, value_name = "STORE", value_enum)]
    pub(crate) fence: Option<Store>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Store {
    #[value(alias = "postgresql")]
    Postgres,
}

impl FenceArg {
    /// Reads the settings of the database. Call it before the wait for the lock, so that the user sees a mistake at once.
    pub(crate) fn prepare(&self) -> Result<Option<Fencing>, DatabaseError> {
        let Some(Store::Postgres) = self.fence else { return Ok(None) };
        let settings = Settings::from_environment()?;
        if settings.has_own_options {
            return Err(DatabaseError::usage(
                "DATABASE_URL or the service has its own `options`, so drivers would ignore the token in PGOPTIONS; move these options to PGOPTIONS",
            ));
        }
        let watching = Arc::new(Semaphore::new(1));
        Ok(Some(Fencing { settings, claiming: Semaphore::new(CLAIMS_AT_ONCE), watching }))
    }
}

pub(crate) async fn cluster_id(client: &palisade_client::Client) -> Result<String, CallError> {
    Ok(client.status(true).await?.cluster_id)
}

pub(crate) struct HeldSlot {
    pub(crate) lock: String,
    pub(crate) slot: u32,
    pub(crate) token: u64,
}

impl HeldSlot {
    pub(crate) fn of(guard: &LockGuard) -> Self {
        Self { lock: guard.lock().to_string(), slot: guard.slot().0, token: guard.token().get() }
    }

    /// Returns the form that `palisade_holds` parses.
    fn encode(&self, cluster: &str) -> String {
        let lock: String = self.lock.bytes().map(|byte| format!("{byte:02x}")).collect();
        format!("{cluster}:{}:{}:{lock}", self.slot, self.token)
    }
}

/// Prepares the commands of one process for their writes.
pub(crate) struct Fencing {
    settings: Settings,
    claiming: Semaphore,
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
        let options = format!("{} -c palisade.hold={hold}", self.settings.get("options").unwrap_or_default());
        let options = options.trim_start();
        if options.len() > OPTIONS_BYTES_MAX {
            return Err(DatabaseError::usage(format!(
                "the tokens need {} bytes in PGOPTIONS, but the limit is {OPTIONS_BYTES_MAX}; hold fewer locks or slots",
                options.len()
            )));
        }
        let _turn = self.claiming.acquire().await;
        let db = connect(&self.settings.with_options(options))
            .await
            .map_err(|error| error.advising("08P01", POOLER))?;
        let claimed = tokio::time::timeout(CLAIM_TIMEOUT, claim_in(&db, cluster, held, &hold)).await;
        let late = |_| {
            DatabaseError::new(
                Exit::UNAVAILABLE,
                format!(
                    "PostgreSQL didn't confirm the claim within {CLAIM_TIMEOUT:?}; a synchronous standby may be down"
                ),
            )
        };
        let (name, watched) = claimed.map_err(late)??;
        self.watch(db, watched);
        let mut variables = vec![("PGOPTIONS", options.into()), (HOLD_VARIABLE, hold.into())];
        if variable("PGAPPNAME")?.is_none() {
            variables.push(("PGAPPNAME", name.into()));
        }
        Ok(variables)
    }

    fn watch(&self, db: Client, watched: Watched) {
        let Ok(turn) = self.watching.clone().try_acquire_owned() else { return };
        tokio::spawn(async move {
            if let Err(error) = end_blockers(&db, &watched).await {
                say!("palisade: warning: {error}");
            }
            drop(turn);
        });
    }
}

/// Returns the value of `palisade.hold`. It keeps the other locks of an outer `palisade lock --fence postgres`.
fn hold_setting(cluster: &str, held: &[HeldSlot]) -> Result<String, DatabaseError> {
    let mut holds: Vec<String> = held.iter().map(|slot| slot.encode(cluster)).collect();
    let lock_of = |hold: &str| hold.rsplit(':').next().map(str::to_owned);
    let own: BTreeSet<_> = holds.iter().map(|hold| lock_of(hold)).collect();
    let outer = variable(HOLD_VARIABLE)?.unwrap_or_default();
    let is_hold =
        |hold: &&str| hold.split(':').count() == 4 && hold.chars().all(|c| c.is_ascii_hexdigit() || c == ':');
    holds.extend(
        outer.split(',').filter(is_hold).filter(|hold| !own.contains(&lock_of(hold))).map(String::from),
    );
    Ok(holds.join(","))
}

/// Returns the `application_name` for the command, and the marks that were claimed.
async fn claim_in(
    db: &Client,
    cluster: &str,
    held: &[HeldSlot],
    hold: &str,
) -> Result<(String, Watched), DatabaseError> {
    let sql = "SELECT current_setting('palisade.hold', true), quote_ident(current_user)";
    let session = db.query_typed_one(sql, &[]).await?;
    if session.try_get::<_, Option<&str>>(0)? != Some(hold) {
        return Err(DatabaseError::usage(format!("the token didn't reach the database; {POOLER}")));
    }
    let protected = protected_by(db, cluster, held).await?;
    let mut name = String::new();
    for home in protected.iter().map(|protection| &protection.home).collect::<BTreeSet<_>>() {
        let grant =
            format!("GRANT SELECT, INSERT, UPDATE ON {home}.palisade_marks TO {}", session.get::<_, &str>(1));
        name = raise_marks(db, home, cluster, held).await.map_err(|error| {
            error
                .advising("42501", format_args!("an admin must run: {grant}"))
                .advising("42P01", "the marks are lost, so restore them first")
                .during("claim in PostgreSQL")
        })?;
    }
    for protection in protected.iter().filter(|protection| !protection.gaps.is_empty()) {
        close_gaps(db, protection).await?;
    }
    let locks = held.iter().map(|slot| slot.lock.clone()).collect();
    Ok((name, Watched { home: protected[0].home.clone(), cluster: cluster.to_owned(), locks }))
}

/// Returns the tables that one of the held locks protects. Fails if there is none.
async fn protected_by(
    db: &Client,
    cluster: &str,
    held: &[HeldSlot],
) -> Result<Vec<Protection>, DatabaseError> {
    let mut protected = protections(db).await?;
    protected.retain(|protection| held.iter().any(|slot| protection.rule.locks.contains(&slot.lock)));
    let foreign = protected.first().cloned();
    protected.retain(|protection| protection.rule.cluster == cluster);
    let lock = &held[0].lock;
    let protect = |table: &str| format!("palisade fence protect {table} --lock {lock}");
    if let Some(old) = protected.iter().find(|protection| !protection.knows_connections) {
        let text =
            format!("the functions in the database are too old for --fence; run: {}", protect(&old.table));
        return Err(DatabaseError::usage(text));
    }
    match foreign {
        _ if !protected.is_empty() => Ok(protected),
        Some(Protection { table, rule, .. }) => Err(DatabaseError::usage(format!(
            "{table} is protected for the cluster {}, but {lock} comes from the cluster {cluster}; check your context",
            rule.cluster
        ))),
        None => Err(DatabaseError::new(
            Exit::NOT_FOUND,
            format!("no table of the database is protected by the lock {lock}; run: {}", protect("TABLE")),
        )),
    }
}

/// Returns the `application_name` for the first slot.
async fn raise_marks(
    db: &Client,
    home: &str,
    cluster: &str,
    held: &[HeldSlot],
) -> Result<String, DatabaseError> {
    let sql = format!(
        "SELECT {NAME_START} || {home}.palisade_claim(m.cluster, m.lock, m.slot, $4)
            FROM (SELECT $1 AS cluster, $2 AS lock, $3 AS slot) AS m"
    );
    let mut first = None;
    // Each mark has its own transaction, so that two holders can't deadlock.
    for HeldSlot { lock, slot, token } in held {
        let (slot, token) = (i64::from(*slot), token.cast_signed());
        db.batch_execute(BEGIN_CLAIM).await?;
        let row = db
            .query_typed_one(
                &sql,
                &[(&cluster, Type::TEXT), (lock, Type::TEXT), (&slot, Type::INT8), (&token, Type::INT8)],
            )
            .await?;
        db.batch_execute("COMMIT").await?;
        first.get_or_insert(row.try_get(0)?);
    }
    Ok(first.unwrap_or_default())
}

/// Without an event trigger, a later child table has no triggers. A stale holder could write to it, so it gets them now.
async fn close_gaps(db: &Client, protection: &Protection) -> Result<(), DatabaseError> {
    let Protection { table, rule, gaps, home, .. } = protection;
    let renew = async {
        db.batch_execute("BEGIN READ WRITE; SET LOCAL lock_timeout = '5s'").await?;
        rule.apply(db, home, table).await?;
        Ok::<_, DatabaseError>(db.batch_execute("COMMIT").await?)
    };
    let exit = match protection.is_renewable {
        false => Exit::NO,
        true => match renew.await {
            Ok(()) => return Ok(()),
            Err(error) => error.exit,
        },
    };
    let gaps = gaps.join(", ");
    Err(DatabaseError::new(
        exit,
        format!(
            "the triggers of {gaps} are missing or disabled; run `palisade fence protect` for {table} again"
        ),
    ))
}
