//! Compiles and tests the code in `docs/fence/adapters`.

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::LockName;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::adapters::sled::SledMarks;
use palisade_fence::adapters::sqlite::{SqliteMarks, SqliteResource};
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use rusqlite::Connection;
use sled::Tree;
use sled::transaction::{TransactionError, Transactional, abort};

use super::folder;

const LOCK: &str = "orders/shard-7";
/// The token in the SQL of the pages.
const TOKEN: u64 = 1_797_491_150_100_041;

fn scope(cluster: &SigningCluster) -> Scope {
    Scope::new(cluster.id(), LockName::new(LOCK).unwrap())
}

// crates/fence/src/adapters/sqlite.md shows this.
fn pay(orders: &Fence<SqliteResource>, held: &impl HeldLock, order: i64) -> Result<(), FenceError> {
    // This fails if a newer holder has claimed or written.
    orders.write(held, |transaction| {
        transaction.execute("UPDATE orders SET paid = TRUE WHERE id = ?1", [order])?;
        Ok(())
    })
}

#[test]
fn code_in_sqlite_page_works() {
    let page = include_str!("../../../../docs/fence/adapters/sqlite.md");
    let cluster = SigningCluster::new(1);
    let folder = folder();
    let connect = || Connection::open(folder.path().join("db")).unwrap();
    let db = connect();
    SqliteMarks::create(&db).unwrap();
    db.execute_batch(
        "CREATE TABLE orders (id INTEGER, paid INTEGER); INSERT INTO orders (id) VALUES (7), (8)",
    )
    .unwrap();
    for block in page.split("```sql\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        db.execute_batch(block).unwrap();
    }
    let orders = Fence::new(SqliteResource::open(connect()).unwrap(), scope(&cluster));
    assert!(pay(&orders, &cluster.exclusive(LOCK, TOKEN - 1), 8).unwrap_err().is_stale());
    pay(&orders, &cluster.exclusive(LOCK, TOKEN), 8).unwrap();
    // The SQL of the page has paid order 7, and the call above order 8.
    let paid: i64 = db.query_row("SELECT count(*) FROM orders WHERE paid", [], |row| row.get(0)).unwrap();
    assert_eq!(paid, 2);
}

// crates/fence/src/adapters/sled.md shows this.
fn sell(
    orders: &Fence<SledMarks>,
    trees: &(Tree, Tree),
    held: &impl HeldLock,
    id: &str,
) -> Result<(), TransactionError<FenceError>> {
    let marks = orders.adapter();
    (marks.tree(), &trees.0, &trees.1).transaction(|(marks, orders_tree, stock)| {
        orders.admit_in(marks, held).or_else(abort)?; // fails if a newer holder has claimed or written
        orders_tree.insert(id, "sold")?;
        stock.remove(id)?;
        Ok(())
    })?;
    marks.make_durable().map_err(TransactionError::Abort) // only now is the write durable
}

#[test]
fn code_in_sled_page_works() {
    let cluster = SigningCluster::new(1);
    let folder = folder();
    let db = sled::open(folder.path()).unwrap();
    let trees = (db.open_tree("orders").unwrap(), db.open_tree("stock").unwrap());
    trees.1.insert("one", "").unwrap();
    let orders = Fence::new(SledMarks::create(&db, folder.path()).unwrap(), scope(&cluster));
    sell(&orders, &trees, &cluster.exclusive(LOCK, 41), "one").unwrap();
    let stale = sell(&orders, &trees, &cluster.exclusive(LOCK, 34), "two").unwrap_err();
    assert!(matches!(stale, TransactionError::Abort(error) if error.is_stale()));
    assert_eq!((trees.0.len(), trees.1.len()), (1, 0));
}

// crates/fence/src/adapters/file.md shows this.
fn add(orders: &Fence<FileResource>, held: &impl HeldLock, line: &str) -> Result<(), FenceError> {
    orders.claim_and_read(held, |file| file.read())?; // from now on, older holders are rejected
    orders.write(held, |file| file.append(line.as_bytes())) // fails if a newer holder has claimed or written
}

#[test]
fn code_in_files_page_works() {
    let cluster = SigningCluster::new(1);
    let folder = folder();
    let path = folder.path().join("orders");
    let orders = Fence::new(FileResource::create(&path).unwrap(), scope(&cluster));
    add(&orders, &cluster.exclusive(LOCK, 41), "one\n").unwrap();
    assert!(add(&orders, &cluster.exclusive(LOCK, 34), "stale\n").unwrap_err().is_stale());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "one\n");
    assert!(folder.path().join("orders.marks").exists() && folder.path().join("orders.lock").exists());
}
