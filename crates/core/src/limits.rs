//! The limits of the lock table. The default limits of a principal are in `usage.rs`.
//!
//! The constants are fixed. The values in [`Limits`] are replicated, and an admin can change them. `LockTable::apply`
//! enforces them.

use serde::{Deserialize, Serialize};

use crate::ids::Millis;

/// Maximum length of a lock name in bytes (docs/internals/spec.md, section 12).
pub const NAME_BYTES_MAX: usize = 512;
/// Maximum length of a client name in bytes. Client names are shown in tables and included in sequencers.
pub const CLIENT_NAME_BYTES_MAX: usize = 128;
/// Maximum length of other names in bytes, for example of tasks, resources and nodes.
pub const LABEL_BYTES_MAX: usize = 128;
/// Maximum number of locks in one acquire request.
pub const PARTS_MAX: usize = 64;
/// Maximum number of resources that a holder can name for early fencing of one lock.
pub const RESOURCES_MAX: usize = 16;
/// Maximum number of resources whose confirmations can end a lock-delay early. If the lost holders of a shared lock have
/// named more in total, the lock-delay lasts its full time.
pub const DELAY_RESOURCES_MAX: usize = 64;
/// Maximum number of stale holders in one report of a resource. Rejections of further holders are reported as
/// one sum.
pub const REPORTED_HOLDERS_MAX: usize = 256;
/// Maximum number of sums of rejected writes in the statistics (`reports.rs`). Each pair of a holder and a resource has
/// one sum.
pub const REJECTED_SUMS_MAX: usize = 1_000;
/// Maximum number of sums of accepted writes in the statistics.
pub const ACCEPTED_SUMS_MAX: usize = 4_096;
/// Maximum number of rights of a principal. Each request is compared with all of them.
pub const RIGHTS_MAX: usize = 64;
/// Maximum time for which the previous credential stays valid after a renewal: 30 days.
pub const OVERLAP_MAX: Millis = Millis(30 * 24 * 3_600 * 1_000);
/// Maximum number of removed principals and lock-delay rules that are remembered. The table remembers a removal so that
/// restoring an older backup doesn't bring the item back.
pub const REMOVALS_MAX: usize = 10_000;
/// Maximum number of slots of a lock.
pub const CAPACITY_MAX: u32 = 10_000;
/// Maximum size of metadata and of a checkpoint in bytes (docs/internals/spec.md, section 4).
pub const PAYLOAD_BYTES_MAX: usize = 4_096;
/// Maximum number of sessions in one `RecordKeepalives` command.
pub const KEEPALIVE_BATCH_MAX: usize = 4_096;
/// Lowest value that a holder can set as its maximum hold time or progress timeout. With a lower one, network
/// delays would end too many holds.
pub const DEADLINE_MIN: Millis = Millis(1_000);
/// Highest value for the maximum hold time and the progress timeout: 30 days.
pub const DEADLINE_MAX: Millis = Millis(30 * 24 * 3_600 * 1_000);
/// A session with a longer TTL than this has a *long lease*. Its keepalives go through the log, and its lease is
/// measured in ticks, which are minutes counted by the leader (docs/internals/spec.md, section 3).
pub const LONG_LEASE: Millis = Millis(60_000);
/// Maximum lock-delay that an admin can set when breaking a lock or ending sessions: the longest TTL plus the longest
/// normal lock-delay.
pub const ADMIN_LOCK_DELAY_MAX: Millis = Millis(TTL_MAX.0 + LOCK_DELAY_MAX.0);
/// Maximum number of sessions in one `ExpireSessions` command, so that applying it doesn't block others for
/// long.
pub const EXPIRE_BATCH_MAX: usize = 256;
/// The leader adds no further session to the expiries that it proposes together once they hold or wait for this many locks.
/// Ending them blocks a node for tens of milliseconds. A session always ends as a whole, so the last one can exceed the limit.
pub const EXPIRE_LOCKS_MAX: usize = 8_192;

/// Maximum number of tasks in a reported deadlock.
///
/// A search that finds a longer cycle is aborted, and the request waits. Nobody could read such a long report, and it
/// would use memory, because the session remembers each refusal.
pub const DEADLOCK_STEPS_MAX: usize = 64;

/// Maximum number of tokens that are remembered for an ended session. With them, a later `Check` call can say how a
/// hold ended.
pub const ENDED_SESSION_TOKENS_MAX: usize = 16;

