//! Lets the flusher thread wait while the disk is full. Nothing is reported as durable meanwhile, so the rest of the node
//! sees a flush that takes long.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use palisade_host::SharedDisk;

use crate::flush_meter::FlushMeter;

/// Time between two attempts.
const RETRY: Duration = Duration::from_millis(500);

/// Clones share their state.
#[derive(Clone)]
pub(super) struct Room {
    disk: SharedDisk,
    flushes: Arc<FlushMeter>,
    is_closing: Arc<AtomicBool>,
}

impl Room {
    pub(super) fn new(disk: SharedDisk, flushes: Arc<FlushMeter>) -> Self {
        Self { disk, flushes, is_closing: Arc::default() }
    }

    /// Repeats `attempt` as long as it fails because the disk is full, and the engine isn't being closed.
    ///
    /// An attempt must write all its data again. A flush alone would prove nothing, because the operating system may discard
    /// data that it couldn't write.
    pub(super) fn wait<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = attempt();
        let Some(error) = result.as_ref().err().filter(|error| is_full(error)) else { return result };
        tracing::error!(%error, "the disk is full; this node stores nothing until there is room again");
        self.flushes.set_waits_for_room(true);
        while result.as_ref().is_err_and(is_full) && !self.is_closing.load(Ordering::Relaxed) {
            self.disk.pause(RETRY);
            result = attempt();
        }
        self.flushes.set_waits_for_room(false);
        result.inspect(|_| tracing::info!("the disk has room again"))
    }

    /// Ends the current wait and all later ones with their error.
    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
