//! Limits the size of the log in bytes.
//!
//! All limits are multiples of a *unit*, which is 128 MiB plus twice the size of the newest snapshot. So a large table isn't
//! rewritten after every few entries.
//!
//! | Size | What happens |
//! |---|---|
//! | 1 unit since the snapshot | The node takes the next snapshot. |
//! | Half a unit before the snapshot | It purges the older entries. |
//! | 3 units in total | The snapshot is too slow. A leader refuses new work, and a follower takes entries more slowly. |
//! | 4 units in total | A leader only accepts what keeps leases alive, and a follower waits. |
//!
//! Heavy load can bring a log to 3 units until the next purge. Only a log that stays there without a purge is reported as *full*.

use std::time::Duration;

use tokio::time::sleep;

use super::{Compaction, TICK};
use crate::replica::LoadLevel;

/// Room for the entries that aren't applied yet, and for files that are only partly used.
const SLACK_BYTES: u64 = 128 << 20;
/// A follower in its last unit takes entries at a rate that would use up the remaining room in this many ticks.
const TICKS_TO_FILL: u64 = 100;
/// A log is full once it has been in its last unit for this long without a purge.
const FULL_AFTER: Duration = Duration::from_secs(3);

/// Measures how long the log has waited for a purge. It counts ticks, so a pause of the process isn't a wait.
#[derive(Default)]
struct PurgeWait {
    /// `Ends::purged` at the last tick, or `None` if the log wasn't in its last unit.
    purged: Option<u64>,
    time: Duration,
}

impl PurgeWait {
    /// Returns whether the log is full.
    fn tick(&mut self, purged: Option<u64>) -> bool {
        let waits = purged.is_some() && purged == self.purged;
        *self = Self { purged, time: if waits { self.time + TICK } else { Duration::ZERO } };
        self.time >= FULL_AFTER
    }
}

impl Compaction {
    pub(super) async fn limit_size(&self) {
        loop {
            self.purge_before(self.first_to_keep()).await;
            let ends = self.ends();
            let new_bytes = self.sizes.lock().of(ends.snapshot..ends.applied);
            if self.limit.takes_snapshots && new_bytes >= self.unit() {
                self.take_snapshot().await;
                self.purge_before(self.first_to_keep()).await;
            }
            sleep(TICK).await;
        }
    }

    /// Runs apart from `limit_size`, which waits for the snapshot.
    pub(super) async fn report_full_log(&self) {
        let mut wait = PurgeWait::default();
        loop {
            sleep(TICK).await;
            let purged = self.room().map(|_| self.ends().purged);
            self.shared.snapshots.set_log_full(wait.tick(purged));
        }
    }

    fn unit(&self) -> u64 {
        self.limit.base_bytes + 2 * self.shared.snapshots.newest_bytes()
    }

    fn first_to_keep(&self) -> u64 {
        let (snapshot_end, kept_bytes) = (self.ends().snapshot, self.unit() / 2);
        let sizes = self.sizes.lock();
        if sizes.of(0..snapshot_end) <= kept_bytes {
            return 0;
        }
        let first = sizes.start_of_last(kept_bytes, snapshot_end);
        if self.limit.keeps_fewer { first } else { first.min(snapshot_end.saturating_sub(self.keep_log)) }
    }

    /// Returns the disk space that the log and the snapshots can need with the default settings. docs/operate/deploy.md has the
    /// same formula. Of the four snapshots, two are kept, one is being written, and one covers the overhead of a large log.
    pub(crate) fn disk_bytes_max(&self) -> u64 {
        let log = 4 * self.unit() + SLACK_BYTES;
        log * self.engine.space_factor() + 4 * self.shared.snapshots.newest_bytes()
    }

    /// Returns by how much the log may still grow, or `None` unless it is in its last unit.
    ///
    /// Waiting must be able to help. So only applied entries count, which a snapshot can replace, and there is no limit while
    /// snapshots fail for another reason than a full disk.
    fn room(&self) -> Option<u64> {
        let (unit, sizes) = (self.unit(), self.sizes.lock());
        let is_limited = self.limit.takes_snapshots && self.limit.keeps_fewer;
        if sizes.total() < 3 * unit || !is_limited || self.shared.snapshots.cannot_save() {
            return None;
        }
        let applied_bytes = sizes.of(0..*self.shared.applied.borrow() + 1);
        Some((4 * unit).saturating_sub(applied_bytes)).filter(|room| *room < unit)
    }

    /// Returns which commands a leader should accept, as far as the size of its log is concerned.
    pub(crate) fn load_level(&self) -> LoadLevel {
        match self.room() {
            None => LoadLevel::Normal,
            Some(0) => LoadLevel::LeasesOnly,
            Some(_) => LoadLevel::NoNewWork,
        }
    }

    /// Delays entries from the leader in proportion to their size. Just stopping at the limit would also stop the commits that
    /// keepalives wait for.
    pub(crate) async fn slow_down(&self, mut bytes: u64) {
        while let Some(room) = self.room() {
            let per_tick = room / TICKS_TO_FILL;
            if bytes < per_tick {
                return sleep(share_of_tick(bytes, per_tick)).await;
            }
            bytes -= per_tick;
            sleep(TICK).await;
        }
    }
}

fn share_of_tick(bytes: u64, per_tick: u64) -> Duration {
    TICK.mul_f64(bytes as f64 / per_tick as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the log is full at any tick of a minute. `purged_at` returns the argument for a tick.
    fn is_ever_full(purged_at: fn(u64) -> Option<u64>) -> bool {
        let mut wait = PurgeWait::default();
        (0..600).any(|tick| wait.tick(purged_at(tick)))
    }

    #[test]
    fn a_log_is_full_only_if_it_stays_at_its_limit_unpurged() {
        assert!(is_ever_full(|_| Some(7)), "the snapshot hangs");
        assert!(!is_ever_full(|_| None), "the log is small");
        assert!(!is_ever_full(|tick| (tick % 30 < 20).then_some(7)), "the log touches its limit");
        assert!(!is_ever_full(|tick| Some(tick / 20)), "the load refills the log after each purge");
    }
}
