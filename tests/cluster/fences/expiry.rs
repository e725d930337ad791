//! Checks that a resource rejects an expired holder immediately, before another one gets the lock.

use std::time::{Duration, Instant};

use palisade_client::WatchedFloor;
use palisade_client::watch::{Filter, From, WatchUpdate};
use palisade_core::ids::Slot;
use palisade_proto::v1::{self, lock_event::Kind};
use palisade_testkit::live::{Live, WAIT_TIMEOUT, assert_in_time, name, soon};

use super::{Orders, hold_and_forget, prefix};

/// The floor must rise when the lease expires, and not only when this lock-delay ends. It is longer than the writers keep trying.
const LOCK_DELAY: Duration = Duration::from_secs(60);
/// The limit from the expiry of a lease until the first rejected write.
const REJECTED_WITHIN: Duration = Duration::from_secs(7);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_holder_is_rejected_before_the_next_grant() {
    let live = Live::start(3).await;
    let [node, other] = live.followers().await;
    let client = live.client_of(node);
    let floor_watch = client.watch_floors(&prefix("feed/"));
    let mut raw = live.raw(other).await;
    // The event watch only tells the test when each lease expires. The resources use the floor watch.
    let mut watch = client.watch(Filter::Prefix("feed/".to_owned()), From::Now);
    assert_eq!(soon("the watch starts", watch.next()).await.unwrap(), WatchUpdate::Progress);
    let mut holders = Vec::new();
    for at in 0..5 {
        let lock = format!("feed/{at}");
        let token = hold_and_forget(&live, &mut raw, other, &lock, LOCK_DELAY).await;
        soon("the watch has the grant", floor_watch.reached(token)).await.unwrap();
        assert_eq!(floor_watch.floor(&name("elsewhere"), Slot(0)), WatchedFloor::Unknown);
        let orders = Orders::new(&lock, floor_watch.clone());
        orders.write(token).unwrap();
        holders.push((lock, token, orders));
    }
    // Each holder keeps writing, because it doesn't know that its lease has expired.
    let writers = holders.into_iter().map(|(lock, token, orders)| {
        std::thread::spawn(move || {
            let until = Instant::now() + WAIT_TIMEOUT;
            while orders.write(token).is_ok() {
                assert!(Instant::now() < until, "the writes under {lock} are never rejected");
                std::thread::sleep(Duration::from_millis(1));
            }
            let rejected_at = Instant::now();
            assert!(orders.rejects(token));
            let counts = orders.fence.stats().counts();
            assert_eq!(
                (counts.claimed, counts.other),
                (0, 0),
                "there is no newer holder, so only the floor can reject the write"
            );
            (lock, rejected_at)
        })
    });
    let writers: Vec<_> = writers.collect();
    let mut expired = Vec::new();
    while expired.len() < writers.len() {
        let WatchUpdate::Entry(entry) = soon("the leases expire", watch.next()).await.unwrap() else {
            continue;
        };
        let seen = Instant::now();
        let ends = entry.events.iter().filter(|event| event.kind() == Kind::HoldEnded);
        for end in ends {
            assert_eq!(end.ended(), v1::EndReason::Expired);
            expired.push((end.lock.clone(), seen));
        }
    }
    for writer in writers {
        let (lock, rejected_at) = tokio::task::spawn_blocking(|| writer.join().unwrap()).await.unwrap();
        let (_, seen) = expired.iter().find(|(ended, _)| *ended == lock).unwrap();
        let took = rejected_at.saturating_duration_since(*seen);
        assert_in_time(&format!("the rejection under {lock}"), took, REJECTED_WITHIN);
    }
    client.close().await;
}
