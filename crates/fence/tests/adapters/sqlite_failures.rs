//! Tests SQLite's settings, values that aren't tokens, and writes outside the checked transaction. 34 is the token of an earlier
//! holder, and 41 that of the next one. The suite `power` shows that the accepted settings survive a power failure.

use palisade_core::ids::LockName;
use palisade_fence::adapters::sqlite::{SCHEMA, SqliteMarks, SqliteResource, UPGRADE};
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use rusqlite::Connection;
use tempfile::TempDir;

use super::folder;

/// A name that needs quoting in SQL.
const LOCK: &str = "it's";

struct Database {
    fence: Fence<SqliteMarks>,
    folder: TempDir,
}

fn scope() -> Scope {
    Scope::new(SigningCluster::new(1).id(), LockName::new(LOCK).unwrap())
}

impl Database {
    fn new() -> Self {
        let folder = folder();
        let db = Connection::open(folder.path().join("db")).unwrap();
        db.execute_batch("CREATE TABLE \"my orders\" AS SELECT '' AS body").unwrap();
        Self { fence: Fence::new(SqliteMarks::create(&db).unwrap(), scope()), folder }
    }

    fn connect(&self, settings: &str) -> Connection {
        let db = Connection::open(self.folder.path().join("db")).unwrap();
        db.execute_batch(settings).unwrap();
        db
    }

    /// Runs `before` in a new transaction, checks the token, runs `after`, and commits.
    fn write(&self, db: &mut Connection, before: &str, token: u64, after: &str) -> Result<(), FenceError> {
        let transaction = db.transaction()?;
        transaction.execute_batch(before)?;
        self.fence.admit_in(&transaction, &SigningCluster::new(1).exclusive(LOCK, token))?;
        transaction.execute_batch(after)?;
        Ok(transaction.commit()?)
    }
}

fn setting(db: &Connection, name: &str) -> String {
    db.query_row(&format!("SELECT CAST({name} AS TEXT) FROM pragma_{name}"), [], |row| row.get(0)).unwrap()
}

#[test]
fn default_settings_are_raised() {
    let database = Database::new();
    let opened = database.connect("");
    SqliteMarks::open(&opened).unwrap();
    assert_eq!([setting(&opened, "synchronous"), setting(&opened, "journal_mode")], ["3", "delete"]);
    // The adapter first sees this connection inside a transaction, where `synchronous` is fixed.
    let mut pooled = database.connect("");
    database.write(&mut pooled, "", 34, "").unwrap();
    assert_eq!([setting(&pooled, "synchronous"), setting(&pooled, "journal_mode")], ["2", "truncate"]);
}

#[test]
fn error_names_the_unsafe_setting() {
    let database = Database::new();
    for (settings, before, named) in [
        ("PRAGMA journal_mode = OFF", "", "journal_mode is OFF"),
        ("PRAGMA journal_mode = MEMORY", "", "journal_mode is MEMORY"),
        ("PRAGMA synchronous = OFF", "", "synchronous is below FULL"),
        ("", "UPDATE \"my orders\" SET body = 'early'", "synchronous is not EXTRA"),
        ("", "COMMIT", "its transaction has already ended"),
    ] {
        let error = database.write(&mut database.connect(settings), before, 34, "").unwrap_err();
        assert!(
            matches!(error, FenceError::Unfit { .. }) && error.to_string().contains(named),
            "{named}: {error}"
        );
    }
}

#[test]
fn settings_of_an_attached_database_are_checked() {
    let database = Database::new();
    let mut db = Connection::open_in_memory().unwrap();
    db.execute("ATTACH ?1 AS other", [database.folder.path().join("db").to_str()]).unwrap();
    database.write(&mut db, "", 34, "").unwrap();
    db.execute_batch("PRAGMA other.synchronous = OFF").unwrap();
    assert!(matches!(database.write(&mut db, "", 34, ""), Err(FenceError::Unfit { .. })));
}

#[test]
fn view_accepts_only_tokens() {
    let db = Database::new();
    let db = db.connect("");
    let admit = |verb: &str, token: &str| {
        db.execute_batch(&format!("{verb} INTO palisade_admit VALUES ('c', 'a', 0, {token})"))
    };
    for verb in ["INSERT", "INSERT OR IGNORE", "REPLACE"] {
        // Drivers for JavaScript send each number as a REAL.
        for token in ["41", "'41'", "41.0"] {
            admit(verb, token).unwrap();
        }
        for token in [
            "NULL",
            "'NaN'",
            "''",
            "'42abc'",
            "'1.7974911501001E+15'",
            "41.5",
            "9e999",
            "0",
            "-1",
            "9007199254740992",
            "x'3432'",
        ] {
            let error = admit(verb, token).expect_err(token).to_string();
            assert!(error.contains("must be a whole number"), "{verb} {token}: {error}");
        }
        assert!(admit(verb, "'34'").unwrap_err().to_string().contains("stale token"));
        assert!(
            db.execute_batch(&format!("{verb} INTO palisade_admit VALUES ('c', 'a', NULL, 34)")).is_err()
        );
    }
}

#[test]
fn upgrade_installs_the_trigger_of_the_schema() {
    assert!(UPGRADE.contains(&SCHEMA[SCHEMA.find("CREATE TRIGGER").unwrap()..]));
}

#[test]
fn protected_table_checks_the_token_after_a_commit() {
    let database = Database::new();
    let (mut old, mut new) = (database.connect(""), database.connect(""));
    for db in [&old, &new] {
        database.fence.protect(db, "my orders").unwrap();
    }
    let writes = [
        "UPDATE \"my orders\" SET body = 'old'",
        "INSERT INTO \"my orders\" VALUES ('old')",
        "DELETE FROM \"my orders\"",
    ];
    assert!(old.execute_batch(writes[0]).is_err(), "this connection has had no token yet");
    database.write(&mut old, "", 34, writes[0]).unwrap();
    database.write(&mut new, "", 41, "UPDATE \"my orders\" SET body = 'new'").unwrap();
    for write in writes {
        assert!(old.execute_batch(write).unwrap_err().to_string().contains("no current token"), "{write}");
    }
    // The mark stays the same here, and the connection must still learn the token.
    database.write(&mut old, "", 41, writes[0]).unwrap();
}

#[test]
fn commit_inside_a_closure_cannot_overwrite_newer_data() {
    let database = Database::new();
    let old = Fence::new(SqliteResource::open(database.connect("")).unwrap(), scope());
    old.protect("my orders").unwrap();
    let late = old.write(&SigningCluster::new(1).exclusive(LOCK, 34), |db| {
        db.execute_batch("COMMIT")?;
        database.write(&mut database.connect(""), "", 41, "UPDATE \"my orders\" SET body = 'new'").unwrap();
        Ok(db.execute_batch("UPDATE \"my orders\" SET body = 'old'")?)
    });
    assert!(late.is_err());
    let body = old
        .adapter()
        .read(|db| db.query_row("SELECT body FROM \"my orders\"", [], |row| row.get::<_, String>(0)));
    assert_eq!(body.unwrap(), "new");
}

#[test]
fn deferred_transactions_wait_for_each_other() {
    let database = Database::new();
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(|| {
                let mut db = database.connect("PRAGMA busy_timeout = 60000");
                (0..100).for_each(|_| {
                    database.write(&mut db, "", 41, "UPDATE \"my orders\" SET body = random()").unwrap()
                });
            });
        }
    });
}
