//! Deprecated names of the release 6f68d71 (crates/migrate/README.md). Each module re-exports its part.
#![allow(
    deprecated,
    non_upper_case_globals,
    reason = "earlier names refer to each other, and constants stand for variants"
)]

/// Declares deprecated names. It is exported for the other crates of Palisade.
///
/// - `type Earlier = Current;`
/// - `const EARLIER: Type = current;`, also for a variant without fields
/// - `fn earlier(parameters) -> Type = current(arguments);`, or with `async`. A method has `[self]` or `[&self]` after its name.
#[doc(hidden)]
#[macro_export]
macro_rules! aliases {
    () => {};
    (type $name:ident $(<$($generic:tt),+>)? = $current:ty; $($rest:tt)*) => {
        #[doc = concat!("The earlier name of `", stringify!($current), "`.")]
        #[deprecated = concat!("use ", stringify!($current))]
        pub type $name $(<$($generic),+>)? = $current;
        $crate::aliases! { $($rest)* }
    };
    (const $name:ident: $type:ty = $current:expr; $($rest:tt)*) => {
        #[doc = concat!("The earlier name of `", stringify!($current), "`.")]
        #[deprecated = concat!("use ", stringify!($current))]
        pub const $name: $type = $current;
        $crate::aliases! { $($rest)* }
    };
    (fn $name:ident $([$($this:tt)+])? ($($parameter:ident: $kind:ty),*) -> $type:ty = $current:expr; $($rest:tt)*) => {
        #[doc = concat!("The earlier name of `", stringify!($current), "`.")]
        #[deprecated = concat!("use ", stringify!($current))]
        pub fn $name($($($this)+,)? $($parameter: $kind),*) -> $type {
            $current
        }
        $crate::aliases! { $($rest)* }
    };
    (async fn $name:ident [$($this:tt)+] ($($parameter:ident: $kind:ty),*) -> $type:ty = $current:expr; $($rest:tt)*) => {
        #[doc = concat!("The earlier name of `", stringify!($current), "`.")]
        #[deprecated = concat!("use ", stringify!($current))]
        pub async fn $name($($this)+, $($parameter: $kind),*) -> $type {
            $current.await
        }
        $crate::aliases! { $($rest)* }
    };
}

/// The earlier name of `held_lock`.
#[deprecated = "use held_lock"]
pub mod holding {
    pub use crate::held_lock::{HeldLock as Holding, NotHolding};
}

/// The earlier name of `small_map`.
#[deprecated = "use small_map"]
pub mod few {
    pub use crate::small_map::Iter;
    aliases! { type Few<K, V> = crate::small_map::SmallMap<K, V>; }
}

pub(crate) mod ids {
    use crate::ids::{KeyHash, ResourceName, TaskName};

    aliases! {
        type GuardName = ResourceName;
        type OwnerLabel = TaskName;
        type SecretHash = KeyHash;
    }
}

pub(crate) mod limits {
    use crate::ids::Millis;
    use crate::limits;

    aliases! {
        const CLOSED_MAX: Millis = limits::ADMIN_LOCK_DELAY_MAX;
        const CYCLE_STEPS_MAX: usize = limits::DEADLOCK_STEPS_MAX;
        const ENDED_HELD_MAX: usize = limits::ENDED_SESSION_TOKENS_MAX;
        const GUARDS_MAX: usize = limits::RESOURCES_MAX;
        const KEEP_BATCH_MAX: usize = limits::KEEPALIVE_BATCH_MAX;
    }
}

pub(crate) mod floors {
    use crate::event::Event;
    use crate::floors::{FloorState, SlotFloor, changed_slots};
    use crate::table::LockTable;

    aliases! {
        type Standing = FloorState;
        type SlotStanding = SlotFloor;
        fn moved(events: &[Event], table: &LockTable) -> Vec<SlotFloor> = changed_slots(events, table);
    }
}

