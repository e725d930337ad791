//! Tests what is specific to the shards of the Rust client. tests/suites/shards has groups with members in all languages.

use std::time::Duration;

use palisade_client::{AcquireError, Shard, Shards};
use palisade_proto::v1;
use palisade_testkit::live::{Live, name, soon};

use super::TTL;

async fn next(shards: &mut Shards) -> Shard {
    soon("a shard is granted", shards.next()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shard_moves_only_after_it_is_dropped() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let mut first = client.shards("orders", 2).join().await.unwrap();
    let (kept, moving) = (next(&mut first).await, next(&mut first).await);
    let mut second = client.shards("orders", 2).join().await.unwrap();
    soon("the newer shard is leaving", moving.leaving()).await;
    assert!(moving.check().is_ok() && !kept.is_leaving());
    let (slot, token) = (moving.slot(), moving.token());
    drop(moving);
    let moved = next(&mut second).await;
    assert!(moved.slot() == slot && moved.token() > token);

    drop(first);
    soon("a dropped member leaves", kept.leaving()).await;
    drop(kept);
    assert!(!next(&mut second).await.previous().unwrap().ended.starts_lock_delay());
    let wrong = client.shards("orders", 1).join().await;
    assert!(matches!(wrong, Err(AcquireError::CapacityMismatch { capacity: 2, .. })), "{wrong:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_keeps_a_leaving_shard_loses_all() {
    let live = Live::start(1).await;
    let client = live.client(Duration::from_secs(4));
    let join = || {
        client.shards("orders", 2).lock_delay(Duration::ZERO).handover_timeout(Duration::from_secs(1)).join()
    };
    let mut hanging = join().await.unwrap();
    let kept = [next(&mut hanging).await, next(&mut hanging).await];
    let mut other = join().await.unwrap();
    let taken = [next(&mut other).await, next(&mut other).await];
    assert!(kept.iter().all(|shard| shard.check().is_err()));
    let lock = client.get_lock(&name("orders/shards")).await.unwrap();
    assert_eq!(lock.previous.unwrap().ended(), v1::EndReason::Expired);

    drop(kept);
    let [_older, newer] = taken;
    soon("the first member has joined again", newer.leaving()).await;
    drop(newer);
    assert!(next(&mut hanging).await.check().is_ok());
}
