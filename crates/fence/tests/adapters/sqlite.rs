//! Tests the adapter for SQLite. Each write adds a row to the table `orders`.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::sqlite::{SqliteMarks, SqliteResource};
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check, concurrent_setup, large_values};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::stats::Counts;
use palisade_fence::verifier::SignedFloor;
use rusqlite::{Connection, TransactionBehavior};
use tempfile::TempDir;

use super::{LARGE_BYTES, folder, random_runs};

const TABLE: &str = "CREATE TABLE orders (id INTEGER PRIMARY KEY, line TEXT NOT NULL)";
const INSERT: &str = "INSERT INTO orders (line) VALUES (?1)";

/// The resource for the conformance tests.
struct Lines {
    fence: Fence<SqliteResource>,
    scope: Scope,
    path: PathBuf,
    /// `None` if the test owns the folder.
    _folder: Option<TempDir>,
}

fn connect(path: &std::path::Path) -> Connection {
    let connection = Connection::open(path).unwrap();
    connection.busy_timeout(Duration::from_secs(30)).unwrap();
    connection
}

fn lines(scope: Scope) -> Lines {
    let folder = folder();
    let path = folder.path().join("orders.db");
    let connection = connect(&path);
    connection.execute_batch(&format!("PRAGMA journal_mode = WAL; {TABLE};")).unwrap();
    let fence = Fence::new(SqliteResource::create(connection).unwrap(), scope.clone());
    Lines { fence, scope, path, _folder: Some(folder) }
}

fn all(connection: &Connection) -> rusqlite::Result<Vec<String>> {
    connection.prepare("SELECT line FROM orders ORDER BY id")?.query_map([], |row| row.get(0))?.collect()
}

impl Subject for Lines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.fence.claim(held)
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.fence.write(held, |transaction| {
            transaction.execute(INSERT, [line])?;
            Ok(())
        })
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.fence.raise_to_floor(floor)
    }

    fn lines(&self) -> Vec<String> {
        self.fence.adapter().read(all).unwrap()
    }

    fn reopen(self) -> Self {
        let resource = SqliteResource::open(connect(&self.path)).unwrap();
        Self { fence: Fence::new(resource, self.scope.clone()), ..self }
    }

    fn append_without_fence(&self, line: &str) {
        connect(&self.path).execute(INSERT, [line]).unwrap();
    }

    fn crash_before_commit(self, held: &dyn HeldLock, line: &str) -> Option<Self> {
        let mut connection = connect(&self.path);
        let marks = Fence::new(SqliteMarks::open(&connection).unwrap(), self.scope.clone());
        let transaction = connection.transaction().unwrap();
        marks.admit_in(&transaction, held).unwrap();
        transaction.execute(INSERT, [line]).unwrap();
        // Don't roll back: if a process dies, its connection just ends.
        std::mem::forget(transaction);
        drop(connection);
        Some(self.reopen())
    }

    fn lose_marks(self) -> Option<Self> {
        connect(&self.path).execute_batch("DROP VIEW palisade_admit; DROP TABLE palisade_marks").unwrap();
        assert!(matches!(SqliteResource::open(connect(&self.path)), Err(FenceError::NoMarks { .. })));
        Some(self)
    }
}

#[test]
fn sqlite_passes_all_scenarios() {
    check(lines);
}

#[test]
fn sqlite_passes_random_runs() {
    random_runs("SQLite", lines);
}

#[test]
fn sqlite_stores_large_values() {
    large_values(&lines, LARGE_BYTES);
}

#[test]
fn workers_can_set_up_sqlite_at_once() {
    for _ in 0..20 {
        let folder = folder();
        let path = folder.path().join("orders.db");
        connect(&path).execute_batch(TABLE).unwrap();
        let lines = |resource, scope: Scope| Lines {
            fence: Fence::new(resource, scope.clone()),
            scope,
            path: path.clone(),
            _folder: None,
        };
        concurrent_setup(
            |scope| Ok(lines(SqliteResource::create(connect(&path))?, scope)),
            |scope| lines(SqliteResource::open(connect(&path)).unwrap(), scope),
        );
    }
}

/// Two fences on the same database: `subject` runs its own transactions, and `fence` uses those of the test.
struct Setup {
    subject: Lines,
    fence: Fence<SqliteMarks>,
    cluster: SigningCluster,
}

