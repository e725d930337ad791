//! Claims in one database, and writes a hold as the triggers read it.

use std::collections::BTreeSet;

use palisade_client::LockGuard;
use palisade_core::held_lock::HeldLock as _;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::blockers::NAME_START;
use super::inspection::{Scope, check_login, protected_by, repair};
use super::settings::variable;
use super::{DatabaseError, Protection};

pub(super) const HOLD_VARIABLE: &str = "PALISADE_POSTGRES_HOLD";
pub(super) const POOLER: &str =
    "a pooler such as PgBouncer doesn't pass on PGOPTIONS, so connect the job directly to PostgreSQL";
const ASK_STATUS: &str = "`palisade fence status` says how to repair that";
/// The settings of the job must not break our own connection. The server gives up before we do, so that its error is shown.
pub(super) const OWN_SETTINGS: &str =
    "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED READ WRITE;
    SET statement_timeout = 0; SET lock_timeout = '45s'; SET jit = off;
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'";

#[derive(Clone)]
pub(crate) struct HeldSlot {
    pub(crate) lock: String,
    pub(crate) slot: u32,
    pub(crate) token: u64,
    /// Whether the previous holder has released the slot.
    pub(crate) is_after_release: bool,
}

impl HeldSlot {
    pub(crate) fn of(guard: &LockGuard) -> Self {
        Self {
            lock: guard.lock().to_string(),
            slot: guard.slot().0,
            token: guard.token().get(),
            is_after_release: guard.is_after_release(),
        }
    }

    /// Returns the form that `palisade_holds` parses.
    fn encode(&self, cluster: &str) -> String {
        let lock = base16ct::lower::encode_string(self.lock.as_bytes());
        format!("{cluster}:{}:{}:{lock}", self.slot, self.token)
    }
}

/// Returns the value of `palisade.hold`. It keeps the other locks of an outer `palisade lock --fence postgres`.
pub(super) fn hold_setting(cluster: &str, held: &[HeldSlot]) -> Result<String, DatabaseError> {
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

pub(super) struct Claimed {
    /// The `application_name` for the command.
    pub(super) name: String,
    /// The schema of the marks, with its quotes.
    pub(super) home: String,
    pub(super) warnings: Vec<String>,
}

pub(super) async fn claim_in(db: &Client, scope: &Scope, hold: &str) -> Result<Claimed, DatabaseError> {
    let sql = "SELECT current_setting('palisade.hold', true), quote_ident(current_user)";
    let session = db.query_typed_one(sql, &[]).await?;
    if session.try_get::<_, Option<&str>>(0)? != Some(hold) {
        return Err(DatabaseError::usage(format!("the token didn't reach the database; {POOLER}")));
    }
    db.batch_execute(OWN_SETTINGS).await?;
    let protected = protected_by(db, scope).await.map_err(|error| error.advising("42501", ASK_STATUS))?;
    let mut name = String::new();
    for home in protected.iter().map(|protection| &protection.home).collect::<BTreeSet<_>>() {
        let role: &str = session.try_get(1)?;
        let grant =
            format!("an admin must run: GRANT SELECT, INSERT, UPDATE ON {home}.palisade_marks TO {role}");
        name = raise_marks(db, home, &scope.cluster, &scope.held).await.map_err(|error| {
            let is_about_marks = error.to_string().contains("denied for table") || error.to_string().contains("denied for view");
            error
                .advising("42501", if is_about_marks { &grant } else { ASK_STATUS })
                .advising("42P01", "if the high-water marks are lost, restore them first. `palisade fence status` names what is missing")
                .advising("42883", "a function of the fence is lost; run `palisade fence protect`")
                .adding("PF412", "If no newer holder exists, the high-water mark is ahead of the cluster; see `palisade fence status`")
                .during("claim in PostgreSQL")
        })?;
    }
    let mut warnings = repair(db, &protected).await?;
    warnings.extend(check_login(db, &protected).await?);
    Ok(Claimed { name, home: protected[0].home.clone(), warnings })
}

/// A job that has restored a backup has brought old marks back, with which earlier holders could write.
pub(super) async fn claim_again(
    db: &Client,
    scope: &Scope,
    protected: &[Protection],
) -> Result<(), DatabaseError> {
    for home in protected.iter().map(|protection| &protection.home).collect::<BTreeSet<_>>() {
        match raise_marks(db, home, &scope.cluster, &scope.held).await {
            // A later holder has claimed, or is claiming.
            Err(error) if error.is_temporary() => {}
            other => drop(other?),
        }
    }
    Ok(())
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
            FROM (SELECT $1 AS cluster, $2 AS lock, $3 AS slot) AS m,
                set_config('palisade.after_release', CASE WHEN $5 THEN $4::text ELSE '' END, true)"
    );
    let mut first = None;
    // Each mark has its own transaction, so that two holders can't deadlock.
    for HeldSlot { lock, slot, token, is_after_release } in held {
        let (slot, token) = (i64::from(*slot), token.cast_signed());
        let row = db
            .query_typed_one(
                &sql,
                &[
                    (&cluster, Type::TEXT),
                    (lock, Type::TEXT),
                    (&slot, Type::INT8),
                    (&token, Type::INT8),
                    (is_after_release, Type::BOOL),
                ],
            )
            .await?;
        first.get_or_insert(row.try_get(0)?);
    }
    Ok(first.unwrap_or_default())
}
