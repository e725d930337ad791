//! Compiles and tests the code in `docs/fence/adapters`.
//!
//! If a comment says that a page "shows this", the code below the comment appears literally in that page.
//! `tests/tidy/pages.rs` compares the two, so change them together.

use std::sync::Arc;

use bytes::Bytes;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::FenceStore;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::adapters::postgres::PostgresMarks;
use palisade_fence::adapters::redis::RedisMarks;
use palisade_fence::admit::{HighWaterMark, MarkKey, Step};
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use redis::Connection;
use tokio_postgres::{Client, NoTls, Transaction};

use crate::server;

type Failure = Box<dyn std::error::Error>;

const LOCK: &str = "orders/shard-7";
/// The token in the SQL of the pages.
const TOKEN: u64 = 1_797_491_150_100_041;

fn scope(cluster: &SigningCluster) -> Scope {
    Scope::new(cluster.id(), LockName::new(LOCK).unwrap())
}

fn run<R>(work: impl Future<Output = R>) -> R {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

/// Returns the shared server, and a connection to a new schema. The server stops when the last `Arc` is dropped.
async fn database(name: &str) -> (Arc<server::Server>, Client) {
    let server = server::postgres();
    let settings = format!("host={} user=postgres dbname=postgres", server.folder.path().display());
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await.unwrap();
    tokio::spawn(connection);
    client.batch_execute(&format!("CREATE SCHEMA {name}; SET search_path = {name}")).await.unwrap();
    (server, client)
}

// crates/fence/src/adapters/postgres.md shows this.
async fn pay(
    orders: &Fence<PostgresMarks>,
    db: &mut Client,
    held: &impl HeldLock,
    order: i64,
) -> Result<(), Failure> {
    let transaction = db.transaction().await?;
    orders.share_in(&transaction, held).await?; // fails if a newer holder has claimed
    transaction.execute("UPDATE orders SET paid = true WHERE id = $1", &[&order]).await?;
    Ok(transaction.commit().await?)
}

/// Returns all code blocks of a language in a page.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let begin = format!("```{language}\n");
    let blocks = page.split(begin.as_str()).skip(1);
    blocks.filter_map(|rest| rest.split("```").next()).collect()
}

/// The futures of a fence must be `Send` if those of its store are, so that callers can pass them to `tokio::spawn`.
#[test]
fn futures_of_a_fence_can_be_spawned() {
    fn spawnable(work: impl Future + Send) {
        drop(work);
    }

    let cluster = SigningCluster::new(1);
    run(async {
        let (_server, mut db) = database("spawned").await;
        let orders = Fence::new(PostgresMarks::create(&mut db).await.unwrap(), scope(&cluster));
        let held = cluster.exclusive(LOCK, 34);
        spawnable(async {
            let transaction = db.transaction().await?;
            orders.admit_in(&transaction, &held).await?;
            orders.share_in(&transaction, &held).await?;
            Ok::<_, Failure>(transaction.commit().await?)
        });
    });
}

#[test]
fn code_in_postgresql_page_works() {
    let page = include_str!("../../../docs/fence/adapters/postgresql.md");
    let cluster = SigningCluster::new(1);
    run(async {
        let (_server, mut db) = database("page").await;
        let marks = PostgresMarks::create(&mut db).await.unwrap();
        db.batch_execute("CREATE TABLE orders (id bigint, paid boolean); INSERT INTO orders VALUES (7), (8)")
            .await
            .unwrap();
        for block in blocks(page, "sql") {
            db.batch_execute(block).await.unwrap_or_else(|error| panic!("{error}: {block}"));
        }
        let orders = Fence::new(marks, scope(&cluster));
        let stale = pay(&orders, &mut db, &cluster.exclusive(LOCK, TOKEN - 1), 8).await.unwrap_err();
        assert!(stale.downcast_ref::<FenceError>().is_some_and(FenceError::is_stale), "{stale}");
        let next = cluster.exclusive(LOCK, TOKEN + 1);
        let early = pay(&orders, &mut db, &next, 8).await.unwrap_err();
        assert!(matches!(early.downcast_ref(), Some(FenceError::NotClaimed)), "{early}");
        let transaction = db.transaction().await.unwrap();
        orders.claim_in(&transaction, &next).await.unwrap();
        transaction.commit().await.unwrap();
        pay(&orders, &mut db, &next, 8).await.unwrap();
        // The SQL of the page has installed a trigger. It rejects a write without a token check, with the SQLSTATE PF428.
        let unchecked = db.batch_execute("DELETE FROM orders").await.unwrap_err();
        assert_eq!(unchecked.code().unwrap().code(), "PF428");
        let count_stamped = "SELECT count(*) FROM orders WHERE paid AND fencing_token = $1";
        let token = (TOKEN + 1).cast_signed();
        assert_eq!(db.query_one(count_stamped, &[&token]).await.unwrap().get::<_, i64>(0), 1);
    });
}

// crates/fence/src/adapters/mod.md shows this.
/// High-water marks in a table of your own: `CREATE TABLE marks (lock text PRIMARY KEY, mark bigint NOT NULL)`.
struct TableMarks;

impl<'a, 't> FenceStore<&'a Transaction<'t>> for TableMarks {
    type Data<'d> = (); // callers write through their transaction
    type Answer<F: Future> = F; // and await each step

