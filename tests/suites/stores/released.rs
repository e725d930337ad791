//! Checks that each adapter opens the high-water marks and the data that earlier releases stored.
//!
//! `tests/suites/compatibility/record.py` runs `write` in a build of a release, and packs its files into
//! `tests/formats/RELEASE/marks.tar.xz`. So add to `write` and `check` for a new adapter, but don't change what they store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{ClusterId, LockName, Slot};
use palisade_core::mode::Mode;
use palisade_core::token::Token;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::adapters::postgres::{self, PostgresMarks};
use palisade_fence::adapters::redis::RedisMarks;
use palisade_fence::adapters::sled::{SledMarks, SledResource};
use palisade_fence::adapters::sqlite::{self, SqliteResource};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::trusted::TrustedToken;
use redis::{Commands, cmd};
use tempfile::TempDir;

use crate::server::{self, Server};

const LOCK: &str = "orders/shard 7/ü";
/// The stored mark of each slot.
const MARKS: [(u32, u64); 2] = [(0, 1_797_491_150_100_041), (1, 1_797_491_150_100_099)];
const DATA: &str = "written by a release";
const REDIS_KEYS: [&str; 2] = ["{orders}:marks", "{orders}:data"];

fn fence<S>(adapter: S) -> Fence<S> {
    let scope = Scope::new(ClusterId([0xa5; 16]), LockName::new(LOCK).unwrap());
    Fence::new(adapter, scope.with_capacity(2))
}

fn holder((slot, token): (u32, u64)) -> impl HeldLock {
    TrustedToken::new(LockName::new(LOCK).unwrap(), Slot(slot), Mode::Exclusive, Token::new(token).unwrap())
}

