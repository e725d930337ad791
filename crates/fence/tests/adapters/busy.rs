//! Tests that the busy timeouts of a fence's threads run concurrently instead of adding up.

use std::fs::File;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::adapters::sqlite::SqliteResource;
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use rusqlite::Connection;

use super::folder;

const TIMEOUT: Duration = Duration::from_secs(1);
const THREADS: usize = 32;

/// Drops `other_process` long after one timeout, but long before the sum of all. A thread that still waits then succeeds.
fn assert_all_give_up<T>(other_process: T, claim: impl Fn() -> Result<(), FenceError> + Sync) {
    let (running, all_done) = channel::<()>();
    let claim = &claim;
    thread::scope(|threads| {
        for running in vec![running; THREADS] {
            threads.spawn(move || {
                assert!(claim().is_err(), "this thread waited for the timeouts of the others");
                drop(running);
            });
        }
        let _ = all_done.recv_timeout(TIMEOUT * 20);
        drop(other_process);
    });
    claim().unwrap();
}

#[test]
fn threads_wait_for_a_locked_file_concurrently() {
    let (cluster, folder) = (SigningCluster::new(1), folder());
    let file = FileResource::create(folder.path().join("data")).unwrap().busy_timeout(TIMEOUT);
    let fence = Fence::new(file, Scope::new(cluster.id(), LockName::new("a").unwrap()));
    let other = File::create(folder.path().join("data.lock")).unwrap();
    other.lock().unwrap();
    assert_all_give_up(other, || fence.claim(&cluster.exclusive("a", 34)));
}

#[test]
fn threads_wait_for_a_locked_database_concurrently() {
    let (cluster, folder) = (SigningCluster::new(1), folder());
    let [own, other] = [(); 2].map(|()| Connection::open(folder.path().join("db")).unwrap());
    own.busy_timeout(TIMEOUT).unwrap();
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    let fence = Fence::new(SqliteResource::create(own).unwrap(), scope);
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    assert_all_give_up(other, || fence.claim(&cluster.exclusive("a", 34)));
    let timeout =
        fence.adapter().read(|db| db.query_row("PRAGMA busy_timeout", [], |row| row.get::<_, u32>(0)));
    assert_eq!(timeout.unwrap(), 1_000, "the connection keeps its setting");
}
