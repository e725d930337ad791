//! Tests the adapter for sled. Each write adds a row to the tree `orders`. The rows are numbered from 1, and the row
//! `last` contains the last number.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{io, thread};

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::LockName;
use palisade_fence::adapters::sled::{SledMarks, SledResource};
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check_with, concurrent_setup, large_values};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::verifier::SignedFloor;
use sled::transaction::{TransactionError, Transactional, abort};
use tempfile::TempDir;

use super::{LARGE_BYTES, folder, random_runs};

/// The resource for the conformance tests.
struct Lines {
    /// `None` while it is reopened, because a sled database can be open only once.
    open: Option<Open>,
    scope: Scope,
    path: PathBuf,
    /// `None` if the test owns the folder.
    _folder: Option<TempDir>,
}

struct Open {
    db: sled::Db,
    fence: Fence<SledResource>,
}

impl Open {
    fn at(
        path: &std::path::Path,
        scope: &Scope,
        marks: fn(&sled::Db, &std::path::Path) -> Result<SledMarks, FenceError>,
    ) -> Self {
        let config = sled::Config::new().path(path).flush_every_ms(None).cache_capacity(1 << 20);
        // After the last handle was dropped, a thread of sled can still have the database open for a moment.
        let deadline = Instant::now() + Duration::from_secs(10);
        let db = loop {
            match config.open() {
                Err(sled::Error::Io(error)) if is_locked(&error) && Instant::now() < deadline => {
                    thread::sleep(Duration::from_millis(5));
                }
                result => break result.unwrap(),
            }
        };
        let orders = db.open_tree("orders").unwrap();
        let resource = SledResource::new(marks(&db, path).unwrap(), [orders]);
        Self { db, fence: Fence::new(resource, scope.clone()) }
    }

    fn orders(&self) -> &sled::Tree {
        &self.fence.adapter().trees()[0]
    }
}

/// Returns whether the database is still open elsewhere. sled has no error kind for this, so only the message shows it.
fn is_locked(error: &io::Error) -> bool {
    error.to_string().contains("could not acquire lock")
}

fn lines(scope: Scope) -> Lines {
    let folder = folder();
    let path = folder.path().join("db");
    let open = Some(Open::at(&path, &scope, SledMarks::create));
    Lines { open, scope, path, _folder: Some(folder) }
}

impl Lines {
    fn open(&self) -> &Open {
        self.open.as_ref().unwrap()
    }
}

fn last_number(row: Option<sled::IVec>) -> u64 {
    row.map_or(0, |row| u64::from_be_bytes(row[..].try_into().unwrap()))
}

impl Subject for Lines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.open().fence.claim(held)
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.open().fence.write(held, |trees| {
            let next = last_number(trees[0].get("last")?) + 1;
            trees[0].insert(&next.to_be_bytes(), line)?;
            trees[0].insert("last", &next.to_be_bytes())?;
            Ok(())
        })
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.open().fence.raise_to_floor(floor)
    }

    fn lines(&self) -> Vec<String> {
        let orders = self.open().orders();
        let rows = (1..=last_number(orders.get("last").unwrap()))
            .map(|at| orders.get(at.to_be_bytes()).unwrap().unwrap());
        rows.map(|row| String::from_utf8(row.to_vec()).unwrap()).collect()
    }

    fn reopen(mut self) -> Self {
        self.open = None;
        self.open = Some(Open::at(&self.path, &self.scope, SledMarks::open));
        self
    }

    fn append_without_fence(&self, line: &str) {
        let orders = self.open().orders();
        let next = last_number(orders.get("last").unwrap()) + 1;
        orders.insert(next.to_be_bytes(), line).unwrap();
        orders.insert("last", &next.to_be_bytes()).unwrap();
    }

    fn crash_before_commit(self, held: &dyn HeldLock, line: &str) -> Option<Self> {
        let died = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let _: Result<(), _> = self.open().fence.write(held, |trees| {
                trees[0].insert("incomplete", line)?;
                panic!("simulated crash")
            });
        }));
        assert!(died.is_err());
        Some(self.reopen())
    }

    fn lose_marks(self) -> Option<Self> {
        self.open().db.open_tree("palisade_marks").unwrap().clear().unwrap();
        assert!(matches!(SledMarks::open(&self.open().db, &self.path), Err(FenceError::NoMarks { .. })));
        Some(self)
    }
}

#[test]
fn sled_passes_all_scenarios() {
    check_with(lines, 1_000);
}

#[test]
fn sled_passes_random_runs() {
    random_runs("sled", lines);
}

#[test]
fn transaction_changes_trees_and_marks_together() {
    let cluster = SigningCluster::new(1);
    let folder = folder();
    let db = sled::open(folder.path()).unwrap();
    let (orders, stock) = (db.open_tree("orders").unwrap(), db.open_tree("stock").unwrap());
    let marks = SledMarks::create(&db, folder.path()).unwrap();
    let tree = marks.tree().clone();
    let fence = Fence::new(marks, Scope::new(cluster.id(), LockName::new("a").unwrap()));
    let sell = |held: &dyn HeldLock, order: &str| {
        (&tree, &orders, &stock).transaction(|(marks, orders, stock)| {
            fence.admit_in(marks, held).or_else(abort)?;
            orders.insert(order, "one")?;
            stock.remove("one")?;
            Ok(())
        })
    };
    let (old, new) = (cluster.exclusive("a", 34), cluster.exclusive("a", 41));
    stock.insert("one", "").unwrap();
    sell(&new, "first").unwrap();
    fence.adapter().make_durable().unwrap();
    assert!(stock.is_empty() && orders.len() == 1);
    let result = sell(&old, "stale");
    assert!(matches!(&result, Err(TransactionError::Abort(error)) if error.is_stale()), "{result:?}");
    assert!(old.check().is_err());
    assert_eq!(orders.len(), 1);
    // Passing another tree instead of the marks is an error.
    let wrong = (&orders, &stock).transaction(|(orders, _)| fence.admit_in(orders, &new).or_else(abort));
    assert!(matches!(wrong, Err(TransactionError::Abort(FenceError::NoMarks { .. }))));
}

#[test]
fn sled_stores_large_values() {
    large_values(&lines, LARGE_BYTES);
}

#[test]
fn workers_can_set_up_sled_at_once() {
    for _ in 0..20 {
        let folder = folder();
        let (db, path) = (sled::open(folder.path()).unwrap(), folder.path());
        let orders = db.open_tree("orders").unwrap();
        let lines = |marks, scope: Scope| {
            let fence = Fence::new(SledResource::new(marks, [orders.clone()]), scope.clone());
            Lines { open: Some(Open { db: db.clone(), fence }), scope, path: path.into(), _folder: None }
        };
        concurrent_setup(
            |scope| Ok(lines(SledMarks::create(&db, path)?, scope)),
            |scope| lines(SledMarks::open(&db, path).unwrap(), scope),
        );
    }
}

/// The adapter would sync the files of the other database.
#[test]
fn path_of_another_database_is_refused() {
    let (own, other) = (folder(), folder());
    let (db, _other) = (sled::open(own.path()).unwrap(), sled::open(other.path()).unwrap());
    assert!(matches!(SledMarks::create(&db, other.path()), Err(FenceError::Unfit { .. })));
}
