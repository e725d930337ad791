//! Tests semaphores, requests for several locks, and deadlock detection.
//!
//! `caller` opens a session for unary calls. `acquire(number, locks, wait)` builds a request, where `TRY` means that it fails
//! instead of waiting.

use palisade_proto::convert::error::error_of;
use palisade_proto::v1;
use palisade_testkit::live::{Live, TRY, WAIT, eventually, insist, release, status_name};
use serde_json::json;

use super::{acquire, caller, part, slots};

/// Returns the parts of a request for `slots` slots of a semaphore that has `capacity` slots.
fn semaphore(lock: &str, capacity: u32, slots: u32) -> Vec<v1::LockPart> {
    vec![v1::LockPart { capacity, slots, ..part(lock) }]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_locks_are_granted_together_or_not_at_all() {
    let mut live = Live::start(3).await;
    let [follower, other_follower] = live.followers().await;
    let mut one = caller(&live, follower, "one").await;
    let pool = one.acquire(acquire(1, semaphore("pool", 3, 2), TRY)).await.unwrap();
    assert_eq!(slots(&pool), [("pool", 0), ("pool", 1)]);
    let left = one.acquire(acquire(2, vec![part("left")], TRY)).await.unwrap();
    let mut two = caller(&live, other_follower, "two").await;
    let last = two.acquire(acquire(1, semaphore("pool", 3, 1), TRY)).await.unwrap();
    assert_eq!(slots(&last), [("pool", 2)]);
    let mismatch = two.acquire(acquire(2, semaphore("pool", 4, 1), TRY)).await.unwrap_err();
    assert_eq!(status_name(&mismatch), "CAPACITY_MISMATCH");

    // This request needs `left` (held), `right` (free) and a slot of `pool` (full). It holds none of them while it waits.
    let mut three = caller(&live, follower, "three").await;
    let all = [vec![part("left"), part("right")], semaphore("pool", 3, 1)].concat();
    let waiting = tokio::spawn(three.clone().wait_for(acquire(1, all, WAIT)));
    let right = eventually("the request waits", async || {
        let answer = live.http(follower).get("/v1/get_lock?lock=right").await?.json();
        (!answer["lock"]["queue"].as_array()?.is_empty()).then(|| answer["lock"].clone())
    })
    .await;
    assert_eq!((&right["held"], right["queue"][0]["locks"].as_array().unwrap().len()), (&json!(false), 3));
    // Although `right` is free, a later request can't overtake the waiting one. So a request that doesn't wait fails.
    let behind = two.acquire(acquire(3, vec![part("right")], TRY)).await.unwrap_err();
    assert_eq!(status_name(&behind), "LOCK_HAS_WAITERS");

    let (leader, term) = live.leader_and_term().await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    insist("the first release", async || one.release(release(&left)).await).await.unwrap();
    assert!(!waiting.is_finished(), "all slots of the semaphore are still held");
    // Session `one` releases one of its two slots. Now everything that the waiting request needs is free.
    let slot = v1::ReleaseRequest { slot: Some(1), ..release(&pool) };
    insist("a slot", async || one.release(slot.clone()).await).await.unwrap();
    let granted = waiting.await.unwrap().unwrap();
    assert_eq!(slots(&granted), [("left", 0), ("right", 0), ("pool", 1)]);
    assert!(
        granted.parts.iter().all(|part| part.token == granted.token),
        "all parts must have the same token: {granted:?}"
    );
    let all = v1::ReleaseRequest { number: 1, token: granted.token, ..v1::ReleaseRequest::default() };
    assert_eq!(three.release(all).await.unwrap().ended(), v1::EndReason::Released);
    let after = two.acquire(acquire(4, vec![part("left"), part("right")], TRY)).await.unwrap();
    assert_eq!(slots(&after), [("left", 0), ("right", 0)]);
}

/// Task 1 holds `up` and waits for `down`. Task 2 holds `down`, so its request for `up` would complete a cycle and must fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_fails_and_names_all_participants() {
    let live = Live::start(3).await;
    let (mut one, mut two) = (caller(&live, 0, "one").await, caller(&live, 1, "two").await);
    let request_of_task = |number, lock: &str, task: &str, wait| v1::AcquireRequest {
        task: task.to_owned(),
        ..acquire(number, vec![part(lock)], wait)
    };
    one.acquire(request_of_task(1, "up", "task 1", TRY)).await.unwrap();
    let down = two.acquire(request_of_task(1, "down", "task 2", TRY)).await.unwrap();
    let mut waiting = one.clone();
    let wait = request_of_task(2, "down", "task 1", WAIT);
    let waiting = tokio::spawn(async move { waiting.acquire(wait).await });
    let queued = async || (live.status(0).await?.waiters == 1).then_some(());
    eventually("the first request waits", queued).await;
    let refused = two.acquire(request_of_task(2, "up", "task 2", WAIT)).await.unwrap_err();
    let error = error_of(&refused).unwrap();
    let steps: Vec<_> = error.deadlock.iter().map(|step| (step.task.as_str(), step.lock.as_str())).collect();
    assert_eq!(
        (error.name.as_str(), &steps[..]),
        ("WOULD_DEADLOCK", &[("task 2", "up"), ("task 1", "down")][..])
    );
    // The failed request had no effect. The waiting request of task 1 succeeds when `down` is released.
    two.release(release(&down)).await.unwrap();
    assert_eq!(slots(&waiting.await.unwrap().unwrap()), [("down", 0)]);
    let metrics = {
        let leader = live.leader().await;
        live.http(leader).get("/metrics").await.unwrap().body
    };
    assert!(
        metrics.contains("palisade_deadlocks_total{detected_by=\"acquire\"} 1"),
        "the metric must count the deadlock"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_needs_neither_lock_name_nor_slot() {
    let live = Live::start(1).await;
    let mut first = caller(&live, 0, "first").await;
    let mut second = caller(&live, 0, "second").await;
    first.acquire(acquire(1, semaphore("pool", 3, 1), TRY)).await.unwrap();
    let grant = second.acquire(acquire(1, semaphore("pool", 3, 1), TRY)).await.unwrap();
    assert_eq!(slots(&grant), [("pool", 1)]);
    let release = v1::ReleaseRequest { number: 1, token: grant.token, ..v1::ReleaseRequest::default() };
    // The first release names neither the lock nor the slot. The second one repeats it and names only the lock. Both must
    // succeed, although the hold is on slot 1 and not on the default slot 0.
    for lock in ["", "pool"] {
        let release = v1::ReleaseRequest { lock: lock.to_owned(), ..release.clone() };
        assert_eq!(second.release(release).await.unwrap().ended(), v1::EndReason::Released);
    }
}
