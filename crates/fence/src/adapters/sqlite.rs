//! Protects data in SQLite. The high-water marks are in a table of the same database.
//!
//! [`SqliteResource`] owns the connection and runs the transactions itself. [`SqliteMarks`] checks tokens in your own transactions.
//! `sqlite.sql`, next to this file, does the same for programs in other languages. SQLite has one writing transaction at a time,
//! so tokens are accepted in the order of the commits. Don't use it on network file systems: SQLite can't rely on their locks.
//!
//! `sqlite/settings.rs` makes sure that commits survive a power failure. `sqlite/commits.rs` refuses unchecked commits.
//!
#![cfg_attr(not(doctest), doc = include_str!("sqlite.md"))]

mod commits;
mod settings;

use std::sync::{Mutex, MutexGuard, Once};
use std::time::Duration;

use palisade_core::ids::Slot;
use palisade_core::token::Token;
use rusqlite::{Connection, ErrorCode, OptionalExtension, Transaction, TransactionBehavior, params};

use self::commits::{Commits, State};
use super::busy::BusyWait;
use super::warning::warn_once;
use super::{FenceStore, now};
use crate::admit::{Act, Change, HighWaterMark, Step};
use crate::error::FenceError;
use crate::fence::{Fence, Scope};

/// The table of high-water marks, and a view with a trigger that admits tokens.
pub const SCHEMA: &str = include_str!("sqlite.sql");
/// Replaces the trigger that `SCHEMA` of an earlier release has created. Only programs that use the view need it.
pub const UPGRADE: &str = include_str!("sqlite_upgrade.sql");
const GUARD: &str = include_str!("sqlite_guard.sql");
/// The name of the store in errors.
const STORE: &str = "the table palisade_marks of the SQLite database";

/// The high-water marks of a database, for transactions of your own. Call `protect` for each connection and table, because a
/// commit or rollback ends the check. Otherwise the first write prints a warning on stderr.
// The private field ensures that only `create` and `open` make this value, so the marks exist.
#[derive(Debug)]
pub struct SqliteMarks(());

impl SqliteMarks {
    /// Starts to fence a database. Fails if it already has high-water marks.
    pub fn create(connection: &Connection) -> Result<Self, FenceError> {
        let creating = |error| failed("creating the table of high-water marks", error);
        // The first check needs no write lock, and the second one notices another worker that was faster.
        let check = || match database_of_marks(connection)? {
            Some(_) => Err(FenceError::MarksExist { store: STORE.to_owned() }),
            None => Ok(()),
        };
        check()?;
        settings::strengthen(connection, "main")?;
        let transaction =
            Transaction::new_unchecked(connection, TransactionBehavior::Immediate).map_err(creating)?;
        check()?;
        transaction.execute_batch(SCHEMA).map_err(creating)?;
        transaction.commit().map_err(creating)?;
        Ok(Self(()))
    }

    /// Opens a database that was fenced before. Fails if the table of high-water marks is missing: without the earlier marks, the
    /// fence would accept stale tokens.
    pub fn open(connection: &Connection) -> Result<Self, FenceError> {
        settings::strengthen(connection, &database_of_marks(connection)?.ok_or_else(no_marks)?)?;
        Ok(Self(()))
    }

    fn apply(&self, transaction: &Connection, step: &Step) -> Result<Option<HighWaterMark>, FenceError> {
        if step.change != Change::Read {
            prepare_to_write(transaction)?;
        }
        let Slot(slot) = step.key.slot;
        let (cluster, lock) = (step.key.cluster.to_string(), step.key.lock.as_str());
        let before: Option<i64> = transaction
            .query_row(
                "SELECT mark FROM palisade_marks WHERE cluster = ?1 AND lock = ?2 AND slot = ?3",
                params![cluster, lock, slot],
                |row| row.get(0),
            )
            .optional()
            .map_err(|error| failed("reading a high-water mark", error))?;
        let token = |mark: i64| u64::try_from(mark).ok().and_then(Token::new).map(HighWaterMark);
        let damaged = || FenceError::Damaged {
            store: STORE.to_owned(),
            reason: "a high-water mark is not a token".to_owned(),
        };
        let before = before.map(|mark| token(mark).ok_or_else(damaged)).transpose()?;
        let mark = step.next(before)?;
        let set = match mark {
            _ if step.change == Change::Read => Ok(0),
            // An unchanged mark is written as well, because the triggers of `protect` learn the token from this statement.
            Some(HighWaterMark(mark)) => transaction.execute(
                "INSERT INTO palisade_marks (cluster, lock, slot, mark) VALUES (?1, ?2, ?3, ?4)
                 ON CONFLICT (cluster, lock, slot) DO UPDATE SET mark = excluded.mark",
                params![cluster, lock, slot, mark.get().cast_signed()],
            ),
            None => transaction.execute(
                "DELETE FROM palisade_marks WHERE cluster = ?1 AND lock = ?2 AND slot = ?3",
                params![cluster, lock, slot],
            ),
        };
        set.map(|_| mark).map_err(|error| failed("changing a high-water mark", error))
    }
}

