//! Writes through one fence adapter for the suite `power`. `writer.py` does the same for the Python client.
//!
//! Usage: `power-writer ADAPTER FOLDER create|open`
//!
//! It reads one order for each line of stdin, and prints the result when the adapter has returned:
//!
//! - `claim TOKEN` and `write TOKEN NUMBER BYTES` print `done` or `stale`. A write adds the record `NUMBER:xxx…`.
//! - `list` prints `NUMBER:BYTES` for each record.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

use std::io::stdin;
use std::path::Path;

use palisade_fence::adapters::file::FileResource;
use palisade_fence::adapters::sled::{SledMarks, SledResource};
use palisade_fence::adapters::sqlite::{SqliteMarks, SqliteResource};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::trusted::TrustedToken;
use palisade_fence::{ClusterId, LockName, Token};
use rusqlite::Connection;

fn fence<S>(adapter: Result<S, FenceError>) -> Fence<S> {
    Fence::new(adapter.unwrap(), Scope::new(ClusterId([1; 16]), LockName::new("orders").unwrap()))
}

/// Follows the orders. `write` gets no record for a claim.
fn serve(
    write: impl Fn(&TrustedToken, Option<&str>) -> Result<(), FenceError>,
    list: impl Fn() -> Vec<String>,
) {
    println!("ready");
    for line in stdin().lines().map(Result::unwrap) {
        let words: Vec<&str> = line.split(' ').collect();
        if words == ["list"] {
            let summary = |record: String| {
                record.split_once(':').map(|(number, rest)| format!("{number}:{}", rest.matches('x').count()))
            };
            println!("{}", list().into_iter().filter_map(summary).collect::<Vec<_>>().join(" "));
            continue;
        }
        let held = TrustedToken::exclusive(
            LockName::new("orders").unwrap(),
            Token::new(words[1].parse().unwrap()).unwrap(),
        );
        let record = words.get(3).map(|bytes| format!("{}:{}", words[2], "x".repeat(bytes.parse().unwrap())));
        match write(&held, record.as_deref()) {
            Ok(()) => println!("done"),
            Err(error) if error.is_stale() => println!("stale"),
            Err(error) => println!("{error}"),
        }
    }
}

fn file(folder: &Path, is_new: bool, appends: bool) {
    let path = folder.join("orders");
    let orders = fence(if is_new { FileResource::create(path) } else { FileResource::open(path) });
    let write = |held: &TrustedToken, record: Option<&str>| match record
        .map(|record| format!("\n{record}").into_bytes())
    {
        None => orders.claim(held),
        Some(line) if appends => orders.write(held, |file| file.append(&line)),
        Some(line) => orders.write(held, |file| file.replace(&[file.read()?, line].concat())),
    };
    serve(write, || {
        String::from_utf8_lossy(&orders.adapter().read().unwrap()).lines().map(str::to_owned).collect()
    });
}

/// Uses SQLite's default settings. `own` is for `SqliteResource`. Otherwise each transaction has a new connection, as in a pool.
fn sqlite(folder: &Path, is_new: bool, journal: &str, own: bool) {
    const INSERT: &str = "INSERT INTO orders VALUES (?1)";
    let connect = || Connection::open(folder.join("orders.db")).unwrap();
    if is_new {
        connect()
            .execute_batch(&format!("PRAGMA journal_mode = {journal}; CREATE TABLE orders (record TEXT)"))
            .unwrap();
        SqliteMarks::create(&connect()).unwrap();
    }
    let (resource, marks) = (fence(SqliteResource::open(connect())), fence(SqliteMarks::open(&connect())));
    let write = |held: &TrustedToken, record: Option<&str>| match record {
        None if own => resource.claim(held),
        Some(record) if own => resource.write(held, |db| Ok(db.execute(INSERT, [record]).map(drop)?)),
        record => {
            let mut db = connect();
            let transaction = db.transaction()?;
            marks.admit_in(&transaction, held)?;
            record.map(|record| transaction.execute(INSERT, [record])).transpose()?;
            Ok(transaction.commit()?)
        }
    };
    serve(write, || {
        connect()
            .prepare("SELECT record FROM orders")
            .unwrap()
            .query_map([], |row| row.get(0))
            .unwrap()
            .map(Result::unwrap)
            .collect()
    });
}

fn sled(folder: &Path, is_new: bool) {
    let path = folder.join("orders");
    let db = sled::open(&path).unwrap();
    let marks = if is_new { SledMarks::create(&db, &path) } else { SledMarks::open(&db, &path) };
    let tree = db.open_tree("orders").unwrap();
    let orders = fence(marks.map(|marks| SledResource::new(marks, [tree.clone()])));
    let write = |held: &TrustedToken, record: Option<&str>| match record {
        None => orders.claim(held),
        Some(record) => orders
            .write(held, |trees| Ok(trees[0].insert(record.split(':').next().unwrap(), record).map(drop)?)),
    };
    serve(write, || {
        tree.iter().values().map(|record| String::from_utf8_lossy(&record.unwrap()).into_owned()).collect()
    });
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let (folder, is_new) = (Path::new(&arguments[2]), arguments[3] == "create");
    match arguments[1].as_str() {
        "file-append" => file(folder, is_new, true),
        "file-replace" => file(folder, is_new, false),
        "sqlite" => sqlite(folder, is_new, "DELETE", true),
        "sqlite-wal" => sqlite(folder, is_new, "WAL", true),
        "sqlite-pool" => sqlite(folder, is_new, "DELETE", false),
        "sled" | "sled-no-attribute" => sled(folder, is_new),
        other => panic!("there is no adapter {other}"),
    }
}
