//! Lets an example pause itself right before a write. A signal that you send by hand would rarely arrive at exactly this moment.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Signal, getpid, kill_process};

/// Stops the process once with SIGSTOP. The effect is the same as that of a suspended machine or a throttled container.
#[derive(Debug)]
pub(crate) struct Pause {
    pending: AtomicBool,
}

impl Pause {
    /// Creates a pause, which does nothing unless `wanted` is true. `palisade drill` runs a command twice, first as the holder
    /// that freezes and then as the next holder. Only the first run is paused.
    pub(crate) fn new(wanted: bool) -> Self {
        let second = std::env::var("PALISADE_DRILL").is_ok_and(|run| run == "second");
        Self { pending: AtomicBool::new(wanted && !second) }
    }

    /// Stops the process here, if a pause is pending. SIGCONT continues it.
    ///
    /// Call this on the main thread. The signal stops the main thread immediately. On another thread, this function could
    /// return, and the write could happen, before the process stops.
    pub(crate) fn here(&self) {
        if self.pending.swap(false, Ordering::Relaxed) {
            let me = getpid();
            println!("stopped right before a write; to continue, run: kill -CONT {}", me.as_raw_nonzero());
            if let Err(error) = kill_process(me, Signal::STOP) {
                eprintln!("could not stop the process: {error}");
            }
        }
    }
}