impl<'a, 'c> FenceStore<&'a Transaction<'c>> for SqliteMarks {
    type Data<'d> = ();
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        transaction: &'a Transaction<'c>,
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut ()) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let mark = self.apply(transaction, step)?;
        if matches!(step.change, Change::Admit { act: Act::Write, .. }) {
            warn_unless_protected(transaction);
        }
        write(mark, &mut ())
    }
}

fn warn_unless_protected(connection: &Connection) {
    static WARNED: Once = Once::new();
    if WARNED.is_completed() || connection.table_exists(Some("temp"), "palisade_admitted").unwrap_or(false) {
        return;
    }
    let warning = "admit_in does not fence statements that follow a commit or rollback of its SQLite transaction; \
                   use SqliteResource, or call protect for each connection and table";
    warn_once(&WARNED, warning);
}

/// A connection and the high-water marks of its database. Threads that share this value take turns. While one of them writes,
/// writers in other processes wait, at most for the busy timeout of their connection.
///
/// If a commit or rollback ends the transaction inside a closure, the later writes of the closure can't commit without a new check.
/// For this, `create` and `open` replace the commit hook and the rollback hook of the connection.
#[derive(Debug)]
pub struct SqliteResource {
    connection: Mutex<Connection>,
    marks: SqliteMarks,
    commits: Commits,
}

impl SqliteResource {
    /// See [`SqliteMarks::create`].
    pub fn create(connection: Connection) -> Result<Self, FenceError> {
        let marks = SqliteMarks::create(&connection)?;
        Self::new(connection, marks)
    }

    /// See [`SqliteMarks::open`].
    pub fn open(connection: Connection) -> Result<Self, FenceError> {
        let marks = SqliteMarks::open(&connection)?;
        Self::new(connection, marks)
    }

    /// Reads without a claim. Use it only if you don't write afterwards.
    pub fn read<R>(&self, read: impl FnOnce(&Connection) -> rusqlite::Result<R>) -> Result<R, FenceError> {
        read(&*self.connection()?).map_err(|error| failed("reading", error))
    }

    fn new(mut connection: Connection, marks: SqliteMarks) -> Result<Self, FenceError> {
        let commits = Commits::install(&mut connection)?;
        Ok(Self { connection: Mutex::new(connection), marks, commits })
    }

    fn connection(&self) -> Result<MutexGuard<'_, Connection>, FenceError> {
        self.connection.lock().map_err(|_| FenceError::Poisoned)
    }
}

impl FenceStore for SqliteResource {
    type Data<'a> = Transaction<'a>;
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        (): (),
        step: &Step,
        write: impl FnMut(Option<HighWaterMark>, &mut Transaction<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let behavior = match step.change {
            Change::Read => TransactionBehavior::Deferred,
            Change::Admit { .. } | Change::Reset(_) => TransactionBehavior::Immediate,
        };
        let mut wait = BusyWait::default();
        loop {
            let connection = self.connection()?;
            let starting = |error| failed("starting a transaction", error);
            if let Some(transaction) = try_begin(&connection, behavior, &wait).map_err(starting)? {
                return self.run(transaction, step, write);
            }
            drop(connection);
            wait.pause();
        }
    }
}

/// Begins a transaction without waiting inside SQLite. Returns `None` if the database is busy and the caller should retry.
fn try_begin<'a>(
    connection: &'a Connection,
    behavior: TransactionBehavior,
    wait: &BusyWait,
) -> rusqlite::Result<Option<Transaction<'a>>> {
    let millis: u32 = connection.pragma_query_value(None, "busy_timeout", |row| row.get(0))?;
    let timeout = Duration::from_millis(millis.into());
    // The application may have its own busy handler, which setting a timeout would remove.
    if timeout.is_zero() {
        return Transaction::new_unchecked(connection, behavior).map(Some);
    }
    connection.busy_timeout(Duration::ZERO)?;
    let begun = Transaction::new_unchecked(connection, behavior);
    connection.busy_timeout(timeout)?;
    let is_busy =
        |error: &rusqlite::Error| error.sqlite_error_code() == Some(rusqlite::ErrorCode::DatabaseBusy);
    match begun {
        Err(error) if is_busy(&error) && wait.is_within(timeout) => Ok(None),
        begun => begun.map(Some),
    }
}

