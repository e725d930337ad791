//! Tests the decisions of a fence, with data in memory. Token 34 belongs to an earlier holder, and 41 to the next
//! one.

use std::sync::{Arc, Mutex};

use palisade_core::held_lock::NotHolding;
use palisade_core::mode::Mode;
use palisade_core::rejections::RejectedBy;

use super::*;
use crate::adapters::memory::MemoryResource;
use crate::conformance::SigningCluster;
use crate::stats::Counts;
use crate::trusted::TrustedToken;

const LOCK: &str = "orders/shard-7";

type Orders = Fence<MemoryResource<Vec<u64>>>;

fn lock() -> LockName {
    LockName::new(LOCK).unwrap()
}

fn token(number: u64) -> Token {
    Token::new(number).unwrap()
}

fn orders(cluster: &SigningCluster) -> Orders {
    Fence::new(MemoryResource::new(Vec::new()), Scope::new(cluster.id(), lock()))
}

fn push(orders: &Orders, held: &impl HeldLock) -> Result<(), FenceError> {
    orders.write(held, |orders| {
        orders.push(held.token().get());
        Ok(())
    })
}

#[test]
fn floor_rejects_a_token_before_the_next_holder_writes() {
    let cluster = SigningCluster::new(1);
    let floor = Arc::new(Mutex::new(Floor::Unknown));
    let current = Arc::clone(&floor);
    let orders = orders(&cluster).with_floors(move |_, _| *current.lock().unwrap());
    push(&orders, &cluster.exclusive(LOCK, 34)).unwrap();
    *floor.lock().unwrap() = Floor::Known(token(41));
    let result = push(&orders, &cluster.exclusive(LOCK, 34));
    assert!(matches!(result, Err(FenceError::Stale { lowest_accepted, .. }) if lowest_accepted == token(41)));
    assert_eq!(orders.high_water_mark(&lock(), Slot(0)).unwrap(), Some(HighWaterMark(token(34))));
    push(&orders, &cluster.exclusive(LOCK, 41)).unwrap();
    *floor.lock().unwrap() = Floor::Required;
    let holder = cluster.exclusive(LOCK, 41);
    assert!(matches!(push(&orders, &holder), Err(FenceError::NoFloor { .. })));
    assert!(holder.check().is_ok(), "a missing floor must not reject the holder");
}

#[test]
fn on_stale_is_called_once_per_holder_with_both_tokens() {
    let cluster = SigningCluster::new(1);
    let reports = Arc::new(Mutex::new(Vec::new()));
    let sender = Arc::clone(&reports);
    let orders = orders(&cluster).on_stale(move |rejection| {
        let tokens = (rejection.presented.get(), rejection.lowest_accepted.get());
        sender.lock().unwrap().push((rejection.lock.to_string(), tokens, rejection.sequencer.is_some()));
    });
    let old = cluster.exclusive(LOCK, 34);
    push(&orders, &cluster.exclusive(LOCK, 41)).unwrap();
    orders.claim(&cluster.exclusive(LOCK, 42)).unwrap();
    assert!(push(&orders, &old).is_err());
    assert!(push(&orders, &old).is_err());
    assert_eq!(*reports.lock().unwrap(), [(LOCK.to_owned(), (34, 42), true)]);
    // The second write of `old` counts as `other`. The holder already knows that it was rejected, so the fence fails before
    // it compares the token.
    assert_eq!(orders.stats().counts(), Counts { claimed: 1, written: 1, stale: 1, other: 1 });
}

#[test]
fn rejection_names_the_holder_and_the_cause() {
    let cluster = SigningCluster::new(1);
    let stats = Arc::new(FenceStats::default());
    let orders = orders(&cluster).with_stats(Arc::clone(&stats));
    push(&orders, &cluster.exclusive(LOCK, 41)).unwrap();
    let reject = |orders: &Orders, stale: u64| {
        assert!(push(orders, &cluster.exclusive(LOCK, stale)).is_err_and(|error| error.is_stale()));
        let rejections = stats.take_rejections().stale;
        let (holder, rejection) = rejections.first_key_value().unwrap();
        assert_eq!((rejections.len(), holder.presented, rejection.count), (1, token(stale), 1));
        assert_eq!((&holder.lock, holder.slot), (&lock(), Slot(0)));
        assert!(holder.acquisition.is_some(), "the sequencer contains the acquisition");
        // The sequencers of `SigningCluster` have an empty client name.
        assert_eq!(holder.client, None, "an empty name must count as no client");
        (rejection.lowest_accepted, rejection.above)
    };
    assert_eq!(reject(&orders, 34), (token(41), RejectedBy::HighWaterMark));
    let orders = orders.with_floors(|_, _| Floor::Known(token(52)));
    assert_eq!(reject(&orders, 41), (token(52), RejectedBy::Floor));
    let orders = orders.with_floors(|_, _| Floor::Known(token(30)));
    assert_eq!(
        reject(&orders, 34),
        (token(41), RejectedBy::HighWaterMark),
        "a floor below the high-water mark must have no effect"
    );
    assert_eq!((orders.stats().counts().stale, stats.counts().stale), (3, 3));
}

