//! Tests the deprecated `Guard`, which has its own way to the store.
#![allow(deprecated, reason = "these names are tested")]

use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::guard::{Floor, Guard, Scope};

fn guard(cluster: &SigningCluster) -> Guard<MemoryResource<Vec<u64>>> {
    Guard::new(MemoryResource::new(Vec::new()), Scope::new(cluster.id(), LockName::new("orders").unwrap()))
}

fn write(
    guard: &Guard<MemoryResource<Vec<u64>>>,
    cluster: &SigningCluster,
    token: u64,
) -> Result<(), FenceError> {
    guard.write(&cluster.exclusive("orders", token), |data| {
        data.push(token);
        Ok(())
    })
}

#[test]
fn guard_rejects_a_holder_below_the_mark() {
    let cluster = SigningCluster::new(1);
    let guard = guard(&cluster);
    write(&guard, &cluster, 5).unwrap();
    guard.claim(&cluster.exclusive("orders", 7)).unwrap();
    assert!(matches!(write(&guard, &cluster, 5), Err(FenceError::Stale { .. })));
    write(&guard, &cluster, 7).unwrap();
    assert_eq!(guard.adapter().read(Vec::clone).unwrap(), [5, 7]);
    assert_eq!(guard.mark(&LockName::new("orders").unwrap(), Slot(0)).unwrap().unwrap().0.get(), 7);
}

#[test]
fn guard_rejects_another_lock_and_a_holder_below_the_floor() {
    let cluster = SigningCluster::new(1);
    let guard = guard(&cluster).with_floors(|_, _| Floor::At(Token::new(6).unwrap()));
    assert!(matches!(guard.claim(&cluster.exclusive("other", 9)), Err(FenceError::WrongLock { .. })));
    assert!(matches!(write(&guard, &cluster, 5), Err(FenceError::Stale { .. })));
    write(&guard, &cluster, 6).unwrap();
    assert_eq!(guard.adapter().read(Vec::clone).unwrap(), [6]);
}
