//! The earlier name of `fence`.

use std::ops::Deref;
use std::sync::Arc;

use palisade_core::aliases;
use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;

use super::adapters::{Adapter, InTransaction};
pub use super::tally::Counted;
use crate::admit::{Act, HighWaterMark, MarkKey};
use crate::error::FenceError;
use crate::fence::Fence;
pub use crate::fence::{Floor, Rejection, Scope};
pub use crate::stats::Counts;
use crate::stats::FenceStats;
use crate::verifier::SignedFloor;

impl Scope {
    aliases! {
        fn and[self](lock: LockName) -> Self = self.with_lock(lock);
        fn slots[self](capacity: u32) -> Self = self.with_capacity(capacity);
    }
}

#[allow(non_snake_case, reason = "it stands for a variant")]
impl Floor {
    aliases! {
        const MarksAlone: Self = Self::Unknown;
        const Refuse: Self = Self::Required;
        fn At(floor: Token) -> Self = Self::Known(floor);
    }
}

/// A [`Fence`] with the earlier methods. It is a type of its own, because some of them had other parameters and results.
#[deprecated = "use Fence"]
#[derive(Debug)]
pub struct Guard<A>(pub(super) Fence<A>);

impl<A> Deref for Guard<A> {
    type Target = Fence<A>;

    fn deref(&self) -> &Fence<A> {
        &self.0
    }
}

#[allow(missing_docs, reason = "`Fence` describes the methods")]
impl<A> Guard<A> {
    pub fn new(adapter: A, scope: Scope) -> Self {
        Self(Fence::new(adapter, scope))
    }

    #[must_use]
    pub fn with_floors(self, floor: impl Fn(&LockName, Slot) -> Floor + Send + Sync + 'static) -> Self {
        Self(self.0.with_floors(floor))
    }

    #[must_use]
    pub fn on_stale(self, report: impl Fn(&Rejection<'_>) + Send + Sync + 'static) -> Self {
        Self(self.0.on_stale(report))
    }

    #[must_use]
    pub fn counted_in(self, stats: Arc<FenceStats>) -> Self {
        Self(self.0.with_stats(stats))
    }

    pub fn tally(&self) -> &Arc<FenceStats> {
        self.0.stats()
    }

    pub fn counts(&self) -> Counts {
        self.0.stats().counts()
    }

    pub fn metrics(&self) -> String {
        self.0.metrics()
    }

    pub fn adapter(&self) -> &A {
        self.0.adapter()
    }

    /// Checks the holder, lets `store` compare the token, and counts the decision. `store` sets the flag once it has accepted the
    /// token, so that an error of the caller's own write doesn't count as a rejection.
    fn admit<R>(
        &self,
        held: &(impl HeldLock + ?Sized),
        act: Act,
        store: impl FnOnce(&MarkKey, Option<Token>, &mut bool) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        let began = crate::stats::now();
        let (checked, mut is_accepted) = (self.0.check(held, act), false);
        let floor = checked.as_ref().ok().copied().flatten();
        let outcome =
            checked.and_then(|floor| store(&self.0.key(held.lock(), held.slot()), floor, &mut is_accepted));
        self.0.record(held, act, began, floor, outcome.as_ref().err().filter(|_| !is_accepted));
        outcome
    }

    /// A mark that is higher than the floor stays.
    fn raise_with(
        &self,
        floor: &SignedFloor,
        store: impl FnOnce(&MarkKey, Token) -> Result<(), FenceError>,
    ) -> Result<HighWaterMark, FenceError> {
        let token = floor.statement().floor;
        match store(&self.0.check_floor(floor)?, token) {
            Err(FenceError::Stale { lowest_accepted, .. }) => Ok(HighWaterMark(lowest_accepted)),
            result => result.map(|()| HighWaterMark(token)),
        }
    }
}

#[allow(missing_docs, reason = "`Fence` describes the methods")]
impl<A: Adapter> Guard<A> {
    pub fn claim(&self, held: &(impl HeldLock + ?Sized)) -> Result<HighWaterMark, FenceError> {
        self.claim_and_read(held, |_| Ok(HighWaterMark(held.token())))
    }

    pub fn claim_and_read<R>(
        &self,
        held: &(impl HeldLock + ?Sized),
        read: impl FnOnce(&A::Data<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        self.admit_with(held, Act::Claim, |data| read(data))
    }

    pub fn write<R>(
        &self,
        held: &(impl HeldLock + ?Sized),
        effect: impl FnOnce(&mut A::Data<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        self.admit_with(held, Act::Write, effect)
    }

    pub fn raise(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.raise_with(floor, |key, token| self.adapter().admit_with(key, None, token, |_| Ok(())))
    }

    pub fn mark(&self, lock: &LockName, slot: Slot) -> Result<Option<HighWaterMark>, FenceError> {
        self.adapter().mark(&self.0.key(lock, slot))
    }

    pub fn reset_mark(
        &self,
        lock: &LockName,
        slot: Slot,
        mark: Option<HighWaterMark>,
    ) -> Result<(), FenceError> {
        self.adapter().reset_mark(&self.0.key(lock, slot), mark)
    }

    fn admit_with<R>(
        &self,
        held: &(impl HeldLock + ?Sized),
        act: Act,
        effect: impl FnOnce(&mut A::Data<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        self.admit(held, act, |key, floor, is_accepted| {
            self.adapter().admit_with(key, floor, held.token(), |data| {
                *is_accepted = true;
                effect(data)
            })
        })
    }
}

#[allow(missing_docs, reason = "`Fence` describes the methods")]
impl<A: InTransaction> Guard<A> {
    pub fn claim_in(
        &self,
        transaction: &A::Transaction<'_>,
        held: &(impl HeldLock + ?Sized),
    ) -> Result<(), FenceError> {
        self.admit(held, Act::Claim, |key, floor, _| {
            self.adapter().admit_in(transaction, key, floor, held.token())
        })
    }

    pub fn admit_in(
        &self,
        transaction: &A::Transaction<'_>,
        held: &(impl HeldLock + ?Sized),
    ) -> Result<(), FenceError> {
        self.admit(held, Act::Write, |key, floor, _| {
            self.adapter().admit_in(transaction, key, floor, held.token())
        })
    }

    pub fn raise_in(
        &self,
        transaction: &A::Transaction<'_>,
        floor: &SignedFloor,
    ) -> Result<HighWaterMark, FenceError> {
        self.raise_with(floor, |key, token| self.adapter().admit_in(transaction, key, None, token))
    }
}
