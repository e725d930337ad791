//! What the committed log means according to the reference: which holds and lock-delays there were, and when.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use palisade_core::ids::{AcquisitionId, LogIndex};
use palisade_core::reply::EndReason;
use palisade_core::token::TokenBase;

use super::call::{Hold, WatchedEvent};

/// The entries after which a call can have taken effect.
pub(super) type Window = RangeInclusive<LogIndex>;

#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) base: TokenBase,
    /// When each entry was first applied. Invariant: both numbers ascend.
    pub(super) times: Vec<(LogIndex, Duration)>,
    /// A shared hold has several holders.
    pub(super) holders: BTreeMap<Hold, Vec<Held>>,
    /// The state of each lock after each entry that changed it.
    pub(super) locks: BTreeMap<String, BTreeMap<LogIndex, LockState>>,
    pub(super) delays: Vec<Delay>,
    /// In the order of the log.
    pub(super) events: Vec<WatchedEvent>,
}

/// The hold of one acquisition.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) acquisition: AcquisitionId,
    pub(super) shared: bool,
    pub(super) requested: LogIndex,
    pub(super) granted: LogIndex,
    /// The checkpoint of the slot at the grant.
    pub(super) inherited: String,
    /// The checkpoints that this holder has saved.
    pub(super) saved: Vec<(LogIndex, String)>,
    pub(super) end: Option<(LogIndex, EndReason)>,
    /// Whether the leader has claimed that the client never learned of the grant.
    pub(super) is_unnotified: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LockState {
    /// In the order of the slots.
    pub(super) tokens: Vec<u64>,
    /// Whether the lock is held, waited for, or in lock-delay.
    pub(super) is_busy: bool,
}

/// A lock-delay that the leader has ended because its time was over.
#[derive(Debug)]
pub(super) struct Delay {
    pub(super) lock: String,
    pub(super) length: Duration,
    pub(super) began: LogIndex,
    pub(super) ended: LogIndex,
}

impl Timeline {
    pub(super) fn holds(&self) -> impl Iterator<Item = (&Hold, &Held)> {
        self.holders.iter().flat_map(|(hold, holders)| holders.iter().map(move |held| (hold, held)))
    }

    pub(super) fn holders_of(&self, hold: &Hold) -> impl Iterator<Item = &Held> {
        self.holders.get(hold).into_iter().flatten()
    }

    /// Returns when an entry of the log was first applied.
    pub(super) fn time(&self, index: LogIndex) -> Duration {
        self.times[self.times.partition_point(|(other, _)| *other < index)].1
    }

    /// The window begins with the last entry that any node had applied before `start`, because that entry was committed by then.
    /// It ends with the last one that any node had applied at `end`.
    pub(super) fn window(&self, start: Duration, end: Duration) -> Window {
        let last_of = |count: usize| count.checked_sub(1).map_or(LogIndex(0), |last| self.times[last].0);
        last_of(self.times.partition_point(|(_, at)| *at < start))
            ..=last_of(self.times.partition_point(|(_, at)| *at <= end))
    }

    /// Returns all states that a lock had within the window.
    pub(super) fn states(&self, lock: &str, window: &Window) -> Vec<LockState> {
        let Some(states) = self.locks.get(lock) else { return vec![LockState::default()] };
        let first = states.range(..=window.start()).next_back().map(|(_, state)| state.clone());
        let later = states.range(window.clone()).map(|(_, state)| state.clone());
        std::iter::once(first.unwrap_or_default()).chain(later).collect()
    }
}

impl Held {
    /// Returns whether the hold was current after at least one entry of the window.
    pub(super) fn is_current_within(&self, window: &Window) -> bool {
        self.granted <= *window.end() && self.end.is_none_or(|(end, _)| end > *window.start())
    }

    /// Returns whether the hold was current after each entry of the window.
    pub(super) fn is_current_throughout(&self, window: &Window) -> bool {
        self.granted <= *window.start() && self.end.is_none_or(|(end, _)| end > *window.end())
    }

    /// Returns whether an admin has ended the hold.
    pub(super) fn was_revoked(&self) -> bool {
        matches!(self.end, Some((_, EndReason::Broken | EndReason::ByAdmin)))
    }
}
