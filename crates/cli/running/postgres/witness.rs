//! Watches the databases of a drill, so that its verdict needn't rest on the exit code of the stale run.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::Fencing;

/// Other sessions see a token only in the name of a connection, and in the advisory locks of a transaction that has written.
const LOOK: &str = "SELECT txid_current_snapshot()::text, ARRAY(SELECT pid FROM pg_stat_activity), ARRAY(
    SELECT pid FROM pg_stat_activity WHERE datname = current_database()
        AND (application_name LIKE '%:' || $1 OR pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')))";
const HAS_COMMITTED: &str = "SELECT EXISTS (
    SELECT FROM (SELECT txid_snapshot_xip($1::txid_snapshot) UNION ALL
        SELECT generate_series(txid_snapshot_xmax($1::txid_snapshot), txid_snapshot_xmax(txid_current_snapshot()) - 1)) AS later(id)
    WHERE txid_status(id) = 'committed')";

/// What the databases show of a stale run.
#[derive(Clone, Copy)]
pub(crate) struct LateWork {
    pub(crate) has_rejected: bool,
    /// A session of the run was ended while the run was frozen.
    pub(crate) has_ended_session: bool,
    /// Whether anybody has committed a write in these servers since the run continued. `None` if that is unknown.
    pub(crate) has_committed: Option<bool>,
}

pub(crate) struct Witness<'a> {
    fencing: &'a Fencing,
    token: u64,
    /// One look at each database. `None` if it didn't respond.
    at_freeze: Vec<Option<Look>>,
    at_continuation: Vec<Option<Look>>,
}

struct Look {
    snapshot: String,
    sessions: Vec<i32>,
    sessions_of_run: Vec<i32>,
}

impl<'a> Witness<'a> {
    /// Call it when the run with this token is frozen, and before the next holder claims.
    pub(crate) async fn of_frozen(fencing: &'a Fencing, token: u64) -> Self {
        let at_freeze = fencing.visit(async |db, _, _| look(db, token).await).await;
        Self { fencing, token, at_freeze, at_continuation: Vec::new() }
    }

    pub(crate) async fn before_continuing(&mut self) {
        self.at_continuation = self.fencing.visit(async |db, _, _| look(db, self.token).await).await;
    }

    /// Call it instead of [`Fencing::finish`], when the run has ended.
    pub(crate) async fn finish(self) -> LateWork {
        let commits = self.fencing.visit(async |db, _, number| {
            let Some(Some(before)) = self.at_continuation.get(number) else { return Ok(None) };
            Ok(Some(db.query_typed_one(HAS_COMMITTED, &[(&before.snapshot, Type::TEXT)]).await?.try_get(0)?))
        });
        let commits: Option<Vec<bool>> = commits.await.into_iter().map(Option::flatten).collect();
        let has_ended_session = self.at_freeze.iter().zip(&self.at_continuation).any(|looks| match looks {
            (Some(before), Some(after)) => {
                before.sessions_of_run.iter().any(|id| !after.sessions.contains(id))
            }
            _ => false,
        });
        LateWork {
            has_rejected: self.fencing.finish_drill().await.contains(&self.token),
            has_ended_session,
            has_committed: commits.map(|commits| commits.contains(&true)),
        }
    }
}

async fn look(db: &Client, token: u64) -> anyhow::Result<Look> {
    let row = db.query_typed_one(LOOK, &[(&token.to_string(), Type::TEXT)]).await?;
    Ok(Look { snapshot: row.try_get(0)?, sessions: row.try_get(1)?, sessions_of_run: row.try_get(2)? })
}
