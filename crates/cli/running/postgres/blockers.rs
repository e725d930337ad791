//! Ends the sessions of earlier holders that make other sessions wait.
//!
//! A claim ends the transactions that have written. But a frozen program can also lock rows without a write, as in
//! `SELECT … FOR UPDATE`, or hold an advisory lock. The next holder would wait for it forever. Other sessions can't see the token of
//! a connection, so the command also gets it in its `application_name`.

use std::time::Duration;

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::DatabaseError;
use super::inspection::Scope;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The SQL for the `application_name` of a holder, without the token at its end. `m` is its row of the marks.
pub(super) const NAME_START: &str =
    "'palisade:' || to_hex(hashtextextended(concat_ws('/', m.cluster, m.slot, m.lock), 0)) || ':'";

/// Returns when no earlier holder has a session. `home` is the schema of the marks.
pub(super) async fn end_blockers(db: &Client, home: &str, scope: &Scope) -> Result<(), DatabaseError> {
    let sql = format!(
        "SELECT pid, pid IN (SELECT unnest(pg_blocking_pids(waiter.pid)) FROM pg_locks AS waiter WHERE NOT granted)
            FROM pg_stat_activity JOIN {home}.palisade_marks AS m ON {NAME_START} = substring(application_name, '^.*:')
            WHERE datname = current_database() AND m.cluster = $1 AND m.lock = ANY ($2)
                AND substring(application_name, ':([0-9]{{1,16}})$')::bigint < m.mark"
    );
    loop {
        let stale =
            db.query_typed(&sql, &[(&scope.cluster, Type::TEXT), (&scope.locks(), Type::TEXT_ARRAY)]).await?;
        if stale.is_empty() {
            return Ok(());
        }
        for session in stale.iter().filter(|session| session.get(1)) {
            let process: i32 = session.get(0);
            let ended = db.query_typed("SELECT pg_terminate_backend($1)", &[(&process, Type::INT4)]).await;
            ended.map_err(|error| {
                DatabaseError::from(error).during(format_args!(
                    "end the process {process} of an earlier holder, which blocks others"
                ))
            })?;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
