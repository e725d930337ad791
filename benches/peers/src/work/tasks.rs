//! The state that the tasks of a measurement share. It tells them when to stop, and counts their operations and errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use serde_json::Value;

use crate::backend::Backend;
use crate::cluster::Cluster;
use crate::measure::Window;

/// Pause after an error, so that a service without a leader isn't flooded with requests.
const ERROR_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Tasks {
    stop: AtomicBool,
    /// True after the warm-up. Only then are operations counted.
    is_measuring: AtomicBool,
    /// Number of counted operations.
    done: AtomicU64,
    errors: AtomicU64,
    /// The last error.
    error: Mutex<String>,
}

impl Tasks {
    pub(super) fn should_continue(&self) -> bool {
        !self.stop.load(Relaxed)
    }

    pub(super) fn stop(&self) {
        self.stop.store(true, Relaxed);
    }

    /// Counts a completed operation if the measurement is running. Returns whether it did.
    pub(super) fn count_operation(&self) -> bool {
        let counted = self.is_measuring.load(Relaxed) && self.should_continue();
        if counted {
            self.done.fetch_add(1, Relaxed);
        }
        counted
    }

    /// Records an error, and then waits for `ERROR_PAUSE`.
    pub(super) async fn record_error(&self, error: &anyhow::Error) {
        self.errors.fetch_add(1, Relaxed);
        *self.error.lock() = format!("{error:#}");
        tokio::time::sleep(ERROR_PAUSE).await;
    }

    pub(super) fn errors(&self) -> u64 {
        self.errors.load(Relaxed)
    }

    pub(super) fn error(&self) -> String {
        self.error.lock().clone()
    }

    /// Lets the tasks run for `warmup`, measures for `duration`, and stops them.
    pub(super) async fn measure(
        self: &Arc<Self>,
        backend: &dyn Backend,
        cluster: &Cluster,
        warmup: Duration,
        duration: Duration,
    ) -> Result<Value> {
        tokio::time::sleep(warmup).await;
        let window = Window::open(backend, cluster).await;
        self.is_measuring.store(true, Relaxed);
        tokio::time::sleep(duration).await;
        let measured = window.close(backend, self.done.load(Relaxed)).await;
        self.stop();
        Ok(measured)
    }
}