    fn answer<F: Future>(step: F) -> F {
        step
    }

    async fn step<R>(
        &self,
        db: &'a Transaction<'t>,
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut ()) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let failed = |error| FenceError::storage("changing a high-water mark", error);
        let MarkKey { cluster, slot, lock } = &step.key;
        let key = format!("{cluster}/{slot}/{lock}");
        // The row must exist, so that the next statement can lock it until the commit. 0 means that there is no mark yet.
        let insert = "INSERT INTO marks VALUES ($1, 0) ON CONFLICT DO NOTHING";
        db.execute(insert, &[&key]).await.map_err(failed)?;
        let select = "SELECT mark FROM marks WHERE lock = $1 FOR UPDATE";
        let current: i64 = db.query_one(select, &[&key]).await.map_err(failed)?.get(0);
        let damaged = || FenceError::Damaged { store: key.clone(), reason: "it is no token".into() };
        let current = (current != 0).then(|| Token::new(current.cast_unsigned()).ok_or_else(damaged));
        let current = current.transpose()?.map(HighWaterMark);

        let mark = step.next(current)?; // fails if a newer holder has claimed or written
        let number = mark.map_or(0, |HighWaterMark(token)| token.get().cast_signed());
        db.execute("UPDATE marks SET mark = $2 WHERE lock = $1", &[&key, &number]).await.map_err(failed)?;
        write(mark, &mut ())
    }
}

#[test]
fn adapter_in_overview_page_works() {
    let cluster = SigningCluster::new(1);
    run(async {
        let (_server, mut db) = database("own").await;
        db.batch_execute("CREATE TABLE marks (lock text PRIMARY KEY, mark bigint NOT NULL)").await.unwrap();
        let orders = Fence::new(TableMarks, scope(&cluster));
        for (token, is_stale) in [(34, false), (41, false), (41, false), (34, true), (42, false)] {
            let transaction = db.transaction().await.unwrap();
            let admitted = orders.admit_in(&transaction, &cluster.exclusive(LOCK, token)).await;
            assert_eq!(admitted.is_err_and(|error| error.is_stale()), is_stale, "{token}");
            transaction.commit().await.unwrap();
        }
        let transaction = db.transaction().await.unwrap();
        let mark =
            orders.high_water_mark_in(&transaction, &LockName::new(LOCK).unwrap(), Slot(0)).await.unwrap();
        assert_eq!(mark.map(|HighWaterMark(token)| token.get()), Some(42));
    });
}

// crates/fence/src/adapters/redis.md shows this.
fn push(
    orders: &Fence<RedisMarks>,
    redis: &mut Connection,
    held: &impl HeldLock,
    order: &str,
) -> Result<(), FenceError> {
    let push = redis::cmd("RPUSH").arg("{orders}:queue").arg(order).to_owned();
    orders.run(redis, held, &["{orders}:queue"], &[push])?; // fails if a newer holder has claimed or written
    Ok(())
}

#[test]
fn code_in_redis_page_works() {
    let server = crate::redis::start();
    let client =
        redis::Client::open(format!("unix://{}/redis.sock", server.folder.path().display())).unwrap();
    let mut redis = client.get_connection().unwrap();
    // Create the marks in the way that the page describes for other languages.
    for (field, value) in [("version", "palisade-marks 1"), ("durable", "1")] {
        redis::cmd("HSETNX").arg("{orders}:marks").arg(field).arg(value).exec(&mut redis).unwrap();
    }
    let cluster = SigningCluster::new(1);
    let orders = Fence::new(RedisMarks::open_checked(&mut redis, "{orders}:marks").unwrap(), scope(&cluster));
    push(&orders, &mut redis, &cluster.exclusive(LOCK, 41), "one").unwrap();
    assert!(push(&orders, &mut redis, &cluster.exclusive(LOCK, 34), "stale").unwrap_err().is_stale());
}

// crates/fence/src/adapters/object.md shows this.
async fn publish(
    manifest: &Fence<ObjectResource>,
    held: &impl HeldLock,
    segment: &str,
) -> Result<(), FenceError> {
    let append = |data: &Bytes| Ok(Bytes::from([data, segment.as_bytes(), b"\n"].concat()));
    manifest.update(held, append).await // fails if a newer holder has claimed or written
}

#[test]
fn code_in_object_stores_page_works() {
    let cluster = SigningCluster::new(1);
    run(async {
        let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let path = Path::from("manifest");
        let resource = ObjectResource::create(Arc::clone(&store), path.clone()).await.unwrap();
        let manifest = Fence::new(resource, scope(&cluster));
        publish(&manifest, &cluster.exclusive(LOCK, 41), "0004").await.unwrap();
        assert!(publish(&manifest, &cluster.exclusive(LOCK, 34), "0005").await.unwrap_err().is_stale());
        let body = store.get(&path).await.unwrap().bytes().await.unwrap();
        let text = String::from_utf8(body.to_vec()).unwrap();
        assert!(text.starts_with("palisade-object 1 {\"writes\":2,\"write_id\":"), "{text}");
        assert!(text.contains("\"slot\":4294967295,\"mark\":1},{\"cluster\":\"0101"), "{text}");
        assert!(text.ends_with("\"lock\":\"orders/shard-7\",\"slot\":0,\"mark\":41}]}\n0004\n"), "{text}");
    });
}
