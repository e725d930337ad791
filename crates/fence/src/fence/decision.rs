//! The private part of `Fence`: decides about one claim or write. Read `Fence::admit` first.
//!
//! 1. `check` tests everything except the token: the holder's own view of its lock, the cluster, lock, slot and mode.
//! 2. In one atomic step, the store compares the token with the high-water mark, raises the mark and writes the data.
//! 3. `record` counts the result, and notifies the holder if its token was stale.

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot, WallTime};
use palisade_core::mode::Mode;
use palisade_core::rejections::{Refused, RejectedBy, StaleHolder, Writer};
use palisade_core::sequencer::issuer;
use palisade_core::signed_floor::FloorStatement;
use palisade_core::token::Token;

use super::{Fence, Floor, Rejection, Writers};
use crate::adapters::FenceStore;
use crate::admit::{Act, Change, HighWaterMark, MarkKey, Step};
use crate::error::FenceError;
use crate::stats::{self, Decision};
use crate::verifier::SignedFloor;

impl<S> Fence<S> {
    /// Accepts or rejects the holder's token, calls `write` if it was accepted, and counts the decision.
    pub(super) async fn admit<T, R>(
        &self,
        transaction: T,
        held: &(impl HeldLock + ?Sized),
        act: Act,
        mut write: impl FnMut(&mut S::Data<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError>
    where
        S: FenceStore<T>,
    {
        let began = stats::now();
        let mut write_failed = false;
        let mut floor = None;
        let outcome = match self.check(held, act) {
            Ok(known) => {
                floor = known;
                let step = self.admission(held, act, floor);
                let write = |_, data: &mut S::Data<'_>| write(data).inspect_err(|_| write_failed = true);
                self.adapter.step(transaction, &step, write).await
            }
            Err(error) => Err(error),
        };
        // Only errors of the fence and the store count as rejections. If the caller's own write fails, the token was accepted.
        // That is true even if `write` returns `Stale` because it used another fenced resource.
        //
        // With Redis, the caller's write is a list of commands that the store runs. If one of them fails, the store returns
        // `Effect` without calling `write`, so `write_failed` stays false.
        let rejection = outcome.as_ref().err();
        let rejection = rejection.filter(|error| !write_failed && !matches!(error, FenceError::Effect(_)));
        self.record(held, act, began, floor, rejection);
        outcome
    }

    /// Reads or resets a high-water mark, and returns it.
    pub(super) async fn change<T>(
        &self,
        transaction: T,
        lock: &LockName,
        slot: Slot,
        change: Change,
    ) -> Result<Option<HighWaterMark>, FenceError>
    where
        S: FenceStore<T>,
    {
        let step = Step { key: self.key(lock, slot), change };
        self.adapter.step(transaction, &step, |mark, _| Ok(mark)).await
    }

    /// Returns the step that accepts or rejects the holder's token.
    pub(crate) fn admission(&self, held: &(impl HeldLock + ?Sized), act: Act, floor: Option<Token>) -> Step {
        let change =
            Change::Admit { act, token: held.token(), floor, is_after_release: held.is_after_release() };
        Step { key: self.key(held.lock(), held.slot()), change }
    }

    fn key(&self, lock: &LockName, slot: Slot) -> MarkKey {
        MarkKey { cluster: self.scope.cluster, lock: lock.clone(), slot }
    }

    /// Checks everything except the token, and returns the cluster's token floor, if it is known.
    pub(crate) fn check(
        &self,
        held: &(impl HeldLock + ?Sized),
        act: Act,
    ) -> Result<Option<Token>, FenceError> {
        // A holder that knows that it lost its lock is stopped without a call to the store.
        held.check()?;
        let lock = held.lock();
        // The cluster can only be checked if the holder names it. A verified sequencer does, but a lock guard or a `TrustedToken`
        // doesn't.
        if let Some(presented) = held.issuer().filter(|presented| *presented != self.issuer) {
            let presented = presented.to_owned();
            return Err(FenceError::WrongCluster { presented, expected: self.issuer.clone() });
        }
        self.check_lock_and_slot(lock, held.slot())?;
        if act == Act::Write && held.mode() == Mode::Shared && self.scope.writers == Writers::Exclusive {
            return Err(FenceError::WrongMode { lock: lock.clone(), mode: held.mode() });
        }
        match (self.floor)(lock, held.slot()) {
            Floor::Known(floor) => Ok(Some(floor)),
            Floor::Unknown => Ok(None),
            Floor::Required => Err(FenceError::NoFloor { lock: lock.clone() }),
        }
    }

    /// Returns the key of the high-water mark for a signed floor. Fails if the floor is for another cluster, lock or slot.
    pub(crate) fn check_floor(&self, floor: &SignedFloor) -> Result<MarkKey, FenceError> {
        let FloorStatement { cluster, lock, slot, .. } = floor.statement();
        if *cluster != self.scope.cluster {
            let presented = issuer(*cluster);
            return Err(FenceError::WrongCluster { presented, expected: self.issuer.clone() });
        }
        self.check_lock_and_slot(lock, *slot)?;
        Ok(self.key(lock, *slot))
    }

    fn check_lock_and_slot(&self, lock: &LockName, slot: Slot) -> Result<(), FenceError> {
        if !self.scope.locks.contains(lock) {
            let expected = self.scope.locks.iter().map(LockName::as_str).collect::<Vec<_>>().join(", ");
            return Err(FenceError::WrongLock { presented: lock.clone(), expected });
        }
        if slot.0 >= self.scope.slots {
            let (lock, slots) = (lock.clone(), self.scope.slots);
            return Err(FenceError::WrongSlot { lock, presented: slot, slots });
        }
        Ok(())
    }

    /// Counts a decision. If the token was stale, also notifies the holder and calls `on_stale`. `began` is a time before
    /// the token was checked.
    pub(crate) fn record(
        &self,
        held: &(impl HeldLock + ?Sized),
        act: Act,
        began: WallTime,
        floor: Option<Token>,
        rejection: Option<&FenceError>,
    ) {
        let (slot, presented) = (held.slot(), held.token());
        let decision = match (rejection, act) {
            (Some(&FenceError::Stale { lowest_accepted, .. }), _) => {
                held.rejected(lowest_accepted);
                let (lock, client) = (held.lock(), held.client());
                let sequencer = held.sequencer();
                (self.on_stale)(&Rejection { lock, slot, presented, lowest_accepted, client, sequencer });
                // The lowest accepted token is the floor or the high-water mark, whichever is higher.
                let above = if floor == Some(lowest_accepted) {
                    RejectedBy::Floor
                } else {
                    RejectedBy::HighWaterMark
                };
                let holder = StaleHolder {
                    lock: lock.clone(),
                    slot,
                    presented,
                    client: client.filter(|client| !client.as_str().is_empty()).cloned(),
                    acquisition: held.acquisition(),
                };
                Decision::Stale(holder, Refused { count: 1, lowest_accepted, above })
            }
            (Some(error), _) => Decision::Other(error.response().reason),
            (None, Act::Claim) => Decision::Claimed,
            (None, Act::Write) => {
                let (lock, client) = (held.lock().clone(), held.client().cloned());
                Decision::Written(Writer { lock, slot, token: presented, client }, began)
            }
        };
        // All locks outside the scope are counted together, as `None`. Otherwise, callers with many different locks could make
        // the statistics grow without limit.
        let lock = self.scope.locks.get(held.lock());
        self.stats.count(lock, held.client(), decision);
    }
}
