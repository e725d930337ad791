//! Provides the error texts for two refusals of the lock table: an invalid argument, and a limit that was reached.
//! `refusal.rs` uses them.
//!
//! The `BadArgument` in this module is the enum of `palisade-core`. The conversions of this crate have their own type
//! with this name, in `error/bad_argument.rs`.

use palisade_core::ids::Millis;
use palisade_core::limits::{
    ADMIN_LOCK_DELAY_MAX, CAPACITY_MAX, DEADLINE_MAX, DEADLINE_MIN, HISTORY_MAX, KEEPALIVE_BATCH_MAX,
    LOCK_DELAY_MAX, OVERLAP_MAX, PARTS_MAX, RESOURCES_MAX, TTL_MAX, TTL_MIN, WAIT_MAX,
};
use palisade_core::reply::{BadArgument, LimitName};

use super::common;
use super::error::ErrorName;
use crate::v1;

pub(super) fn bad_argument(what: BadArgument) -> v1::Error {
    let max = |limit: usize| u64::try_from(limit).unwrap_or(u64::MAX);
    let range = |min, max| format!("between {} and {}", common::duration(min), common::duration(max));
    let (limit, message) = match what {
        BadArgument::NumberReused => {
            (0, "the request number was used for another request; use a new number".to_owned())
        }
        BadArgument::NumberZero => (0, "the request number must be at least 1".to_owned()),
        BadArgument::Parts => {
            (max(PARTS_MAX), format!("the request must name between 1 and {PARTS_MAX} locks"))
        }
        BadArgument::LockTwice => {
            (0, "a lock appears twice; for several slots of a semaphore, set `slots`".to_owned())
        }
        BadArgument::Capacity => {
            (CAPACITY_MAX.into(), format!("the capacity must be between 1 and {CAPACITY_MAX}"))
        }
        BadArgument::Slots => (0, "the number of slots must be between 1 and the capacity".to_owned()),
        BadArgument::LockDelay => {
            (LOCK_DELAY_MAX.0, format!("the lock-delay must be at most {}", common::duration(LOCK_DELAY_MAX)))
        }
        BadArgument::Ttl => (TTL_MAX.0, format!("the TTL must be {}", range(TTL_MIN, TTL_MAX))),
        BadArgument::Wait => {
            (WAIT_MAX.0, format!("the timeout of a wait must be {}", range(Millis(1), WAIT_MAX)))
        }
        BadArgument::Resources => {
            (max(RESOURCES_MAX), format!("a lock can have at most {RESOURCES_MAX} resources in `fenced_by`"))
        }
        BadArgument::BuiltInPrincipal => {
            (0, "`root` and `anonymous` are built in and cannot be added or changed".to_owned())
        }
        BadArgument::Insecure => {
            (0, "a cluster with --insecure has no principals; start its nodes without this option".to_owned())
        }
        BadArgument::JobWithoutRecord => {
            (0, "the checkpoint with the job's last keys must be restored first".into())
        }
        BadArgument::ErasedVersion => (
            0,
            "this cluster has an older version, but may have changed it since its disks were rolled back; set the item again, or \
             create a new cluster with `palisade init --restore`"
                .into(),
        ),
        BadArgument::DropsCheckpoints => (
            0,
            "the limits in the backup are too low for the checkpoints that this cluster has saved; \
             set the limits with `palisade admin settings` instead"
                .to_owned(),
        ),
        BadArgument::Overlap => {
            (OVERLAP_MAX.0, format!("the overlap must be at most {}", common::duration(OVERLAP_MAX)))
        }
        BadArgument::PrincipalLimits => {
            (0, "a principal's limits can be at most half of sessions_max and locks_max".to_owned())
        }
        BadArgument::HistorySize => {
            (u64::from(HISTORY_MAX), format!("the history can have at most {HISTORY_MAX} ended holds"))
        }
        BadArgument::Mode => {
            (0, "a lock with a capacity above 1 can't be acquired in shared mode".to_owned())
        }
        BadArgument::Deadline => (
            DEADLINE_MAX.0,
            format!(
                "the maximum hold time and the progress timeout must be {}",
                range(DEADLINE_MIN, DEADLINE_MAX)
            ),
        ),
        BadArgument::DelayRule => (
            LOCK_DELAY_MAX.0,
            format!(
                "the minimum lock-delay must not exceed the maximum, which can be at most {}",
                common::duration(LOCK_DELAY_MAX)
            ),
        ),
        BadArgument::Limits => (0, "a limit is 0 or outside its range".to_owned()),
        BadArgument::AdminLockDelay => (
            ADMIN_LOCK_DELAY_MAX.0,
            format!("the lock-delay must be at most {}", common::duration(ADMIN_LOCK_DELAY_MAX)),
        ),
        BadArgument::Floor => {
            (0, "the confirmed floor is too low to end the lock-delay, or isn't a valid token".to_owned())
        }
        BadArgument::Sessions => (
            max(KEEPALIVE_BATCH_MAX),
            format!("a command can record keepalives of at most {KEEPALIVE_BATCH_MAX} sessions"),
        ),
    };
    v1::Error { limit, ..ErrorName::BadArgument.error(message) }
}

/// Returns what a limit counts, to complete the sentence "the limit of 100 … has been reached".
pub(super) fn name_of(limit: LimitName) -> &'static str {
    match limit {
        LimitName::Sessions => "sessions",
        LimitName::Locks => "locks",
        LimitName::AcquisitionsPerSession => "acquisitions per session",
        LimitName::WaitersPerLock => "waiters per lock",
        LimitName::OutcomesPerSession => "remembered results per session",
        LimitName::Principals => "principals",
        LimitName::Rights => "permissions per principal",
        LimitName::PrincipalSessions => "sessions of this principal",
        LimitName::PrincipalLocks => "locks of this principal",
        LimitName::PrincipalBytes => "bytes of this principal",
        LimitName::PrincipalCheckpointBytes => "bytes of checkpoints of this principal",
        LimitName::DelayRules => "lock-delay rules",
        LimitName::CheckpointBytes => "bytes of checkpoints",
        LimitName::SlotMemories => "checkpoints",
        LimitName::Removals => "remembered removals",
    }
}

/// Returns what a caller can do after it has reached this limit.
pub(super) fn advice(limit: LimitName) -> &'static str {
    match limit {
        LimitName::Sessions => {
            "use one session per process, close unused sessions, or raise sessions_max with `palisade admin settings`"
        }
        LimitName::Locks => "release unused locks, or raise locks_max with `palisade admin settings`",
        LimitName::AcquisitionsPerSession => {
            "release or cancel some of them, or raise acquisitions_per_session_max with `palisade admin settings`"
        }
        LimitName::WaitersPerLock => {
            "try again later, or raise waiters_per_lock_max with `palisade admin settings`"
        }
        LimitName::OutcomesPerSession => {
            "send a higher `first_incomplete`, so that old results can be forgotten"
        }
        LimitName::Principals => "remove unused principals, or raise the limit",
        LimitName::Rights => "replace several permissions with one for a prefix",
        LimitName::PrincipalSessions | LimitName::PrincipalLocks | LimitName::PrincipalBytes => {
            "close sessions or release locks, or ask an admin to run `palisade access limit`"
        }
        LimitName::PrincipalCheckpointBytes | LimitName::CheckpointBytes => {
            "delete checkpoints, or raise checkpoint_bytes_max"
        }
        LimitName::DelayRules => "remove unused rules",
        LimitName::SlotMemories => "delete checkpoints, or raise slot_memories_max",
        LimitName::Removals => "an admin may have removed this item, so add it by hand if you need it",
    }
}
