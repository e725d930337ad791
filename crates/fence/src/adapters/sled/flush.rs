//! Flushes a sled database, and returns even if one of its writes fails meanwhile.
//!
//! sled 0.34 writes in the background. If the write that completes a transaction fails, sled records the error, but doesn't wake
//! the flushes that wait for it. Any later flush sees the error, and wakes them. So a second thread watches for such an error.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{PoisonError, RwLock};
use std::thread;
use std::time::Duration;

use sled::Db;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// sled has such a lock for the whole process: a transaction waits for all flushes, and later flushes wait behind it. That would
/// include the flush that wakes the others. So transactions wait here instead.
static FLUSHES: RwLock<()> = RwLock::new(());

pub(super) fn flush(db: &Db) -> sled::Result<()> {
    let _flushing = FLUSHES.read().unwrap_or_else(PoisonError::into_inner);
    let (done, running) = channel::<()>();
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, move || {
            while running.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if db.context.global_error().is_err() {
                    drop(db.flush());
                }
            }
        })?;
        let flushed = db.flush();
        drop(done);
        flushed.map(drop)
    })
}

/// Runs a transaction when no flush of this module is running.
pub(super) fn between_flushes<R>(transaction: impl FnOnce() -> R) -> R {
    let _alone = FLUSHES.write().unwrap_or_else(PoisonError::into_inner);
    transaction()
}
