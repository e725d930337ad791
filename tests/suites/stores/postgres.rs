//! Tests the adapter for PostgreSQL and its SQL functions. The functions fail with their own SQLSTATE: `PF412` for a
//! stale token, `PF428` for a write without a token check, and `PF400` for a number that isn't a token.
//!
//! In the tests, 34 is the token of an earlier holder, and 41 that of the next one. "Mark" is short for high-water mark.

mod failures;

use std::error::Error as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::postgres::PostgresMarks;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Floor, Scope};
use palisade_fence::verifier::SignedFloor;
use tokio::runtime::Runtime;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, IsolationLevel, NoTls, Transaction};

use crate::random_runs;
use crate::server::{self, Server};

/// Number of connections per `FencedLines`. The threads of a test share them.
const CLIENTS: usize = 8;
/// `orders` is the resource of most tests. `stamped` is for the trigger `palisade_stamp`, which stores the token in each row.
const TABLES: &str = "CREATE TABLE orders (id bigserial PRIMARY KEY, line text NOT NULL);
    CREATE TABLE stamped (line text NOT NULL, fencing_token bigint);";

/// The subject of the conformance tests: the table `orders` in its own schema.
struct FencedLines {
    fence: Fence<PostgresMarks>,
    scope: Scope,
    schema: String,
    /// Must be declared before `runtime`, because the connections have to be dropped first.
    clients: Vec<Mutex<Client>>,
    /// Counts the calls of `run`, which uses the connections in turn.
    next: AtomicUsize,
    runtime: Runtime,
    server: Arc<Server>,
}

async fn connect(socket: &Path, schema: &str) -> Client {
    let settings = format!("host={} user=postgres dbname=postgres", socket.display());
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
        .batch_execute(&format!("CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}"))
        .await
        .unwrap();
    client
}

fn new_subject(scope: Scope) -> FencedLines {
    static SCHEMAS: AtomicU64 = AtomicU64::new(0);
    let server = server::postgres();
    let schema = format!("s{}", SCHEMAS.fetch_add(1, Ordering::Relaxed));
    FencedLines::open(server, schema, scope, true)
}

impl FencedLines {
    /// Connects to a schema. If `is_new`, also creates the high-water marks, the tables and the triggers.
    fn open(server: Arc<Server>, schema: String, scope: Scope, is_new: bool) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let (fence, clients) = runtime.block_on(async {
            let socket = server.folder.path();
            let mut client = connect(socket, &schema).await;
            let marks = if is_new {
                let marks = PostgresMarks::create(&mut client).await.unwrap();
                client.batch_execute(TABLES).await.unwrap();
                client.batch_execute(&triggers_sql()).await.unwrap();
                marks
            } else {
                PostgresMarks::open(&client).await.unwrap()
            };
            let mut clients = vec![Mutex::new(client)];
            while clients.len() < CLIENTS {
                clients.push(Mutex::new(connect(socket, &schema).await));
            }
            (Fence::new(marks, scope.clone()), clients)
        });
        Self { fence, scope, schema, clients, next: AtomicUsize::new(0), runtime, server }
    }

    fn run<R>(&self, work: impl AsyncFnOnce(&mut Client) -> R) -> R {
        let next = self.next.fetch_add(1, Ordering::Relaxed) % CLIENTS;
        let mut client = self.clients[next].lock().unwrap_or_else(PoisonError::into_inner);
        self.runtime.block_on(work(&mut client))
    }

    /// Runs `work` in a new transaction, and commits it if `work` succeeds.
    ///
    /// A holder that has waited for a second ends the sessions with lower tokens, and on a busy machine one flush can take that
    /// long. So this function does what an application would: it repeats such a transaction on a new connection.
    fn in_transaction<R>(
        &self,
        work: impl AsyncFn(&Transaction<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        self.run(async |client| {
            loop {
                if let Some(result) = unless_session_ends(client, &work).await {
                    return result;
                }
                *client = connect(self.server.folder.path(), &self.schema).await;
            }
        })
    }

    fn sql(&self, sql: &str) -> Result<(), tokio_postgres::Error> {
        self.run(async |client| client.batch_execute(sql).await)
    }

    /// Runs a script that must fail, and returns its SQLSTATE.
    fn sql_state(&self, sql: &str) -> String {
        self.run(async |client| {
            let error = client.batch_execute(sql).await.unwrap_err();
            client.batch_execute("ROLLBACK").await.unwrap();
            error.code().unwrap().code().to_owned()
        })
    }
}

