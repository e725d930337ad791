//! Deprecated names of the release 6f68d71 (crates/migrate/README.md). Each module re-exports its part.
#![allow(
    deprecated,
    non_upper_case_globals,
    reason = "earlier names refer to each other, and constants stand for variants"
)]

use std::fmt;
use std::time::Duration;

use palisade_core::aliases;
use palisade_core::ids::{LockName, LockPrefix, ResourceName, TaskName};
use palisade_core::reply::PreviousHolder;
use palisade_proto::convert::common::bytes_to_text;
use palisade_proto::v1;

use crate::floor_watch::PendingFloor;
use crate::{
    AcquireBuilder, CallError, Client, EarlyFencing, FloorToRaise, FloorWatch, GuardSet, HoldError,
    LockGuard, LostReason, Part,
};

pub(crate) mod root {
    pub use self::fence_feed::{FeedFloor, FenceFeed};
    pub use super::watch::Watched;

    palisade_core::aliases! { type FenceAhead = crate::EarlyFencing; }

    /// The earlier name of `floor_watch`.
    #[deprecated = "use floor_watch"]
    pub mod fence_feed {
        pub use crate::floor_watch::LOST_AFTER;

        palisade_core::aliases! {
            type FenceFeed = crate::FloorWatch;
            type FeedFloor = crate::WatchedFloor;
            type Asked = crate::floor_watch::PendingFloor;
        }
    }

    /// The lock-delay of `break_lock` and `end_session`, which is now an `Option<Duration>`.
    #[deprecated = "use Option<Duration>"]
    pub mod operators {
        /// `Closed::Safely` and `Closed::For` create the values of an `Option<Duration>`.
        #[derive(Clone, Copy, Debug)]
        pub enum Closed {}

        #[allow(non_snake_case, reason = "it stands for a variant")]
        impl Closed {
            palisade_core::aliases! {
                const Safely: Option<std::time::Duration> = None;
                fn For(time: std::time::Duration) -> Option<std::time::Duration> = Some(time);
            }
        }
    }
}

pub(crate) mod watch {
    palisade_core::aliases! { type Watched = crate::WatchUpdate; }
}

pub(crate) mod error {
    palisade_core::aliases! {
        type AskedFor = crate::error::RequestedLocks;
        type Waiting = crate::error::DeadlockStep;
    }
}

pub(crate) mod deadline {
    use std::time::Duration;

    use palisade_host::Moment;

    use crate::deadline::{LocalLease, remaining_until};

    palisade_core::aliases! {
        type Lease = LocalLease;
        const MARGIN_MIN: Duration = palisade_core::lease::MARGIN_MIN;
        fn time_left(first: Moment, second: Moment) -> Option<Duration> = remaining_until(first, second);
    }

    impl LocalLease {
        palisade_core::aliases! {
            fn belief[&self]() -> Duration = self.valid_for();
            fn first_deadline[&self](sent: Moment) -> Moment = self.initial_deadline(sent);
        }
    }
}

impl<G> AcquireBuilder<G> {
    aliases! {
        fn wait_for[self](limit: Duration) -> Self = self.timeout(limit);
        fn wait_while_session[self]() -> Self = self.wait_indefinitely();
        fn progress_every[self](interval: Duration) -> Self = self.progress_timeout(interval);
        fn owner[self](task: TaskName) -> Self = self.task(task);
    }
}

impl AcquireBuilder {
    aliases! { fn permits[self](slots: u32) -> AcquireBuilder<GuardSet> = self.slots(slots); }
}

impl Part {
    aliases! { fn permits[self](slots: u32) -> Self = self.slots(slots); }
}

impl LockGuard {
    aliases! {
        fn inherited[&self]() -> Option<&PreviousHolder> = self.previous();
        async fn leave_baton[&self](baton: &[u8]) -> Result<(), HoldError> = self.save_checkpoint(&bytes_to_text(baton));
        async fn sequencer_again[&self]() -> Result<String, CallError> = self.refresh_sequencer();
    }
}

impl LostReason {
    aliases! { const SecretRefused: Self = Self::KeyRefused; }
}

impl FloorWatch {
    aliases! { fn asked_of[&self](resource: &ResourceName) -> Vec<PendingFloor> = self.pending_for(resource); }
}

impl Client {
    aliases! {
        fn fence_feed[&self](prefix: &LockPrefix) -> FloorWatch = self.watch_floors(prefix);
        fn fence_feed_of[&self](lock: LockName) -> FloorWatch = self.watch_floors_of(lock);
        async fn lock_view[&self](lock: &LockName) -> Result<v1::Lock, CallError> = self.get_lock(lock);
        async fn audit[&self](request: v1::ListIncidentsRequest) -> Result<v1::ListIncidentsResponse, CallError> =
            self.list_incidents(request);
        async fn rejections[&self](request: v1::ListRejectionsRequest) -> Result<v1::ListRejectionsResponse, CallError> =
            self.list_rejections(request);
    }

    /// The earlier name of `early_fencing`.
    #[deprecated = "use early_fencing"]
    pub fn fence_ahead<F, R, E>(&self, resource: ResourceName, floors: &FloorWatch, raise: F) -> EarlyFencing
    where
        F: Fn(FloorToRaise) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        self.early_fencing(resource, floors, raise)
    }
}
