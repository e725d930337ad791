//! Shares a fixed number of shards evenly among the members of a group (docs/use/shards.md).
//!
//! The shards are the slots of the semaphore `GROUP/shards`. Each member also holds one slot of `GROUP/members`, and computes its
//! own share from its rank there. `member.rs` does this in a background task. This file has the types that a program uses.

mod failures;
mod group;
mod member;
mod roster;

use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_core::limits::CAPACITY_MAX;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;

use self::failures::Outcome;
use self::group::Group;
use self::member::Member;
use crate::client::Client;
use crate::error::AcquireError;
use crate::holding::guard::LockGuard;

const HANDOVER_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Tells the task of the member how the work of a shard has ended.
type SharedOutcome = Arc<OnceLock<Outcome>>;

impl Client {
    /// Prepares to join a group whose members share `count` shards. All members must give the same count.
    ///
    /// ```no_run
    /// # async fn work(_: palisade_client::Shard) {}
    /// # async fn run(client: palisade_client::Client) -> Result<(), palisade_client::AcquireError> {
    /// let mut shards = client.shards("orders", 16).join().await?;
    /// while let Some(shard) = shards.next().await? {
    ///     tokio::spawn(work(shard));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn shards(&self, group: &str, count: u32) -> ShardsBuilder {
        let (client, group) = (self.clone(), group.to_owned());
        ShardsBuilder { client, group, count, lock_delay: None, handover_timeout: HANDOVER_TIMEOUT_DEFAULT }
    }
}

/// The options of a member. [`Client::shards`] returns it.
#[derive(Debug)]
#[must_use = "only `join` makes this process a member"]
pub struct ShardsBuilder {
    client: Client,
    group: String,
    count: u32,
    lock_delay: Option<Duration>,
    handover_timeout: Duration,
}

impl ShardsBuilder {
    /// Sets how long the shards of this member stay without an owner after its lease has expired. The default is the cluster's.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = Some(delay);
        self
    }

    /// Sets how long you may keep a shard that is leaving. After that, this member loses all its shards. The default is 30 s.
    pub fn handover_timeout(mut self, limit: Duration) -> Self {
        self.handover_timeout = limit;
        self
    }

    /// Joins the group. If the member later loses its lease, it joins again once you have dropped all its shards.
    ///
    /// # Errors
    ///
    /// See [`AcquireError`]. `CapacityMismatch` if the group has another count, and `Limit` if it has 1,000 members.
    pub async fn join(self) -> Result<Shards, AcquireError> {
        let Self { client, group, count, lock_delay, handover_timeout } = self;
        let invalid = |message| AcquireError::BadArgument { message };
        if !(1..=CAPACITY_MAX).contains(&count) {
            return Err(invalid(format!("the count must be between 1 and {CAPACITY_MAX}, but is {count}")));
        }
        if group.is_empty() {
            return Err(invalid("the name of the group is empty".to_owned()));
        }
        let lock = |end| LockName::new(&format!("{group}/{end}")).map_err(|error| invalid(error.to_string()));
        let (members, shards) = (lock("members")?, lock("shards")?);
        let runtime = client.handle.runtime.clone();
        let group = Arc::new(Group { client, members, shards, count, lock_delay, handover_timeout });
        // There is room for all shards and an error.
        let (sender, granted) = mpsc::channel(count as usize + 1);
        let member = Member::join(group).await?;
        Ok(Shards { granted, task: runtime.spawn(member.run(sender)) })
    }
}

/// A member of a group. Dropping it leaves the group in the background.
#[derive(Debug)]
#[must_use = "a dropped member leaves its group"]
pub struct Shards {
    granted: mpsc::Receiver<Result<Shard, AcquireError>>,
    task: JoinHandle<()>,
}

impl Shards {
    /// Waits for the next shard of this member. Returns `None` after an error. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// If the cluster refuses this member, or the client was closed. All its shards are leaving then. An outage is no error.
    pub async fn next(&mut self) -> Result<Option<Shard>, AcquireError> {
        loop {
            match self.granted.recv().await {
                Some(Ok(shard)) if shard.is_leaving() => {}
                other => return other.transpose(),
            }
        }
    }

    /// Leaves the group, and waits until you have dropped all shards, or the handover timeout has passed. Call this before the
    /// program exits. Otherwise its shards stay without an owner for the TTL and the lock-delay.
    pub async fn leave(self) {
        drop(self.granted);
        // The task only fails if the runtime shuts down.
        let _ = self.task.await;
    }
}

/// One shard of this member: a [`LockGuard`] whose slot is the number of the shard. Dropping it hands the shard over, so finish
/// its work first. If a member keeps dropping its shards within 10 s, and others keep theirs, it leaves the group for a while.
#[derive(Debug)]
#[must_use = "a dropped shard is handed over"]
pub struct Shard {
    /// The member shares it, so that it can delay the release after a failure.
    guard: Arc<LockGuard>,
    is_leaving: watch::Receiver<bool>,
    outcome: SharedOutcome,
    /// Wakes the member's task.
    dropped: Arc<Notify>,
}

impl Shard {
    /// Returns whether the work must end, because another member needs the shard, this member leaves, or the shard is lost.
    pub fn is_leaving(&self) -> bool {
        *self.is_leaving.borrow() || self.guard.check().is_err()
    }

    /// Waits until [`Shard::is_leaving`] is true.
    pub async fn leaving(&self) {
        let mut is_leaving = self.is_leaving.clone();
        tokio::select! {
            _ = is_leaving.wait_for(|is_leaving| *is_leaving) => {}
            _ = self.guard.suspended() => {}
        }
    }

    /// Returns the guard, which a fence checks.
    pub fn guard(&self) -> &LockGuard {
        &self.guard
    }

    /// Releases the shard after work that has succeeded. This and the next two are public only for `palisade shards`.
    #[doc(hidden)]
    pub fn succeed(self) {
        self.end(Outcome::Succeeded);
    }

    #[doc(hidden)]
    pub fn fail(self) {
        self.end(Outcome::Failed);
    }

    /// Releases the shard after work that has never made progress.
    #[doc(hidden)]
    pub fn fail_without_progress(self) {
        self.end(Outcome::Hung);
    }

    /// Only the first outcome counts.
    fn end(&self, outcome: Outcome) {
        self.outcome.get_or_init(|| if self.is_leaving() { Outcome::Stopped } else { outcome });
    }
}

impl Deref for Shard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        self.end(if std::thread::panicking() { Outcome::Failed } else { Outcome::Returned });
        self.dropped.notify_one();
    }
}
