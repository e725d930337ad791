//! Decides when the leader starts an epoch, and with which time (`table/start_epoch.rs` in `palisade-core` says what for).
//!
//! The time is the latest one that the clocks of a majority of the voters have reached, so one wrong clock has no effect. A leader
//! starts an epoch before it serves, and another whenever that time jumps ahead of its monotonic clock. That happens when slow
//! clocks are corrected, or when the machines resume from a memory snapshot, which needs no election.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use palisade_core::command::{Command, StartEpoch};
use palisade_core::ids::WallTime;
use palisade_core::table::LockTable;
use palisade_host::BoxFuture;
use tokio::time::{Instant, sleep};

use super::Replica;
use crate::error::ProposeError;
use crate::network::clocks::{Offset, PeerClocks};

/// Clocks that differ by less than this agree, and a smaller step of a clock isn't a jump. No rollback is that quick.
const TOLERANCE_US: Offset = 1_000_000;
/// If the known clocks disagree, the leader waits this long for those of the other voters, which may be down.
const OTHERS_WAIT: Duration = Duration::from_millis(300);
/// An older reading doesn't count, because its clock may have been set since.
const READING_AGE_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(2);
/// Stands for "no epoch".
const NONE: Offset = Offset::MAX;

pub(super) struct Epochs {
    clocks: Arc<PeerClocks>,
    /// The offset of the majority's time at the start of this leader's epoch.
    majority: AtomicI64,
    /// The offset of this node's clock at the last check.
    own: AtomicI64,
}

impl Epochs {
    pub(super) fn new(clocks: Arc<PeerClocks>) -> Self {
        Self { clocks, majority: AtomicI64::new(NONE), own: AtomicI64::new(NONE) }
    }

    fn has_own_clock_jumped(&self) -> bool {
        is_ahead(self.clocks.own(), self.own.load(Ordering::Relaxed))
    }
}

fn is_ahead(offset: Offset, of: Offset) -> bool {
    offset > of.saturating_add(TOLERANCE_US)
}

/// Returns the latest time that a majority has reached, and whether the missing clocks could raise it by much. Returns `None` if
/// the clocks of a majority aren't known.
fn of_majority(mut known: Vec<Offset>, voters: usize) -> Option<(Offset, bool)> {
    known.sort_unstable_by(|one, other| other.cmp(one));
    let reached = *known.get(voters / 2)?;
    let at_best = known[(voters / 2).saturating_sub(voters - known.len())];
    Some((reached, is_ahead(at_best, reached)))
}

impl Replica {
    /// Starts an epoch unless this leader has one that is up to date, or the cluster version has none. The leader must call this
    /// before it serves, then regularly, and `end_epoch` when it stops. `next` enters the log right behind the epoch, so that both
    /// need only one flush. Waits forever if no majority responds.
    pub fn keep_epoch(&self, next: Option<Command>) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let epochs = &self.inner.epochs;
            let own = epochs.clocks.own();
            let offset = if self.read(LockTable::has_epochs) { self.due_epoch().await } else { None };
            let time = offset.map(|offset| WallTime(epochs.clocks.time(offset)));
            let commands = time.map(|time| Command::StartEpoch(StartEpoch { time })).into_iter().chain(next);
            futures_util::future::try_join_all(commands.map(|command| self.propose(command))).await?;
            if let Some(offset) = offset {
                epochs.majority.store(offset, Ordering::Relaxed);
            }
            epochs.own.store(own, Ordering::Relaxed);
            Ok(())
        })
    }

    pub fn end_epoch(&self) {
        self.inner.epochs.majority.store(NONE, Ordering::Relaxed);
        self.inner.epochs.own.store(NONE, Ordering::Relaxed);
    }

    /// Holds back proposals until `keep_epoch` has dealt with a jump of this node's clock.
    pub(super) async fn wait_if_clock_jumped(&self) {
        while self.inner.epochs.has_own_clock_jumped() {
            sleep(POLL).await;
        }
    }

    /// Returns the offset of the majority's time if it calls for a new epoch.
    async fn due_epoch(&self) -> Option<Offset> {
        let epochs = &self.inner.epochs;
        if epochs.has_own_clock_jumped() {
            epochs.clocks.forget();
        } else if epochs.majority.load(Ordering::Relaxed) != NONE {
            let (offset, _) = self.known_majority()?;
            return is_ahead(offset, epochs.majority.load(Ordering::Relaxed)).then_some(offset);
        }
        let deadline = Instant::now() + self.stretch(OTHERS_WAIT);
        loop {
            match self.known_majority() {
                Some((offset, is_doubtful)) if !is_doubtful || Instant::now() >= deadline => {
                    return Some(offset);
                }
                Some(_) | None => sleep(POLL).await,
            }
        }
    }

    fn known_majority(&self) -> Option<(Offset, bool)> {
        let (clocks, voters) = (&self.inner.epochs.clocks, self.membership().voters);
        let age_max = self.stretch(READING_AGE_MAX);
        let known = voters.iter().filter_map(|id| {
            if *id == self.inner.node { Some(clocks.own()) } else { clocks.of(id.0, age_max) }
        });
        of_majority(known.collect(), voters.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(seconds: &[Offset], voters: usize) -> Option<(Offset, bool)> {
        let found = of_majority(seconds.iter().map(|seconds| seconds * 1_000_000).collect(), voters)?;
        Some((found.0 / 1_000_000, found.1))
    }

    #[test]
    fn a_minority_of_clocks_has_no_effect() {
        assert_eq!(of(&[9_000, 50, 50], 3), Some((50, false)));
        assert_eq!(of(&[50, 0, 50], 3), Some((50, false)));
        assert_eq!(of(&[9_000, 9_000, 50, 0, 0], 5), Some((50, false)));
        assert_eq!(of(&[50], 1), Some((50, false)));
    }

    #[test]
    fn missing_clocks_matter_only_if_the_known_ones_disagree() {
        assert_eq!(of(&[50], 3), None);
        assert_eq!(of(&[51, 50], 3), Some((50, false)));
        assert_eq!(of(&[0, 50], 3), Some((0, true)));
        assert_eq!(of(&[9_000, 50, 50, 50], 5), Some((50, false)));
    }
}