fn setup() -> Setup {
    let cluster = SigningCluster::new(1);
    let subject = lines(Scope::new(cluster.id(), LockName::new("a").unwrap()));
    let fence = Fence::new(SqliteMarks::open(&connect(&subject.path)).unwrap(), subject.scope.clone());
    Setup { subject, fence, cluster }
}

#[test]
fn token_raises_the_mark_only_after_the_commit() {
    let Setup { subject, fence, cluster } = setup();
    let mut connection = connect(&subject.path);
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    let lock = LockName::new("a").unwrap();

    let transaction = connection.transaction().unwrap();
    fence.admit_in(&transaction, &new).unwrap();
    transaction.execute(INSERT, ["rolled back"]).unwrap();
    drop(transaction);
    assert_eq!(subject.fence.high_water_mark(&lock, Slot(0)).unwrap(), None);

    let transaction = connection.transaction().unwrap();
    fence.admit_in(&transaction, &old).unwrap();
    transaction.execute(INSERT, ["old"]).unwrap();
    transaction.commit().unwrap();
    let transaction = connection.transaction().unwrap();
    fence.claim_in(&transaction, &new).unwrap();
    transaction.commit().unwrap();
    let transaction = connection.transaction().unwrap();
    assert!(fence.admit_in(&transaction, &old).is_err_and(|error| error.is_stale()));
    drop(transaction);
    assert!(old.check().is_err(), "the holder must know that it was rejected");
    assert_eq!(subject.lines(), ["old"]);
    // The statistics include the write that was rolled back, because its token was accepted.
    let Counts { claimed, written, stale, other, .. } = fence.stats().counts();
    assert_eq!((claimed, written, stale, other), (1, 2, 1, 0));
}

#[test]
fn signed_floor_raises_the_mark_only_after_the_commit() {
    let Setup { subject, fence, cluster } = setup();
    let mut connection = connect(&subject.path);
    let signed = cluster.verifier().floor(&cluster.floor("a", 0, 41)).unwrap();
    let lock = LockName::new("a").unwrap();
    for (commits, mark) in [(false, None), (true, Token::new(41))] {
        let transaction = connection.transaction().unwrap();
        assert_eq!(fence.raise_to_floor_in(&transaction, &signed).unwrap().0.get(), 41);
        if commits {
            transaction.commit().unwrap();
        }
        assert_eq!(subject.fence.high_water_mark(&lock, Slot(0)).unwrap().map(|mark| mark.0), mark);
    }
    subject.append(&cluster.exclusive("a", 52), "after").unwrap();
    let transaction = connection.transaction().unwrap();
    assert_eq!(fence.raise_to_floor_in(&transaction, &signed).unwrap().0.get(), 52);
}

/// The old holder starts a deferred transaction, which takes no lock at first. Its token equals the high-water mark, so
/// `admit_in` has nothing to store. It must still take the write lock. Otherwise, the new holder could claim between the check of
/// the token and the old holder's write.
#[test]
fn other_holders_wait_for_the_commit() {
    let Setup { subject, fence, cluster } = setup();
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    subject.append(&old, "first").unwrap();
    let mut connection = connect(&subject.path);
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Deferred).unwrap();
    fence.admit_in(&transaction, &old).unwrap();

    let impatient = connect(&subject.path);
    impatient.busy_timeout(Duration::ZERO).unwrap();
    let other = Fence::new(SqliteResource::open(impatient).unwrap(), subject.scope.clone());
    assert!(matches!(other.claim(&new), Err(FenceError::Contended { .. })));
    transaction.execute(INSERT, ["second"]).unwrap();
    transaction.commit().unwrap();
    other.claim(&new).unwrap();
    assert!(subject.append(&cluster.exclusive("a", 34), "stale").is_err_and(|error| error.is_stale()));
    assert_eq!(subject.lines(), ["first", "second"]);
}

#[test]
fn failed_write_is_rolled_back_and_the_holder_can_continue() {
    let Setup { subject, cluster, .. } = setup();
    let holder = cluster.exclusive("a", 34);
    let failed = subject.fence.write(&holder, |transaction| {
        transaction.execute(INSERT, ["incomplete"])?;
        transaction.execute("INSERT INTO nowhere VALUES (1)", [])?;
        Ok(())
    });
    assert!(matches!(failed, Err(FenceError::Effect(_))));
    subject.append(&holder, "complete").unwrap();
    assert_eq!(subject.lines(), ["complete"]);
}