/// Runs a transaction. Returns `None` if the server has ended the session instead of committing it.
async fn unless_session_ends<R>(
    client: &mut Client,
    work: &impl AsyncFn(&Transaction<'_>) -> Result<R, FenceError>,
) -> Option<Result<R, FenceError>> {
    let transaction = client.transaction().await.ok()?;
    let result = match work(&transaction).await {
        Ok(done) => transaction.commit().await.map(|()| done).map_err(FenceError::effect),
        Err(error) => Err(error),
    };
    let cause =
        result.as_ref().err().and_then(|error| error.source()?.downcast_ref::<tokio_postgres::Error>());
    let has_ended =
        cause.is_some_and(|cause| cause.is_closed() || cause.code() == Some(&SqlState::ADMIN_SHUTDOWN));
    (!has_ended).then_some(result)
}

/// Returns SQL for triggers that reject each write without a token check. The trigger of `orders` lists all locks that the
/// conformance tests use.
fn triggers_sql() -> String {
    let cluster = SigningCluster::new(1).id();
    format!(
        "CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON orders FOR EACH STATEMENT
         EXECUTE FUNCTION palisade_require('{cluster}', 'a', 'runs/one', 'orders/shard-7', 'orders/shard-8', 'orders/shard-70');
         CREATE TRIGGER stamped BEFORE INSERT OR UPDATE OR DELETE ON stamped FOR EACH ROW
         EXECUTE FUNCTION palisade_stamp('{cluster}', 'a')"
    )
}

const INSERT: &str = "INSERT INTO orders (line) VALUES ($1)";

impl Subject for FencedLines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.in_transaction(async |transaction| self.fence.claim_in(transaction, held).await)
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.in_transaction(async |transaction| {
            self.fence.admit_in(transaction, held).await?;
            transaction.execute(INSERT, &[&line]).await.map(drop).map_err(FenceError::effect)
        })
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.in_transaction(async |transaction| self.fence.raise_to_floor_in(transaction, floor).await)
    }

    fn lines(&self) -> Vec<String> {
        let rows =
            self.run(async |client| client.query("SELECT line FROM orders ORDER BY id", &[]).await.unwrap());
        rows.iter().map(|row| row.get(0)).collect()
    }

    fn reopen(self) -> Self {
        let Self { server, schema, scope, .. } = self;
        Self::open(server, schema, scope, false)
    }

    /// Disables the triggers, as an admin of the database can do.
    fn append_without_fence(&self, line: &str) {
        self.run(async |client| {
            client.batch_execute("SET session_replication_role = replica").await.unwrap();
            client.execute(INSERT, &[&line]).await.unwrap();
            client.batch_execute("SET session_replication_role = origin").await.unwrap();
        });
    }

    fn append_without_token(&self, line: &str) -> Option<Result<(), FenceError>> {
        let outcome = self.run(async |client| client.execute(INSERT, &[&line]).await);
        Some(outcome.map(drop).map_err(|error| {
            assert_eq!(error.code().unwrap().code(), "PF428");
            FenceError::NoSequencer
        }))
    }

    fn crash_before_commit(self, held: &dyn HeldLock, line: &str) -> Option<Self> {
        let socket = self.server.folder.path();
        self.run(async |admin| {
            let mut client = connect(socket, &self.schema).await;
            let process: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
            let transaction = client.transaction().await.unwrap();
            self.fence.admit_in(&transaction, held).await.unwrap();
            transaction.execute(INSERT, &[&line]).await.unwrap();
            admin.execute("SELECT pg_terminate_backend($1)", &[&process]).await.unwrap();
            assert!(transaction.commit().await.is_err());
        });
        Some(self.reopen())
    }

    fn lose_marks(self) -> Option<Self> {
        // The first subject of a server has its marks in the schema `palisade`.
        let dropped = self.sql("DROP TABLE palisade_marks");
        dropped.or_else(|_| self.sql("DROP TABLE palisade.palisade_marks CASCADE")).unwrap();
        let opened = self.run(async |client| PostgresMarks::open(client).await.map(drop));
        assert!(matches!(opened, Err(FenceError::NoMarks { .. })), "{opened:?}");
        Some(self)
    }
}

#[test]
fn postgresql_passes_all_scenarios() {
    check(new_subject);
}

#[test]
fn postgresql_passes_random_runs() {
    random_runs("PostgreSQL", new_subject);
}

/// Returns a fake cluster that signs any token, and an empty resource that its lock `a` protects.
fn setup() -> (SigningCluster, FencedLines) {
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    (cluster, new_subject(scope))
}

