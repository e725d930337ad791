//! Applies the command `SetLimits`, with which an admin changes the limits of the cluster and the size of its history.

use std::sync::Arc;

use super::{Change, LockTable};
use crate::command::{ItemName, SetLimits};
use crate::limits::{HISTORY_MAX, LOCK_DELAY_MAX, Limits, PAYLOAD_BYTES_MAX};
use crate::reply::{BadArgument, Refusal, Reply};

impl LockTable {
    /// Replaces the limits that the lock table enforces. `changed` gives them a version, with which a restore decides
    /// whether the limits in a backup are newer (`BackupItem::changed`).
    ///
    /// A lower limit ends no session and no hold, but new requests are refused until the usage is below it. Ended
    /// sessions, ended holds and last holders that exceed the new limits are forgotten immediately, starting with the
    /// oldest. Checkpoints stay, except below cluster version 3.
    pub(super) fn set_limits(&mut self, set: &SetLimits, changed: Change) -> Reply {
        if !are_valid(&set.limits) {
            return Reply::Refused(Refusal::BadArgument(BadArgument::Limits));
        }
        if set.history.expired_max.max(set.history.others_max) > HISTORY_MAX {
            return Reply::Refused(Refusal::BadArgument(BadArgument::HistorySize));
        }
        self.history.resize(set.history);
        self.header.limits = set.limits.clone();
        Arc::make_mut(&mut self.ended).shrink(set.limits.ended_sessions_max);
        let limits = self.slot_memory_limits();
        self.slot_memories.shrink(limits);
        self.record_change(ItemName::Settings, changed);
        Reply::Done
    }
}

fn are_valid(limits: &Limits) -> bool {
    let counts = [
        limits.sessions_max,
        limits.locks_max,
        limits.acquisitions_per_session_max.into(),
        limits.waiters_per_lock_max.into(),
        limits.outcomes_per_session_max.into(),
        limits.ended_sessions_max.into(),
        limits.slot_memories_max.into(),
        limits.principals_max.into(),
        limits.delay_rules_max.into(),
        limits.deadlock_search_max.into(),
    ];
    counts.iter().all(|count| *count > 0)
        && limits.lock_delay_default <= LOCK_DELAY_MAX
        // There must be space for at least one checkpoint of the maximum size.
        && limits.checkpoint_bytes_max >= PAYLOAD_BYTES_MAX as u64
}