#[test]
fn rejected_holder_is_stopped_without_a_call_to_the_store() {
    let cluster = SigningCluster::new(1);
    let orders = orders(&cluster);
    let holder = cluster.exclusive(LOCK, 34);
    holder.rejected(token(41));
    let result = push(&orders, &holder);
    assert!(matches!(result, Err(FenceError::NotHolding(NotHolding::Rejected { .. }))));
    assert_eq!(orders.high_water_mark(&lock(), Slot(0)).unwrap(), None);
}

#[test]
fn failed_write_does_not_reject_the_holder() {
    let cluster = SigningCluster::new(1);
    let orders = orders(&cluster);
    let holder = cluster.exclusive(LOCK, 34);
    let failed = orders.write(&holder, |_| Err::<(), _>(FenceError::effect("the order is malformed")));
    assert!(matches!(failed, Err(FenceError::Effect(_))));
    // This write fails with `Stale`, as if it had used a second resource that rejected the token of another lock. The error must
    // not count as a rejection of `holder`.
    let nested = orders.write(&holder, |_| {
        Err::<(), _>(FenceError::Stale {
            lock: lock(),
            slot: Slot(0),
            presented: token(1),
            lowest_accepted: token(2),
        })
    });
    assert!(nested.is_err());
    assert!(holder.check().is_ok());
    assert_eq!(orders.stats().counts().stale, 0);
    push(&orders, &holder).unwrap();
}

#[test]
fn resource_is_unusable_after_a_write_panicked() {
    let cluster = SigningCluster::new(1);
    let orders = orders(&cluster);
    let write = || orders.write(&cluster.exclusive(LOCK, 34), |_| -> Result<(), _> { panic!("half-way") });
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(write)).is_err());
    assert!(matches!(push(&orders, &cluster.exclusive(LOCK, 41)), Err(FenceError::Poisoned)));
}

#[test]
fn trusted_token_is_checked_like_a_sequencer() {
    let cluster = SigningCluster::new(1);
    let orders = orders(&cluster);
    let old = TrustedToken::exclusive(lock(), token(34));
    push(&orders, &old).unwrap();
    push(&orders, &cluster.exclusive(LOCK, 41)).unwrap();
    assert!(push(&orders, &old).is_err_and(|error| error.is_stale()));
    assert!(old.check().is_err());
    let shared = TrustedToken::new(lock(), Slot(0), Mode::Shared, token(50));
    assert!(matches!(push(&orders, &shared), Err(FenceError::WrongMode { .. })));
}

/// The fence has a floor of 60 from `with_floors`, which has no signature. `raise_to_floor` must ignore it, and store the signed
/// floor 41.
#[test]
fn only_signed_floors_change_the_high_water_mark() {
    let cluster = SigningCluster::new(1);
    let orders = orders(&cluster).with_floors(|_, _| Floor::Known(token(60)));
    let floor = cluster.verifier().floor(&cluster.floor(LOCK, 0, 41)).unwrap();
    orders.raise_to_floor(&floor).unwrap();
    assert_eq!(orders.high_water_mark(&lock(), Slot(0)).unwrap(), Some(HighWaterMark(token(41))));
    let orders = self::orders(&cluster).with_floors(|_, _| Floor::Required);
    assert!(
        orders.raise_to_floor(&floor).is_ok(),
        "a signed floor must be stored even if the current floor is unknown"
    );
}

#[test]
fn a_pause_after_the_token_check_makes_no_write_look_late() {
    let cluster = SigningCluster::new(1);
    let orders = orders(&cluster);
    let accepted_at = orders.write(&cluster.exclusive(LOCK, 34), |_| {
        let accepted_at = crate::stats::now();
        while crate::stats::now() == accepted_at {}
        Ok(accepted_at)
    });
    let (_, writes) = orders.stats().take_rejections().accepted.pop_first().unwrap();
    assert!(writes.first_at <= writes.last_at && writes.last_at <= accepted_at.unwrap(), "{writes:?}");
}