#[test]
fn connection_without_durable_commits_is_rejected() {
    let Setup { subject, fence, cluster } = setup();
    let mut connection = connect(&subject.path);
    connection.pragma_update(None, "synchronous", "NORMAL").unwrap();
    let transaction = connection.transaction().unwrap();
    let result = fence.claim_in(&transaction, &cluster.exclusive("a", 34));
    assert!(matches!(result, Err(FenceError::Unfit { .. })), "{result:?}");
}

#[test]
fn creating_marks_twice_fails() {
    let Setup { subject, .. } = setup();
    assert!(matches!(SqliteMarks::create(&connect(&subject.path)), Err(FenceError::MarksExist { .. })));
}

#[test]
fn invalid_mark_rejects_every_token() {
    let Setup { subject, cluster, .. } = setup();
    subject.claim(&cluster.exclusive("a", 34)).unwrap();
    let connection = connect(&subject.path);
    connection.pragma_update(None, "ignore_check_constraints", true).unwrap();
    connection.execute("UPDATE palisade_marks SET mark = -1", []).unwrap();
    let result = subject.claim(&cluster.exclusive("a", 90));
    assert!(matches!(result, Err(FenceError::Damaged { .. })), "{result:?}");
}

/// Programs that use the SQL interface and programs that use this crate respect each other's high-water marks.
#[test]
fn sql_interface_and_crate_share_their_marks() {
    let Setup { subject, cluster, .. } = setup();
    let connection = connect(&subject.path);
    let admit = |token: u64| {
        connection.execute_batch("BEGIN IMMEDIATE").unwrap();
        let admitted = connection.execute(
            "INSERT INTO palisade_admit (cluster, lock, slot, token) VALUES (?1, 'a', 0, ?2)",
            rusqlite::params![cluster.id().to_string(), token.cast_signed()],
        );
        let outcome = admitted.and_then(|_| connection.execute(INSERT, ["by SQL"]));
        connection.execute_batch(if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" }).unwrap();
        outcome.map(drop).map_err(|error| error.to_string())
    };
    subject.append(&cluster.exclusive("a", 34), "by the library").unwrap();
    assert_eq!(admit(33), Err("palisade: stale token".to_owned()));
    assert_eq!(admit(34), Ok(()));
    assert_eq!(admit(41), Ok(()));
    assert!(subject.append(&cluster.exclusive("a", 34), "stale").is_err_and(|error| error.is_stale()));
    assert_eq!(admit(41), Ok(()));
    for invalid in [0, 1 << 53] {
        assert!(admit(invalid).is_err(), "{invalid}");
    }
    assert_eq!(subject.lines(), ["by the library", "by SQL", "by SQL", "by SQL"]);
}

/// A process dies during its transaction. Afterwards, the database has neither its raised high-water mark nor its data.
///
/// For that process, the test runs itself again as a child, with the path of the database in the environment variable `CHILD`.
#[test]
fn transaction_of_a_killed_process_has_no_effect() {
    const CHILD: &str = "PALISADE_TEST_SQLITE_CHILD";
    if let Ok(path) = std::env::var(CHILD) {
        let cluster = SigningCluster::new(1);
        let mut connection = connect(path.as_ref());
        let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
        let fence = Fence::new(SqliteMarks::open(&connection).unwrap(), scope);
        let transaction = connection.transaction().unwrap();
        fence.admit_in(&transaction, &cluster.exclusive("a", 41)).unwrap();
        transaction.execute(INSERT, ["lost"]).unwrap();
        std::process::abort();
    }
    let Setup { subject, cluster, .. } = setup();
    subject.append(&cluster.exclusive("a", 34), "before").unwrap();
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "sqlite::transaction_of_a_killed_process_has_no_effect"])
        .env(CHILD, &subject.path)
        .output()
        .unwrap()
        .status;
    assert!(std::os::unix::process::ExitStatusExt::signal(&status).is_some(), "{status}");
    let subject = subject.reopen();
    assert_eq!(subject.lines(), ["before"]);
    subject.append(&cluster.exclusive("a", 34), "after").unwrap();
    assert_eq!(subject.lines(), ["before", "after"]);
}