/// A stale holder checks its token while a newer holder has an open transaction, so it waits for the row of the mark. After the
/// newer holder has committed, the stale check must fail. With READ COMMITTED, the token is rejected at once. With stricter
/// isolation, PostgreSQL reports a serialization failure (`Contended`), and the retry is rejected.
#[test]
fn waiting_stale_transaction_is_rejected_at_each_isolation() {
    for (isolation, must_repeat) in [
        (IsolationLevel::ReadCommitted, false),
        (IsolationLevel::RepeatableRead, true),
        (IsolationLevel::Serializable, true),
    ] {
        let (cluster, subject) = setup();
        let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
        subject.append(&old, "old").unwrap();
        let error = subject.run(async |first| {
            let mut second = connect(subject.server.folder.path(), &subject.schema).await;
            let newer = first.transaction().await.unwrap();
            let older = second.build_transaction().isolation_level(isolation).start().await.unwrap();
            older.execute("SELECT count(*) FROM orders", &[]).await.unwrap();
            subject.fence.admit_in(&newer, &new).await.unwrap();
            newer.execute(INSERT, &[&"new"]).await.unwrap();
            let waiting = subject.fence.admit_in(&older, &old);
            let committing = async {
                // Commit only when the other transaction waits for the row.
                let waits = "SELECT count(*) FROM pg_locks WHERE NOT granted AND locktype = 'transactionid'";
                while newer.query_one(waits, &[]).await.unwrap().get::<_, i64>(0) == 0 {
                    tokio::task::yield_now().await;
                }
                newer.commit().await.unwrap();
            };
            let (result, ()) = tokio::join!(waiting, committing);
            result.unwrap_err()
        });
        assert_eq!(matches!(error, FenceError::Contended { .. }), must_repeat, "{isolation:?}: {error}");
        assert_eq!(error.is_stale(), !must_repeat, "{isolation:?}: {error}");
        assert!(subject.append(&cluster.exclusive("a", 34), "stale").unwrap_err().is_stale());
        assert_eq!(subject.lines(), ["old", "new"]);
    }
}

#[test]
fn sql_interface_and_crate_share_their_marks() {
    let (cluster, subject) = setup();
    let id = cluster.id();
    subject.append(&cluster.exclusive("a", 34), "by the library").unwrap();
    let write = |token: &str| {
        format!(
            "BEGIN; SELECT palisade_admit('{id}', 'a', 0, {token}); INSERT INTO orders (line) VALUES ('by SQL'); COMMIT"
        )
    };
    subject.sql(&write("34")).unwrap();
    assert_eq!(subject.sql_state(&write("33")), "PF412");
    // 9007199254740992 is 2^53, the first number above the highest token.
    for invalid in ["0", "-1", "9007199254740992", "NULL"] {
        assert_eq!(subject.sql_state(&write(invalid)), "PF400", "{invalid}");
    }
    subject.sql(&format!("SELECT palisade_claim('{id}', 'a', 0, 41)")).unwrap();
    assert!(subject.append(&cluster.exclusive("a", 40), "stale").unwrap_err().is_stale());
    // The last argument is a token floor. It rejects the token, although the high-water mark allows it.
    assert_eq!(subject.sql_state(&format!("SELECT palisade_admit('{id}', 'a', 0, 41, 50)")), "PF412");
    // Each slot and each cluster has its own high-water mark.
    subject
        .sql(&format!("SELECT palisade_claim('{id}', 'a', 1, 3); SELECT palisade_claim('other', 'a', 0, 3)"))
        .unwrap();
    assert_eq!(subject.lines(), ["by the library", "by SQL"]);
    let psql = |sql: &str| server::psql(subject.server.folder.path(), sql);
    let marks =
        format!("SELECT mark FROM {}.palisade_marks WHERE cluster = '{id}' AND slot = 0", subject.schema);
    assert_eq!(psql(&marks).unwrap(), "41");
}

#[test]
fn writes_without_a_token_check_are_rejected() {
    let (cluster, subject) = setup();
    let id = cluster.id();
    let admit = format!("SELECT palisade_admit('{id}', 'a', 0, 41)");
    subject
        .sql(&format!("BEGIN; {admit}; INSERT INTO orders (line) VALUES ('one'), ('two'); COMMIT"))
        .unwrap();
    for unchecked in [
        "INSERT INTO orders (line) VALUES ('three')",
        "UPDATE orders SET line = 'three'",
        "DELETE FROM orders",
        "TRUNCATE orders",
        // A claim alone doesn't allow writes.
        &format!("BEGIN; SELECT palisade_claim('{id}', 'a', 0, 41); DELETE FROM orders; COMMIT"),
        // The token belongs to another lock.
        &format!("BEGIN; SELECT palisade_admit('{id}', 'other', 0, 41); DELETE FROM orders; COMMIT"),
        // The check was rolled back.
        &format!("BEGIN; SAVEPOINT s; {admit}; ROLLBACK TO s; DELETE FROM orders; COMMIT"),
    ] {
        assert_eq!(subject.sql_state(unchecked), "PF428", "{unchecked}");
    }
    // If the savepoint is released instead of rolled back, its check counts for the rest of the transaction.
    subject
        .sql(&format!("BEGIN; SAVEPOINT s; {admit}; RELEASE s; UPDATE orders SET line = line; COMMIT"))
        .unwrap();
    assert_eq!(subject.lines(), ["one", "two"]);
}

