//! Measures how full the table is, for each limit at which it refuses requests.

use super::LockTable;
use crate::reply::LimitName;

/// The use of one limit. For a limit of each lock or session, it is that of the fullest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fullness {
    pub limit: LimitName,
    pub is_of_principal: bool,
    pub used: u64,
    pub max: u64,
}

impl LockTable {
    /// Returns the use of each limit of the cluster, and of each principal. It reads all locks and sessions.
    pub fn fullness(&self) -> impl Iterator<Item = Fullness> {
        let limits = &self.header.limits;
        let waiters = self.locks().map(|(_, lock)| lock.queue.len()).max().unwrap_or(0);
        let acquisitions = self.sessions().map(|(_, session)| session.acquisitions.len()).max().unwrap_or(0);
        let outcomes = self.sessions().map(|(_, session)| session.remembered()).max().unwrap_or(0);
        let rows = [
            (LimitName::Sessions, self.session_count() as u64, limits.sessions_max),
            (LimitName::Locks, self.lock_count() as u64, limits.locks_max),
            (
                LimitName::AcquisitionsPerSession,
                acquisitions as u64,
                limits.acquisitions_per_session_max.into(),
            ),
            (LimitName::WaitersPerLock, waiters.into(), limits.waiters_per_lock_max.into()),
            (LimitName::OutcomesPerSession, outcomes as u64, limits.outcomes_per_session_max.into()),
            (LimitName::Principals, self.accounts.len() as u64, limits.principals_max.into()),
            (LimitName::DelayRules, self.delay_rules.len() as u64, limits.delay_rules_max.into()),
            (LimitName::CheckpointBytes, self.checkpoint_bytes(), limits.checkpoint_bytes_max),
            (LimitName::SlotMemories, self.checkpoints() as u64, limits.slot_memories_max.into()),
        ];
        let of_cluster = rows.map(|(limit, used, max)| Fullness { limit, is_of_principal: false, used, max });
        of_cluster.into_iter().chain(self.fullness_of_principals())
    }

    fn fullness_of_principals(&self) -> impl Iterator<Item = Fullness> {
        let limits = &self.header.limits;
        let rows = self.accounts.keys().flat_map(|principal| {
            let used = self.usage_of(principal);
            let max = self.limits_of(principal).unwrap_or_default();
            let checkpoint_bytes = self.slot_memories.usage_of(principal).bytes;
            let checkpoints = self.slot_memories.checkpoints_of(principal);
            [
                (LimitName::PrincipalSessions, used.sessions, max.sessions),
                (LimitName::PrincipalLocks, used.locks, max.locks),
                (LimitName::PrincipalBytes, used.bytes, max.bytes),
                (LimitName::PrincipalCheckpointBytes, checkpoint_bytes, limits.checkpoint_bytes_max / 2),
                (LimitName::SlotMemories, checkpoints, limits.slot_memories_max.div_ceil(2).into()),
            ]
        });
        rows.map(|(limit, used, max)| Fullness { limit, is_of_principal: true, used, max })
    }
}