fn run<R>(work: impl Future<Output = R>) -> R {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn connect_postgres(server: &Server) -> tokio_postgres::Client {
    let settings = format!("host={} user=postgres dbname=postgres", server.folder.path().display());
    let (client, connection) = tokio_postgres::connect(&settings, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

fn connect_redis(server: &Server) -> redis::Connection {
    let socket = server.folder.path().join("redis.sock");
    redis::Client::open(format!("unix://{}", socket.display())).unwrap().get_connection().unwrap()
}

/// Writes through each adapter, and leaves what its store then contains in `folder`.
fn write(folder: &Path) {
    let file = fence(FileResource::create(folder.join("file")).unwrap());
    let sqlite = rusqlite::Connection::open(folder.join("sqlite.db")).unwrap();
    sqlite.execute_batch("CREATE TABLE orders (body TEXT)").unwrap();
    let sqlite = fence(SqliteResource::create(sqlite).unwrap());
    let db = sled::open(folder.join("sled")).unwrap();
    let marks = SledMarks::create(&db, &folder.join("sled")).unwrap();
    let sled = fence(SledResource::new(marks, [db.open_tree("orders").unwrap()]));
    let redis_server = crate::redis::start();
    let mut connection = connect_redis(&redis_server);
    let redis = fence(RedisMarks::create(&mut connection, REDIS_KEYS[0]).unwrap());
    for held in MARKS.map(holder) {
        file.write(&held, |file| file.replace(DATA.as_bytes())).unwrap();
        sqlite.write(&held, |db| Ok(db.execute("INSERT INTO orders VALUES (?1)", [DATA])?)).unwrap();
        sled.write(&held, |trees| Ok(trees[0].insert("body", DATA)?)).unwrap();
        let set = cmd("SET").arg(REDIS_KEYS[1]).arg(DATA).clone();
        redis.run(&mut connection, &held, &REDIS_KEYS[1..], &[set]).unwrap();
    }
    for (number, key) in REDIS_KEYS.iter().enumerate() {
        let dump: Vec<u8> = cmd("DUMP").arg(key).query(&mut connection).unwrap();
        fs::write(folder.join(format!("redis-{number}.dump")), dump).unwrap();
    }

    let postgres_server = server::start_postgres();
    run(async {
        let store = Arc::new(InMemory::new());
        let object = fence(ObjectResource::create(store.clone(), "orders".into()).await.unwrap());
        let mut db = connect_postgres(&postgres_server).await;
        let postgres = fence(PostgresMarks::create(&mut db).await.unwrap());
        for held in MARKS.map(holder) {
            object.update(&held, |_| Ok(Bytes::from(DATA))).await.unwrap();
            let transaction = db.transaction().await.unwrap();
            postgres.admit_in(&transaction, &held).await.unwrap();
            transaction.commit().await.unwrap();
        }
        let bytes = store.get(&"orders".into()).await.unwrap().bytes().await.unwrap();
        fs::write(folder.join("object"), bytes).unwrap();
    });
    let mut dump = Command::new("pg_dump");
    let dump = succeed(dump.args(["--inserts", "-U", "postgres", "-h"]).arg(postgres_server.folder.path()));
    // Lines that start with a backslash are commands for `psql`, and no SQL.
    let sql: Vec<&str> = dump.lines().filter(|line| !line.starts_with('\\')).collect();
    fs::write(folder.join("postgres.sql"), sql.join("\n")).unwrap();
}

/// Checks that the marks are exactly `MARKS`, and that they can still rise.
fn check_marks(store: &str, mut claim: impl FnMut(&dyn HeldLock) -> Result<(), FenceError>) {
    for (slot, mark) in MARKS {
        for (token, is_stale) in [(mark - 1, true), (mark, false), (mark + 1, false), (mark, true)] {
            let result = claim(&holder((slot, token)));
            let is_right = result.as_ref().map_or_else(|error| is_stale && error.is_stale(), |()| !is_stale);
            assert!(is_right, "{store}: slot {slot} has the mark {mark}, and token {token} gave {result:?}");
        }
    }
}

fn check_file(folder: &Path) {
    let file = fence(FileResource::open(folder.join("file")).unwrap());
    assert_eq!(file.adapter().read().unwrap(), DATA.as_bytes());
    check_marks("file", |held| file.claim(held));
}

/// Opens the files of `write` with each adapter. With `upgrades`, it first installs today's SQL, as the pages describe.
fn check(folder: &Path, upgrades: bool) {
    check_file(folder);

    let sqlite = rusqlite::Connection::open(folder.join("sqlite.db")).unwrap();
    if upgrades {
        sqlite.execute_batch(sqlite::UPGRADE).unwrap();
    }
    let sqlite = fence(SqliteResource::open(sqlite).unwrap());
    let body = |db: &rusqlite::Connection| db.query_row("SELECT body FROM orders", [], |row| row.get(0));
    assert_eq!(sqlite.adapter().read::<String>(body).unwrap(), DATA);
    check_marks("SQLite", |held| sqlite.claim(held));

    let db = sled::open(folder.join("sled")).unwrap();
    let marks = SledMarks::open(&db, &folder.join("sled")).unwrap();
    let sled = fence(SledResource::new(marks, [db.open_tree("orders").unwrap()]));
    assert_eq!(sled.adapter().trees()[0].get("body").unwrap().unwrap(), DATA);
    check_marks("sled", |held| sled.claim(held));

    let redis_server = crate::redis::start();
    let mut connection = connect_redis(&redis_server);
    for (number, key) in REDIS_KEYS.iter().enumerate() {
        let dump = fs::read(folder.join(format!("redis-{number}.dump"))).unwrap();
        cmd("RESTORE").arg(key).arg(0).arg(dump).exec(&mut connection).unwrap();
    }
    let redis = fence(RedisMarks::open(&mut connection, REDIS_KEYS[0]).unwrap());
    assert_eq!(connection.get::<_, String>(REDIS_KEYS[1]).unwrap(), DATA);
    check_marks("Redis", |held| redis.run(&mut connection, held, &[], &[]).map(drop));

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let store = Arc::new(InMemory::new());
    runtime.block_on(store.put(&"orders".into(), fs::read(folder.join("object")).unwrap().into())).unwrap();
    let object = fence(runtime.block_on(ObjectResource::open(store, "orders".into())).unwrap());
    assert_eq!(runtime.block_on(object.adapter().read()).unwrap(), DATA);
    check_marks("object", |held| runtime.block_on(object.claim(held)));

    let postgres_server = server::start_postgres();
    let dump = fs::read_to_string(folder.join("postgres.sql")).unwrap();
    runtime.block_on(async { connect_postgres(&postgres_server).await.batch_execute(&dump).await }).unwrap();
    // The dump has changed the search path of its connection.
    let mut db = runtime.block_on(connect_postgres(&postgres_server));
    if upgrades {
        runtime.block_on(db.batch_execute(postgres::SCHEMA)).unwrap();
    }
    let postgres = fence(runtime.block_on(PostgresMarks::open(&db)).unwrap());
    check_marks("PostgreSQL", |held| {
        runtime.block_on(async {
            let transaction = db.transaction().await.unwrap();
            postgres.claim_in(&transaction, held).await?;
            transaction.commit().await.unwrap();
            Ok(())
        })
    });
}

/// Keeps `write` working for the next release. With `PALISADE_WRITE_MARKS`, the files stay in that folder.
#[test]
fn marks_of_this_build_open() {
    let (temporary, copy) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let folder =
        std::env::var_os("PALISADE_WRITE_MARKS").map_or_else(|| temporary.path().into(), PathBuf::from);
    write(&folder);
    succeed(Command::new("cp").arg("-R").arg(folder.join(".")).arg(copy.path()));
    check(copy.path(), false);
}

#[test]
fn marks_of_each_release_open() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/formats")).unwrap();
    let archives = releases.map(|release| release.unwrap().path().join("marks.tar.xz"));
    let archives: Vec<_> = archives.filter(|archive| archive.exists()).collect();
    // `tests/suites/compatibility` compares the archives with the list of releases.
    assert!(archives.len() >= 7, "{archives:?}");
    for (archive, upgrades) in archives.iter().flat_map(|archive| [(archive, false), (archive, true)]) {
        let folder = TempDir::new().unwrap();
        succeed(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder.path()));
        check(folder.path(), upgrades);
    }
}

/// The library of 6f68d71 wrote this file with the same calls as `write`.
#[test]
fn a_fenced_file_of_the_first_release_opens() {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/formats/6f68d71/fenced-file.tar.xz");
    let folder = TempDir::new().unwrap();
    succeed(Command::new("tar").args(["-xf", archive, "-C"]).arg(folder.path()));
    check_file(folder.path());
}
