//! Finds damage in the log while the node can still repair it from memory. At the next restart, it would be too late.
//!
//! A repair has three steps:
//!
//! 1. The engine continues in a new file, which begins with a copy of the vote and the identity.
//! 2. A snapshot saves the entries up to the end of the damaged file.
//! 3. These entries are purged, and the engine deletes the file.
//!
//! If the file ends with entries that aren't committed, the applied ones are purged first. A follower that needs a damaged entry
//! gets the snapshot only after that purge, and the leader may need this follower to commit the rest.
//!
//! A node that crashes before the last step refuses to start, as it would without a repair.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::{Compaction, TICK};
use crate::engine::{PIECE_BYTES, result_of};
use crate::run_in_background::run_in_background;
use crate::snapshot_repair::check_interval;

/// The pause between two reads, which leaves the disk to the flushes. It limits a scrub to 2 MiB per second.
const PAUSE_MAX: Duration = Duration::from_millis(60);
/// The usual size of the spare files and the unused space in the log.
const SPARE_BYTES: u64 = 128 << 20;

impl Compaction {
    /// Reads the whole log again and again. The engine remembers what it finds.
    pub(super) async fn scrub(&self) {
        let interval = check_interval();
        // The first check comes early, because the start may have read the log from the page cache.
        let mut due = Instant::now() + interval / 10;
        loop {
            sleep_until(due).await;
            due = Instant::now() + interval;
            let mut next = Some(0);
            while let Some(position) = next {
                let (engine, pause) = (self.engine.clone(), self.pause(interval));
                let read = run_in_background(engine.blocks(), move || engine.scrub(position, pause));
                next = read.await.ok().flatten();
            }
        }
    }

    /// Returns a pause with which a scrub needs at most about half of the interval. A simulation must not block.
    fn pause(&self, interval: Duration) -> Duration {
        if !self.engine.blocks() {
            return Duration::ZERO;
        }
        let bytes = self.sizes.lock().total() * self.engine.space_factor() + SPARE_BYTES;
        PAUSE_MAX.min(interval.mul_f64(PIECE_BYTES as f64 / bytes as f64) / 2)
    }

    pub(super) async fn repair(&self) {
        loop {
            sleep(TICK * 2).await;
            if !self.engine.damage().is_some_and(|damage| damage.is_repairable) {
                continue;
            }
            let ends = self.ends();
            if result_of(|done| self.engine.flush_again(done)).await.is_err() {
                return;
            }
            let Some(end) = self.engine.damage().and_then(|damage| damage.purge_before) else { continue };
            // After a truncation, the file may have no entries left. The engine still frees it only with a further purge.
            let end = end.max(ends.purged + 1).min(ends.applied);
            if ends.snapshot >= end {
                self.purge_before(end).await;
            } else {
                self.take_snapshot().await;
            }
        }
    }
}