/// Default number of remembered holds that expired, were overdue, or were ended by an admin (docs/internals/spec.md, section 10).
pub const HISTORY_EXPIRED_DEFAULT: u32 = 65_536;
/// Default number of other remembered holds (docs/internals/spec.md, section 10).
pub const HISTORY_OTHERS_DEFAULT: u32 = 16_384;
/// Maximum size of each of these two lists of ended holds. This many holds use about 250 MB.
pub const HISTORY_MAX: u32 = 1 << 20;
/// Maximum number of older holds that each of the two lists keeps beside its latest ones, so that quiet locks keep their history.
pub const OLDER_HOLDS_MAX: u32 = 16_384;
/// Maximum number of these that one lock can have. The timeline of the console begins with this many.
pub const OLDER_HOLDS_PER_LOCK_MAX: usize = 20;

/// Minimum TTL (docs/internals/spec.md, section 3).
pub const TTL_MIN: Millis = Millis(2_000);
/// Maximum TTL: one day.
pub const TTL_MAX: Millis = Millis(24 * 3_600 * 1_000);
/// TTL if the client doesn't set one.
pub const TTL_DEFAULT: Millis = Millis(10_000);
/// Maximum lease of a new session before its first keepalive. So a session with a long TTL ends soon if its client
/// never uses it.
pub const FIRST_LEASE_MAX: Millis = Millis(60_000);
/// Maximum lock-delay: one minute, as in Chubby (docs/internals/spec.md, section 5; Burrows 2006, section 2.4).
pub const LOCK_DELAY_MAX: Millis = Millis(60_000);
/// Maximum timeout of a wait: one day.
pub const WAIT_MAX: Millis = Millis(24 * 3_600 * 1_000);

/// Highest token: 2^53 - 1. JSON numbers and signed database columns can store it exactly (docs/internals/spec.md,
/// section 2).
pub const TOKEN_MAX: u64 = (1 << 53) - 1;
/// Highest token base. It leaves 2^50 numbers for log entries.
pub const TOKEN_BASE_MAX: u64 = (1 << 53) - (1 << 50);

const _: () = assert!(TTL_MIN.0 <= TTL_DEFAULT.0 && TTL_DEFAULT.0 <= TTL_MAX.0);
const _: () = assert!(HISTORY_EXPIRED_DEFAULT <= HISTORY_MAX && HISTORY_OTHERS_DEFAULT <= HISTORY_MAX);
const _: () = assert!(DEADLINE_MIN.0 < DEADLINE_MAX.0);
const _: () = assert!(FIRST_LEASE_MAX.0 > TTL_MIN.0);
const _: () = assert!(TOKEN_BASE_MAX < TOKEN_MAX);

/// The limits that `apply` enforces. They are replicated, set when the cluster is bootstrapped, and changed
/// by a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub sessions_max: u64,
    /// Maximum number of locks that are held, in lock-delay, or waited for.
    pub locks_max: u64,
    /// Maximum number of waiting and holding acquisitions of one session.
    pub acquisitions_per_session_max: u32,
    /// Maximum number of waiters for one lock (docs/internals/spec.md, section 12).
    pub waiters_per_lock_max: u32,
    /// Maximum number of remembered results of one session (docs/internals/spec.md, section 6).
    pub outcomes_per_session_max: u32,
    /// Maximum number of remembered ended sessions (docs/internals/spec.md, section 10).
    pub ended_sessions_max: u32,
    /// Maximum number of checkpoints, and of further slots whose last holder is remembered (docs/internals/spec.md, section 4).
    pub slot_memories_max: u32,
    /// Maximum total size of all checkpoints in bytes (docs/internals/spec.md, section 4).
    pub checkpoint_bytes_max: u64,
    /// Maximum number of principals, without the built-in ones.
    pub principals_max: u32,
    /// Maximum number of lock-delay rules.
    pub delay_rules_max: u32,
    /// Maximum number of acquisitions that the deadlock searches of one log entry visit. Beyond it, a request
    /// waits without a check.
    pub deadlock_search_max: u32,
    /// Lock-delay if the holder doesn't set one (docs/internals/spec.md, section 5).
    pub lock_delay_default: Millis,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions_max: 200_000,
            locks_max: 2_000_000,
            acquisitions_per_session_max: 100_000,
            waiters_per_lock_max: 10_000,
            outcomes_per_session_max: 4_096,
            ended_sessions_max: 65_536,
            slot_memories_max: 10_000,
            checkpoint_bytes_max: 16 << 20,
            principals_max: 10_000,
            delay_rules_max: 1_000,
            deadlock_search_max: 10_000,
            lock_delay_default: Millis(15_000),
        }
    }
}