/// `palisade_stamp` stores the token of the writer in each row, and rejects later changes of that row with a lower token.
#[test]
fn stamped_rows_reject_tokens_below_their_own() {
    let (cluster, subject) = setup();
    let id = cluster.id();
    let admit = |token: u64| format!("BEGIN; SELECT palisade_admit('{id}', 'a', 0, {token})");
    assert_eq!(subject.sql_state("INSERT INTO stamped VALUES ('x')"), "PF428");
    // The trigger replaces the 7 by the token of the transaction.
    subject.sql(&format!("{}; INSERT INTO stamped VALUES ('x', 7); COMMIT", admit(41))).unwrap();
    let stamp = |subject: &FencedLines| -> i64 {
        subject.run(async |client| {
            client.query_one("SELECT fencing_token FROM stamped", &[]).await.unwrap().get(0)
        })
    };
    assert_eq!(stamp(&subject), 41);
    // Even if the high-water mark is reset too low, the rows still have their token.
    subject.sql("UPDATE palisade_marks SET mark = 1").unwrap();
    for change in ["UPDATE stamped SET line = 'stale'", "DELETE FROM stamped"] {
        assert_eq!(subject.sql_state(&format!("{}; {change}; COMMIT", admit(34))), "PF412", "{change}");
    }
    subject.sql(&format!("{}; UPDATE stamped SET line = 'y'; COMMIT", admit(42))).unwrap();
    assert_eq!(stamp(&subject), 42);
}

/// With `synchronous_commit = off`, a crash of PostgreSQL could undo a raised mark. So the adapter refuses to work in such a
/// database session.
#[test]
fn session_without_durable_commits_is_rejected() {
    let (cluster, subject) = setup();
    let result = subject.in_transaction(async |transaction| {
        transaction.batch_execute("SET LOCAL synchronous_commit = off").await.unwrap();
        subject.fence.claim_in(transaction, &cluster.exclusive("a", 34)).await
    });
    assert!(matches!(result, Err(FenceError::Unfit { .. })), "{result:?}");
}

#[test]
fn floor_rejects_a_token_and_mark_can_be_reset() {
    let (cluster, subject) = setup();
    let lock = LockName::new("a").unwrap();
    let mark = |number| Token::new(number).map(HighWaterMark);
    let below_floor = subject.in_transaction(async |transaction| {
        let marks = PostgresMarks::open(transaction).await.unwrap();
        let fence = Fence::new(marks, subject.scope.clone())
            .with_floors(|_, _| Floor::Known(Token::new(41).unwrap()));
        fence.claim_in(transaction, &cluster.exclusive("a", 34)).await
    });
    assert!(
        matches!(below_floor, Err(FenceError::Stale { lowest_accepted, .. }) if lowest_accepted.get() == 41),
        "{below_floor:?}"
    );
    // The highest possible token locks out all holders, until the mark is reset.
    subject.claim(&cluster.exclusive("a", palisade_core::limits::TOKEN_MAX)).unwrap();
    assert!(subject.append(&cluster.exclusive("a", 34), "locked out").unwrap_err().is_stale());
    let reset = |mark| {
        let reset = subject.in_transaction(async |transaction| {
            subject.fence.reset_high_water_mark_in(transaction, &lock, Slot(0), mark).await
        });
        assert_eq!(reset.unwrap(), mark);
        let read = subject.in_transaction(async |transaction| {
            subject.fence.high_water_mark_in(transaction, &lock, Slot(0)).await
        });
        assert_eq!(read.unwrap(), mark);
    };
    reset(mark(34));
    subject.append(&cluster.exclusive("a", 34), "current holder").unwrap();
    reset(None);
}

#[test]
fn marks_survive_a_server_crash() {
    let server = Arc::new(server::start_postgres());
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    let subject = FencedLines::open(Arc::clone(&server), "s".to_owned(), scope, true);
    let again = subject.run(async |client| PostgresMarks::create(client).await.map(drop));
    assert!(matches!(again, Err(FenceError::MarksExist { .. })), "{again:?}");
    subject.append(&cluster.exclusive("a", 34), "before").unwrap();
    subject.claim(&cluster.exclusive("a", 41)).unwrap();
    server.crash_and_start();
    let subject = subject.reopen();
    assert!(subject.append(&cluster.exclusive("a", 40), "stale").unwrap_err().is_stale());
    subject.append(&cluster.exclusive("a", 41), "after").unwrap();
    assert_eq!(subject.lines(), ["before", "after"]);
}