impl SqliteResource {
    fn run<R>(
        &self,
        mut transaction: Transaction<'_>,
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut Transaction<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        // An error drops the transaction, which rolls it back.
        let mark = self.marks.apply(&transaction, step)?;
        let (written, state) = self.commits.watch(|| write(mark, &mut transaction));
        if state == State::Refused {
            return Err(ended_early());
        }
        let written = written?;
        match state {
            State::Open => {}
            // The closure has begun another transaction, which needs its own check.
            State::Committed if !transaction.is_autocommit() => {
                self.marks.apply(&transaction, step)?;
            }
            _ => return Err(ended_early()),
        }
        transaction.commit().map_err(|error| failed("committing", error))?;
        Ok(written)
    }
}

impl Fence<SqliteMarks> {
    /// Makes this connection check its token again at each write to `table`. So a write fails if a newer holder has claimed, even
    /// if it runs outside the checked transaction. Call this once for each connection and table, outside a transaction.
    pub fn protect(&self, connection: &Connection, table: &str) -> Result<(), FenceError> {
        protect(connection, self.scope(), table)
    }
}

impl Fence<SqliteResource> {
    /// Makes each write to `table` check the token again. The closures of `write` are fenced without this call.
    pub fn protect(&self, table: &str) -> Result<(), FenceError> {
        protect(&*self.adapter().connection()?, self.scope(), table)
    }
}

fn protect(connection: &Connection, scope: &Scope, table: &str) -> Result<(), FenceError> {
    // SQLite has no parameters for the text of a trigger.
    let name = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let text = |text: &str| format!("'{}'", text.replace('\'', "''"));
    let table_text = text(table);
    let cluster = scope.cluster();
    let add = |lock| {
        format!("INSERT OR IGNORE INTO palisade_protected VALUES ({table_text}, '{cluster}', {lock});")
    };
    let locks: Vec<String> = scope.locks().map(|lock| add(text(lock.as_str()))).collect();
    let triggers = ["INSERT", "UPDATE", "DELETE"].map(|event| {
        format!(
            "CREATE TEMP TRIGGER IF NOT EXISTS {} BEFORE {event} ON {} BEGIN
                SELECT RAISE(ABORT, 'palisade: this connection has no current token')
                    WHERE NOT EXISTS (SELECT 1 FROM palisade_writable WHERE name = {table_text});
            END;",
            name(&format!("palisade {event} {table}")),
            name(table)
        )
    });
    let sql = format!("{GUARD}{}{}", locks.concat(), triggers.concat());
    connection.execute_batch(&sql).map_err(|error| failed(&format!("protecting the table {table}"), error))
}

/// Checks that the transaction is open and will commit durably. Then takes the write lock of the database, so that nobody else can
/// raise the mark.
fn prepare_to_write(transaction: &Connection) -> Result<(), FenceError> {
    // Some errors and a `COMMIT` in a batch end the transaction, although the value still exists.
    if transaction.is_autocommit() {
        let reason =
            "its transaction has already ended, so a newer holder could write before your write".to_owned();
        return Err(FenceError::Unfit { store: "the SQLite connection".to_owned(), reason });
    }
    // This statement changes no row, but it takes the write lock. It must come first: SQLite doesn't wait for that lock in a
    // transaction that has already read.
    let locked = transaction.execute("UPDATE palisade_marks SET mark = mark WHERE FALSE", []);
    locked.map_err(|error| failed("locking the database", error))?;
    settings::require_durable(transaction, &database_of_marks(transaction)?.ok_or_else(no_marks)?)
}

/// Lets a write use `?` on its statements. If one fails, the transaction is rolled back.
impl From<rusqlite::Error> for FenceError {
    fn from(error: rusqlite::Error) -> Self {
        Self::effect(error)
    }
}

/// Returns `main`, or the name of the attached database that has the marks. Each database has its own settings.
fn database_of_marks(connection: &Connection) -> Result<Option<String>, FenceError> {
    for database in settings::databases(connection)? {
        // `Connection::table_exists` would use a cached schema, and miss a table that another connection has just created.
        let mut exists = false;
        let listed = connection.pragma(Some(&database), "table_info", "palisade_marks", |_| {
            exists = true;
            Ok(())
        });
        listed.map_err(|error| failed("looking for the table of high-water marks", error))?;
        if exists {
            return Ok(Some(database));
        }
    }
    Ok(None)
}

fn ended_early() -> FenceError {
    let reason = "the checked transaction has ended inside the closure, so later writes were rolled back; \
                  remove COMMIT and ROLLBACK from the closure, and return its errors";
    FenceError::storage("committing in SQLite", reason)
}

fn no_marks() -> FenceError {
    FenceError::NoMarks { store: STORE.to_owned() }
}

fn failed(what: &str, error: rusqlite::Error) -> FenceError {
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
            FenceError::Contended { store: "the SQLite database".to_owned() }
        }
        Some(_) | None => FenceError::storage(format!("{what} in SQLite"), error),
    }
}
