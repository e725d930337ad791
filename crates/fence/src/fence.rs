//! The fence of a resource: it accepts or rejects the tokens of holders that want to write.
//!
//! `Fence` first checks the holder's cluster, lock, slot and mode against its `Scope`. Then the [`FenceStore`] compares the token
//! with the high-water mark, in one atomic step with the write. If the token is stale, the fence notifies the [`HeldLock`], so
//! later calls with the same lock guard fail immediately. Read `Fence::claim` and `Fence::write` first.
//!
//! The fence doesn't verify signatures. A [`VerifiedSequencer`](crate::verifier::VerifiedSequencer) has been verified already, and
//! a holder in the same process needs none.
//!
//! The methods return an `Answer`. With a synchronous store, such as a file, that is simply a `Result`. With an async store, such
//! as PostgreSQL, it is a future, so callers write `.await`.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{ClientName, ClusterId, LockName, Slot};
use palisade_core::sequencer::issuer;
use palisade_core::token::Token;

use crate::adapters::{Answer, FenceStore};
use crate::admit::{Act, Change, HighWaterMark, Step};
use crate::error::FenceError;
use crate::stats::FenceStats;
use crate::verifier::SignedFloor;

mod decision;

/// The cluster and the locks that protect a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    cluster: ClusterId,
    locks: BTreeSet<LockName>,
    /// The capacity of each lock. Holders of the slots 0 to `slots - 1` are accepted.
    slots: u32,
    writers: Writers,
}

/// The modes in which a holder may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writers {
    Exclusive,
    AlsoShared,
}

impl Scope {
    /// Creates a scope with one lock. Only exclusive holders of slot 0 can write.
    pub fn new(cluster: ClusterId, lock: LockName) -> Self {
        Self { cluster, locks: BTreeSet::from([lock]), slots: 1, writers: Writers::Exclusive }
    }

    /// Adds a lock. Each has its own high-water mark, so a write is fenced only against other holders of the same lock.
    #[must_use]
    pub fn with_lock(mut self, lock: LockName) -> Self {
        self.locks.insert(lock);
        self
    }

    /// Sets the capacity of a semaphore. Slots are numbered from 0, so holders of slot `capacity` and above are rejected.
    #[must_use]
    pub fn with_capacity(mut self, capacity: u32) -> Self {
        self.slots = capacity;
        self
    }

    /// Lets shared holders write. They are fenced against exclusive holders, but not against each other.
    #[must_use]
    pub fn shared_writers(mut self) -> Self {
        self.writers = Writers::AlsoShared;
        self
    }

    /// Returns the cluster whose holders are accepted.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the locks that protect the resource.
    pub fn locks(&self) -> impl Iterator<Item = &LockName> {
        self.locks.iter()
    }
}

/// The lowest token that can still be valid, according to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Floor {
    /// The floor is known, and tokens below it are rejected.
    Known(Token),
    /// The floor is unknown, so only the high-water mark decides.
    Unknown,
    /// The floor is unknown, and all claims and writes fail with `FenceError::NoFloor` until it is known.
    Required,
}

/// A stale token that was rejected.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection<'a> {
    /// The lock.
    pub lock: &'a LockName,
    /// The slot.
    pub slot: Slot,
    /// The rejected token.
    pub presented: Token,
    /// The lowest token that is still accepted.
    pub lowest_accepted: Token,
    /// The name of the holder, if it is known.
    pub client: Option<&'a ClientName>,
    /// The sequencer, if the holder sent one.
    pub sequencer: Option<&'a str>,
}

/// Omits the sequencer, which is a bearer credential.
impl fmt::Debug for Rejection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rejection")
            .field("lock", self.lock)
            .field("slot", &self.slot)
            .field("presented", &self.presented)
            .field("lowest_accepted", &self.lowest_accepted)
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

/// Protects one resource. `S` is the store with its data, see [`adapters`](crate::adapters).
pub struct Fence<S> {
    adapter: S,
    scope: Scope,
    /// The cluster of `scope`, in the form used in sequencers.
    issuer: String,
    floor: Box<FloorSource>,
    on_stale: Box<StaleHook>,
    stats: Arc<FenceStats>,
}