pub(crate) mod rejections {
    use crate::rejections::RejectedBy;

    aliases! { type Above = RejectedBy; }

    impl RejectedBy {
        aliases! { const Mark: Self = Self::HighWaterMark; }
    }
}

pub(crate) mod reply {
    use crate::reply::{
        BadArgument, Deadlock, DeadlockStep, EndReason, EntryMeta, PreviousHolder, Refusal, StateBeforeCancel,
    };

    aliases! {
        type Ended = EndReason;
        type Inherited = PreviousHolder;
        type CancelMet = StateBeforeCancel;
        type Cycle = Deadlock;
        type CycleStep = DeadlockStep;
        type EntryAt = EntryMeta;
    }

    impl EndReason {
        aliases! {
            const ByOperator: Self = Self::ByAdmin;
            fn delays[self]() -> bool = self.starts_lock_delay();
        }
    }

    impl Refusal {
        aliases! {
            const SecretTaken: Self = Self::KeyInUse;
            const NotFounded: Self = Self::NotBootstrapped;
            fn for_session[&self]() -> bool = self.is_for_session();
        }
    }

    impl BadArgument {
        aliases! {
            const Permits: Self = Self::Slots;
            const Guards: Self = Self::Resources;
            const Closed: Self = Self::AdminLockDelay;
        }
    }
}

pub(crate) mod command {
    use crate::command::{
        Bootstrap, HoldOptions, LockDelay, MissedDeadline, RecordKeepalives, SetCheckpoint, Wait,
    };
    use crate::ids::Millis;

    aliases! {
        type Found = Bootstrap;
        type KeepSessions = RecordKeepalives;
        type Overdue = MissedDeadline;
        type SetBaton = SetCheckpoint;
        type Terms = HoldOptions;
    }

    impl MissedDeadline {
        aliases! { const Maximum: Self = Self::HoldMax; }
    }

    #[allow(non_snake_case, reason = "it stands for a variant")]
    impl Wait {
        aliases! {
            const Session: Self = Self::Unlimited;
            fn Bounded(time: Millis) -> Self = Self::Timeout(time);
        }
    }

    #[allow(non_snake_case, reason = "it stands for a variant")]
    impl LockDelay {
        aliases! { fn Named(time: Millis) -> Self = Self::Explicit(time); }
    }
}

pub(crate) mod lock {
    use crate::ids::LogIndex;
    use crate::lock::{ActiveDelay, PendingDelay};
    use crate::queue::WaitQueue;

    aliases! {
        type Delay = ActiveDelay;
        type OwedDelay = PendingDelay;
    }

    impl WaitQueue {
        aliases! { fn place[&self](arrived: LogIndex) -> u32 = self.queue_position(arrived); }
    }
}

pub(crate) mod session {
    use crate::session::{OutcomeKind, ProgressReports, RequestHash, RequestOutcome};

    aliases! {
        type ContentHash = RequestHash;
        type Outcome = RequestOutcome;
        type OutcomeHow = OutcomeKind;
        type Reports = ProgressReports;
    }
}

pub(crate) mod table {
    use crate::ids::SessionId;
    use crate::payload::Checkpoint;
    use crate::reply::Refusal;
    use crate::table::{CheckResult, ClaimedHold, ClusterIdentity, LeaseEpoch, LockTable};

    aliases! {
        type Baton = Checkpoint;
        type Founding = ClusterIdentity;
        type Lease = LeaseEpoch;
        type Presented = ClaimedHold;
        type Verdict = CheckResult;
    }

    impl LockTable {
        aliases! {
            fn baton_bytes[&self]() -> u64 = self.checkpoint_bytes();
            fn check_wait_cycles[&self]() -> Result<(), String> = self.check_no_deadlocks();
            fn verdict[&self](presented: &ClaimedHold) -> CheckResult = self.check(presented);
            fn why_no_session[&self](session: SessionId) -> Refusal = self.session_error(session);
        }
    }
}
