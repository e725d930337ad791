//! Tests the Rust adapter for PostgreSQL with frozen holders, lost responses and concurrent setups. The suite `sql` tests the SQL
//! functions with several roles, partitions and settings.

use std::sync::Arc;

use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::token::Token;
use palisade_fence::adapters::postgres::PostgresMarks;
use palisade_fence::conformance::{SigningCluster, Subject, concurrent_setup, large_values, lost_response};
use palisade_fence::error::FenceError;
use palisade_fence::fence::Scope;

use super::{FencedLines, INSERT, TABLES, connect, new_subject, setup};
use crate::{LARGE_BYTES, relay, server};

#[test]
fn holder_that_freezes_in_its_transaction_cannot_commit() {
    let (cluster, subject) = setup();
    subject.run(async |next| {
        let mut client = connect(subject.server.folder.path(), &subject.schema).await;
        let frozen = client.transaction().await.unwrap();
        subject.fence.admit_in(&frozen, &cluster.exclusive("a", 34)).await.unwrap();
        frozen.execute(INSERT, &[&"old"]).await.unwrap();
        let transaction = next.transaction().await.unwrap();
        // This limit only ends a test that hangs.
        transaction.batch_execute("SET LOCAL statement_timeout = '25s'").await.unwrap();
        subject.fence.admit_in(&transaction, &cluster.exclusive("a", 41)).await.unwrap();
        transaction.execute(INSERT, &[&"new"]).await.unwrap();
        transaction.commit().await.unwrap();
        assert!(frozen.commit().await.is_err());
    });
    assert_eq!(subject.lines(), ["new"]);
}

/// A hold whose predecessor has released the lock.
struct AfterRelease<H>(H);

impl<H: HeldLock> HeldLock for AfterRelease<H> {
    fn issuer(&self) -> Option<&str> {
        self.0.issuer()
    }

    fn lock(&self) -> &LockName {
        self.0.lock()
    }

    fn slot(&self) -> Slot {
        self.0.slot()
    }

    fn mode(&self) -> Mode {
        self.0.mode()
    }

    fn token(&self) -> Token {
        self.0.token()
    }

    fn sequencer(&self) -> Option<&str> {
        self.0.sequencer()
    }

    fn is_after_release(&self) -> bool {
        true
    }

    fn check(&self) -> Result<(), NotHolding> {
        self.0.check()
    }

    fn rejected(&self, lowest_accepted: Token) {
        self.0.rejected(lowest_accepted);
    }
}

#[test]
fn holder_that_has_released_gets_time_to_commit() {
    let (cluster, subject) = setup();
    subject.run(async |next| {
        let mut client = connect(subject.server.folder.path(), &subject.schema).await;
        let released = client.transaction().await.unwrap();
        subject.fence.admit_in(&released, &cluster.exclusive("a", 34)).await.unwrap();
        released.execute(INSERT, &[&"old"]).await.unwrap();
        let transaction = next.transaction().await.unwrap();
        let held = AfterRelease(cluster.exclusive("a", 41));
        let slow_commit = released.batch_execute("SELECT pg_sleep(2); COMMIT");
        let (committed, admitted) = tokio::join!(slow_commit, subject.fence.admit_in(&transaction, &held));
        committed.unwrap();
        admitted.unwrap();
    });
    assert_eq!(subject.lines(), ["old"]);
}

#[test]
fn postgresql_stores_large_values() {
    large_values(&new_subject, LARGE_BYTES);
}

#[test]
fn commit_with_a_lost_response_stays_fenced() {
    lost_response(&new_subject, |subject, held, line| {
        let relay = relay::lose_response_to(&subject.server.folder.path().join(".s.PGSQL.5432"), "COMMIT");
        subject.runtime.block_on(async {
            let mut client = connect(relay.path(), &subject.schema).await;
            let transaction = client.transaction().await.unwrap();
            subject.fence.admit_in(&transaction, held).await?;
            transaction.execute(INSERT, &[&line]).await.unwrap();
            Err(FenceError::storage("committing", transaction.commit().await.unwrap_err()))
        })
    });
}

#[test]
fn workers_can_set_up_postgresql_at_once() {
    let server = server::postgres();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for round in 0..5 {
        let schema = format!("together{round}");
        let connect = || connect(server.folder.path(), &schema);
        runtime.block_on(async { connect().await.batch_execute(TABLES).await }).unwrap();
        let open = |scope| FencedLines::open(Arc::clone(&server), schema.clone(), scope, false);
        let create = |scope| {
            runtime.block_on(async { PostgresMarks::create(&mut connect().await).await }).map(|_| open(scope))
        };
        concurrent_setup(create, open);
    }
}

#[test]
fn errors_name_the_setting_and_the_repair() {
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    let subject = FencedLines::open(Arc::new(server::start_postgres()), "shop".to_owned(), scope, true);
    subject.sql("ALTER TABLE palisade.palisade_marks SET UNLOGGED").unwrap();
    let error = subject.claim(&cluster.exclusive("a", 34)).unwrap_err();
    assert!(matches!(error, FenceError::Unfit { .. }) && error.to_string().contains("UNLOGGED"), "{error}");
    subject.sql("DROP TABLE palisade.palisade_marks CASCADE").unwrap();
    let error = subject.run(async |client| PostgresMarks::create(client).await).unwrap_err();
    assert!(error.to_string().contains("DROP FUNCTION palisade.palisade_raise"), "{error}");
    subject.sql("DROP FUNCTION palisade.palisade_raise").unwrap();
    subject.run(async |client| PostgresMarks::create(client).await).unwrap();
    subject.append(&cluster.exclusive("a", 34), "repaired").unwrap();
}

/// The first commit takes longer than the next holder waits, so that one ends its session.
#[test]
fn a_write_that_the_next_holder_interrupts_is_stale_when_repeated() {
    let (cluster, subject) = super::setup();
    let slow_commit = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW
            WHEN (NEW.line = 'slow') EXECUTE FUNCTION slow()";
    subject.sql(slow_commit).unwrap();
    let sleeps = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query = 'COMMIT'";
    std::thread::scope(|threads| {
        let slow = threads.spawn(|| subject.append(&cluster.exclusive("a", 34), "slow"));
        while server::psql(subject.server.folder.path(), sleeps).as_deref() != Some("1") {
            assert!(!slow.is_finished(), "the commit must be slow");
        }
        subject.append(&cluster.exclusive("a", 41), "next").unwrap();
        let error = slow.join().unwrap().unwrap_err();
        assert!(error.is_stale(), "{error}");
    });
    assert_eq!(subject.lines(), ["next"]);
}