type FloorSource = dyn Fn(&LockName, Slot) -> Floor + Send + Sync;
type StaleHook = dyn Fn(&Rejection<'_>) + Send + Sync;

impl<S> Fence<S> {
    /// Fences the data of `adapter`.
    pub fn new(adapter: S, scope: Scope) -> Self {
        Self {
            adapter,
            issuer: issuer(scope.cluster),
            scope,
            floor: Box::new(|_, _| Floor::Unknown),
            on_stale: Box::new(|_| ()),
            stats: Arc::default(),
        }
    }

    /// Sets the function that returns the token floor of a lock and slot. The fence calls it before each claim and write.
    ///
    /// If the function gets the floors from a floor watch, a stale holder is rejected even if no newer one has written yet.
    #[must_use]
    pub fn with_floors(mut self, floor: impl Fn(&LockName, Slot) -> Floor + Send + Sync + 'static) -> Self {
        self.floor = Box::new(floor);
        self
    }

    /// Makes the fence count its decisions in `stats`, which other fences of the same resource can share.
    #[must_use]
    pub fn with_stats(mut self, stats: Arc<FenceStats>) -> Self {
        self.stats = stats;
        self
    }

    /// Calls `report` with each rejected stale token, for logs. The caller waits for it, so it must not block. To report to the
    /// cluster, see [`FenceStats::take_rejections`].
    #[must_use]
    pub fn on_stale(mut self, report: impl Fn(&Rejection<'_>) + Send + Sync + 'static) -> Self {
        self.on_stale = Box::new(report);
        self
    }

    /// Returns the counts by lock and client, and the rejections that were not reported yet.
    pub fn stats(&self) -> &Arc<FenceStats> {
        &self.stats
    }

    /// Returns the counts in the Prometheus text format: `palisade_fence_decisions_total` and more.
    pub fn metrics(&self) -> String {
        self.stats.metrics()
    }

    /// Returns the cluster and the locks that protect the resource.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Returns the store, to read without a claim.
    pub fn adapter(&self) -> &S {
        &self.adapter
    }
}

/// These methods run in a transaction that you pass. Their changes take effect when you commit it. If a method fails, roll the
/// transaction back.
impl<S> Fence<S> {
    /// Raises the high-water mark. A new holder does this in a separate transaction, commits it, and only then reads.
    pub fn claim_in<T>(
        &self,
        transaction: T,
        held: &(impl HeldLock + ?Sized),
    ) -> Answer<S, T, impl Future<Output = Result<(), FenceError>>>
    where
        S: FenceStore<T>,
    {
        S::answer(self.admit(transaction, held, Act::Claim, |_| Ok(())))
    }

    /// Accepts or rejects the holder's token. Call it before you write.
    pub fn admit_in<T>(
        &self,
        transaction: T,
        held: &(impl HeldLock + ?Sized),
    ) -> Answer<S, T, impl Future<Output = Result<(), FenceError>>>
    where
        S: FenceStore<T>,
    {
        self.write_in(transaction, held, |_| Ok(()))
    }

    /// Calls `write` if the holder's token is accepted. Some stores call it again if another write happened at the same time.
    pub fn write_in<T, R>(
        &self,
        transaction: T,
        held: &(impl HeldLock + ?Sized),
        write: impl FnMut(&mut S::Data<'_>) -> Result<R, FenceError>,
    ) -> Answer<S, T, impl Future<Output = Result<R, FenceError>>>
    where
        S: FenceStore<T>,
    {
        S::answer(self.admit(transaction, held, Act::Write, write))
    }

    /// Raises the high-water mark to a floor that the cluster signed, unless it is higher already. Returns the mark.
    pub fn raise_to_floor_in<T>(
        &self,
        transaction: T,
        floor: &SignedFloor,
    ) -> Answer<S, T, impl Future<Output = Result<HighWaterMark, FenceError>>>
    where
        S: FenceStore<T>,
    {
        S::answer(async move {
            let token = floor.statement().floor;
            // The step is the same as for a claim with this token.
            let change = Change::Admit { act: Act::Claim, token, floor: None, is_after_release: false };
            let step = Step { key: self.check_floor(floor)?, change };
            match self.adapter.step(transaction, &step, |_, _| Ok(())).await {
                Ok(()) => Ok(HighWaterMark(token)),
                // The mark is higher than the floor already.
                Err(FenceError::Stale { lowest_accepted, .. }) => Ok(HighWaterMark(lowest_accepted)),
                Err(error) => Err(error),
            }
        })
    }

    /// Returns the high-water mark of a lock and slot. `None` means that no token was accepted yet.
    pub fn high_water_mark_in<T>(
        &self,
        transaction: T,
        lock: &LockName,
        slot: Slot,
    ) -> Answer<S, T, impl Future<Output = Result<Option<HighWaterMark>, FenceError>>>
    where
        S: FenceStore<T>,
    {
        S::answer(self.change(transaction, lock, slot, Change::Read))
    }

    /// See [`reset_high_water_mark`](Self::reset_high_water_mark).
    pub fn reset_high_water_mark_in<T>(
        &self,
        transaction: T,
        lock: &LockName,
        slot: Slot,
        mark: Option<HighWaterMark>,
    ) -> Answer<S, T, impl Future<Output = Result<Option<HighWaterMark>, FenceError>>>
    where
        S: FenceStore<T>,
    {
        S::answer(self.change(transaction, lock, slot, Change::Reset(mark)))
    }
}

/// These methods are for stores that run their own transactions.
impl<S: FenceStore> Fence<S> {
    /// Raises the high-water mark. A new holder does this first. From then on, writes of earlier holders are rejected.
    pub fn claim(
        &self,
        held: &(impl HeldLock + ?Sized),
    ) -> Answer<S, (), impl Future<Output = Result<(), FenceError>>> {
        self.claim_in((), held)
    }

    /// Raises the high-water mark, then reads. No earlier holder can change what was read.
    ///
    /// A read without a claim isn't safe. An earlier holder could still write after your read, because the mark would still be
    /// its own token. Your next write would then be based on outdated data.
    pub fn claim_and_read<R>(
        &self,
        held: &(impl HeldLock + ?Sized),
        mut read: impl FnMut(&S::Data<'_>) -> Result<R, FenceError>,
    ) -> Answer<S, (), impl Future<Output = Result<R, FenceError>>> {
        S::answer(self.admit((), held, Act::Claim, move |data| read(data)))
    }

    /// Calls `write` if the holder's token is accepted, in one atomic step.
    pub fn write<R>(
        &self,
        held: &(impl HeldLock + ?Sized),
        write: impl FnOnce(&mut S::Data<'_>) -> Result<R, FenceError>,
    ) -> Answer<S, (), impl Future<Output = Result<R, FenceError>>> {
        let mut write = Some(write);
        self.write_in((), held, move |data| match write.take() {
            Some(write) => write(data),
            // The store calls this again after a conflict, but `write` can run only once.
            None => Err(FenceError::Contended { store: "the resource".to_owned() }),
        })
    }

    /// Raises the high-water mark to a floor that the cluster signed, unless it is higher already. Returns the mark.
    ///
    /// When this call has succeeded, the mark is durable. The resource can then confirm to the cluster that it rejects all tokens
    /// below the floor, so that the cluster can end the lock-delay early.
    pub fn raise_to_floor(
        &self,
        floor: &SignedFloor,
    ) -> Answer<S, (), impl Future<Output = Result<HighWaterMark, FenceError>>> {
        self.raise_to_floor_in((), floor)
    }

    /// Returns the high-water mark of a lock and slot. `None` means that no token was accepted yet.
    pub fn high_water_mark(
        &self,
        lock: &LockName,
        slot: Slot,
    ) -> Answer<S, (), impl Future<Output = Result<Option<HighWaterMark>, FenceError>>> {
        self.high_water_mark_in((), lock, slot)
    }

    /// Replaces a wrong high-water mark, and returns the new one. Use the token of the current holder. `None` removes the mark.
    /// If the store has lost all its marks, call the adapter's `create` first.
    ///
    /// If an earlier holder may still be running, the mark must be higher than its token. Otherwise it could write again.
    pub fn reset_high_water_mark(
        &self,
        lock: &LockName,
        slot: Slot,
        mark: Option<HighWaterMark>,
    ) -> Answer<S, (), impl Future<Output = Result<Option<HighWaterMark>, FenceError>>> {
        self.reset_high_water_mark_in((), lock, slot, mark)
    }
}

impl<S: fmt::Debug> fmt::Debug for Fence<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence")
            .field("scope", &self.scope)
            .field("adapter", &self.adapter)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
