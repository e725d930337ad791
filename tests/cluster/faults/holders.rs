//! Tests features of the Rust client against real nodes: checkpoints, progress timeouts, broken locks, several locks at once,
//! semaphores and deadlock detection.

use std::time::{Duration, Instant};

use palisade_client::{AcquireError, LostReason, Session};
use palisade_core::ids::TaskName;
use palisade_core::reply::EndReason;
use palisade_testkit::live::{Live, eventually, hold, name, soon};

const TTL: Duration = Duration::from_secs(60);

/// Waits until the queue of a lock has this number of waiters.
async fn wait_for_queue(live: &Live, lock: &str, waiters: usize) {
    let client = live.client(TTL);
    eventually("the requests are in the queue", async || {
        let view = client.get_lock(&name(lock)).await.unwrap();
        (view.queue.len() == waiters).then_some(())
    })
    .await;
}

fn task(name: &str) -> TaskName {
    TaskName::new(name).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_holder_gets_the_checkpoint() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let (session, next_session) =
        (client.open_session().await.unwrap(), client.open_session().await.unwrap());
    let first = hold(&session, "orders").await;
    first.set_metadata("10.0.0.1:80").await.unwrap();
    first.save_checkpoint("page 7").await.unwrap();
    let next = tokio::spawn(next_session.lock(name("orders")).acquire());
    wait_for_queue(&live, "orders", 1).await;
    let token = first.token();
    first.release().await.unwrap();
    let second = soon("the next waiter gets the lock", next).await.unwrap().unwrap();
    let previous = second.previous().unwrap();
    assert_eq!((previous.token, previous.ended), (token, EndReason::Released));
    assert_eq!(second.checkpoint(), Some("page 7"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hold_without_progress_ends_but_its_session_stays() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let timeout = Duration::from_secs(2);
    let request = session.lock(name("orders")).progress_timeout(timeout).lock_delay(Duration::ZERO);
    let guard = request.acquire().await.unwrap();
    let start = Instant::now();
    while start.elapsed() < 2 * timeout {
        guard.report_progress().await.unwrap();
        tokio::time::sleep(timeout / 4).await;
    }
    assert!(guard.check().is_ok(), "the lock is held as long as the holder reports progress");
    soon("the guard is suspended", guard.suspended()).await;
    assert_eq!(soon("the guard is lost", guard.lost()).await, LostReason::Ended(EndReason::Overdue));
    hold(&session, "orders").await.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guard_is_lost_when_an_admin_breaks_its_lock() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    let broken = client.break_lock(guard.lock(), guard.slot(), guard.token(), Some(Duration::ZERO)).await;
    assert_eq!(broken.unwrap().holders.len(), 1);
    assert_eq!(soon("the guard is lost", guard.lost()).await, LostReason::Ended(EndReason::Broken));
    assert!(matches!(guard.set_metadata("late").await, Err(palisade_client::HoldError::NotHeld { .. })));
    hold(&session, "orders").await.release().await.unwrap();
}

async fn acquire_both(session: &Session) -> palisade_client::GuardSet {
    let acquiring = session.lock_all([name("a"), name("b")]).task(task("both")).acquire();
    soon("both locks are granted", acquiring).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_locks_are_acquired_and_released_together() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let both = acquire_both(&session).await;
    let tokens: Vec<_> = both.guards().map(|guard| guard.token()).collect();
    assert!(tokens.len() == 2 && tokens[0] == tokens[1]);
    both.release().await.unwrap();
    // Dropping the guards releases both locks as well.
    drop(acquire_both(&session).await);
    acquire_both(&session).await.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_semaphore_grants_only_as_many_slots_as_it_has() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let request = |count| session.lock(name("slots")).capacity(3).slots(count);
    let guards = request(2).acquire().await.unwrap();
    let slots: Vec<u32> = guards.guards().map(|guard| guard.slot().0).collect();
    assert_eq!(slots, [0, 1]);
    assert!(matches!(request(2).try_now().acquire().await, Err(AcquireError::Held { .. })));
    let other = session.lock(name("slots")).capacity(4).try_now().acquire().await;
    assert!(matches!(other, Err(AcquireError::CapacityMismatch { capacity: 3, .. })), "{other:?}");
    guards.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_would_complete_a_deadlock_fails() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let acquire = |lock, by| session.lock(name(lock)).task(task(by)).acquire();
    let _first = acquire("a", "one").await.unwrap();
    let _second = acquire("b", "two").await.unwrap();
    let waiting = tokio::spawn(acquire("b", "one"));
    wait_for_queue(&live, "b", 1).await;
    let result = soon("the request fails", acquire("a", "two")).await;
    let Err(AcquireError::WouldDeadlock { deadlock, .. }) = result else { panic!("{result:?}") };
    let mut tasks: Vec<_> = deadlock.iter().map(|step| step.task.as_str()).collect();
    tasks.sort_unstable();
    assert_eq!(tasks, ["one", "two"]);
    waiting.abort();
}
