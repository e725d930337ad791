//! Tests closures and transactions that end the checked transaction early. 34 is the token of an earlier holder, and 41 that of
//! the next one.

use std::path::Path;
use std::process::Command;

use palisade_core::ids::LockName;
use palisade_fence::adapters::sqlite::{SqliteMarks, SqliteResource};
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use rusqlite::Connection;
use tempfile::TempDir;

use super::folder;

const TABLE: &str = "CREATE TABLE orders (body TEXT NOT NULL); INSERT INTO orders VALUES ('first')";
const WRITE_OLD: &str = "UPDATE orders SET body = 'old'";
const WRITE_NEW: &str = "UPDATE orders SET body = 'new'";
const FAIL_AND_ROLL_BACK: &str = "INSERT OR ROLLBACK INTO orders VALUES (NULL)";

fn scope() -> Scope {
    Scope::new(SigningCluster::new(1).id(), LockName::new("a").unwrap())
}

fn connect(folder: &Path) -> Connection {
    Connection::open(folder.join("db")).unwrap()
}

fn database() -> TempDir {
    let folder = folder();
    let db = connect(folder.path());
    db.execute_batch(TABLE).unwrap();
    SqliteMarks::create(&db).unwrap();
    folder
}

fn open(folder: &TempDir) -> Fence<SqliteResource> {
    Fence::new(SqliteResource::open(connect(folder.path())).unwrap(), scope())
}

fn write(fence: &Fence<SqliteResource>, token: u64, sql: &str) -> Result<(), FenceError> {
    fence.write(&SigningCluster::new(1).exclusive("a", token), |db| Ok(db.execute_batch(sql)?))
}

fn bodies(folder: &TempDir) -> String {
    connect(folder.path()).query_row("SELECT group_concat(body) FROM orders", [], |row| row.get(0)).unwrap()
}

#[test]
fn closure_cannot_write_after_its_transaction_has_ended() {
    let late_writes = [
        WRITE_OLD,
        "DROP TABLE orders",
        "ALTER TABLE orders RENAME TO other",
        "BEGIN; DELETE FROM orders",
        "BEGIN; DELETE FROM orders; COMMIT",
        "SAVEPOINT late; INSERT INTO orders VALUES ('old'); RELEASE late",
    ];
    for end in ["COMMIT", "ROLLBACK", FAIL_AND_ROLL_BACK] {
        for late_write in late_writes {
            let folder = database();
            let old = open(&folder);
            let late = old.write(&SigningCluster::new(1).exclusive("a", 34), |db| {
                // The program ignores both errors.
                let _ = db.execute_batch(end);
                write(&open(&folder), 41, WRITE_NEW).unwrap();
                let _ = db.execute_batch(late_write);
                Ok(())
            });
            assert!(late.is_err(), "{end}; {late_write}");
            assert_eq!(bodies(&folder), "new", "{end}; {late_write}");
            // The connection stays usable.
            write(&old, 52, WRITE_OLD).unwrap();
        }
    }
}

#[test]
fn error_says_that_the_closure_ended_its_transaction() {
    let folder = database();
    let error = write(&open(&folder), 34, &format!("COMMIT; {WRITE_OLD}")).unwrap_err();
    assert!(format!("{error:?}").contains("the checked transaction has ended"), "{error:?}");
    let error = write(&open(&folder), 34, FAIL_AND_ROLL_BACK).unwrap_err();
    assert!(matches!(error, FenceError::Effect(_)), "{error:?}");
}

#[test]
fn current_holder_can_use_savepoints_and_begin_again() {
    let folder = database();
    let fence = open(&folder);
    write(&fence, 34, &format!("{WRITE_OLD}; SAVEPOINT s; DELETE FROM orders; ROLLBACK TO s")).unwrap();
    assert_eq!(bodies(&folder), "old");
    write(&fence, 34, &format!("COMMIT; BEGIN; {WRITE_NEW}")).unwrap();
    assert_eq!(bodies(&folder), "new");
}

#[test]
fn current_token_of_another_lock_hides_no_stale_one() {
    let folder = database();
    let cluster = SigningCluster::new(1);
    let mut db = connect(folder.path());
    let old = Fence::new(SqliteMarks::open(&db).unwrap(), scope().with_lock(LockName::new("b").unwrap()));
    old.protect(&db, "orders").unwrap();
    for lock in ["b", "a"] {
        let transaction = db.transaction().unwrap();
        old.admit_in(&transaction, &cluster.exclusive(lock, 34)).unwrap();
        transaction.commit().unwrap();
    }
    write(&open(&folder), 41, WRITE_NEW).unwrap();
    assert!(db.execute_batch(WRITE_OLD).unwrap_err().to_string().contains("no current token"));
}

/// The test runs itself again as a child, because the warning appears once in a process.
#[test]
fn own_transaction_without_protect_warns_once() {
    const CHILD: &str = "PALISADE_TEST_SQLITE_PROTECT";
    if let Ok(protects) = std::env::var(CHILD) {
        return admit_twice(protects == "yes");
    }
    for (protects, warnings) in [("no", 1), ("yes", 0)] {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "sqlite_commits::own_transaction_without_protect_warns_once"])
            .env(CHILD, protects)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).matches("warning").count(), warnings);
    }
}

fn admit_twice(protects: bool) {
    let folder = database();
    let mut db = connect(folder.path());
    let fence = Fence::new(SqliteMarks::open(&db).unwrap(), scope());
    if protects {
        fence.protect(&db, "orders").unwrap();
    }
    let transaction = db.transaction().unwrap();
    for _ in 0..2 {
        fence.admit_in(&transaction, &SigningCluster::new(1).exclusive("a", 34)).unwrap();
    }
}
