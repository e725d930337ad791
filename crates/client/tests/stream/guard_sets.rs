//! Tests requests for several locks, or for several slots of a semaphore.

use palisade_client::{AcquireError, GuardSet, LostReason, Part};
use palisade_core::ids::{LockName, TaskName};
use palisade_core::reply::EndReason;
use palisade_proto::v1;
use palisade_proto::v1::event::Event;
use palisade_proto::v1::response::Result as ResponseBody;

use crate::fake::{Setup, acquire, finished, granted, orders, part, release, released, within_timeout};

fn stock() -> LockName {
    LockName::new("stock").expect("a valid name")
}

/// Returns a grant of both locks, `orders` and `stock`.
fn grant_of_both(token: u64) -> v1::Grant {
    v1::Grant { parts: vec![part("orders", 0, token), part("stock", 0, token)], ..granted(7, 1, token) }
}

/// Acquires `orders` and `stock` in one request, under token 40.
async fn acquire_both(setup: &mut Setup) -> GuardSet {
    let acquiring = tokio::spawn(setup.session.lock_all([orders(), stock()]).acquire());
    let request = setup.stream.next_request().await;
    let names: Vec<&str> = acquire(&request).locks.iter().map(|part| part.lock.as_str()).collect();
    assert_eq!(names, ["orders", "stock"]);
    setup.stream.respond_renewed(&request, ResponseBody::Acquire(grant_of_both(40)), true).await;
    finished(acquiring).await.expect("the locks are granted")
}

#[tokio::test]
async fn several_locks_are_acquired_and_released_in_one_request() {
    let mut setup = Setup::start().await;
    let guards = acquire_both(&mut setup).await;
    assert!(guards.guards().all(|guard| guard.token().get() == 40));
    assert!(guards.check().is_ok() && guards.of(&stock()).is_some());
    let releasing = tokio::spawn(guards.release());
    let first = setup.stream.next_request().await;
    // Without the name of a lock, the request releases all of them.
    assert_eq!((release(&first).lock.as_str(), release(&first).token), ("", 40));
    let listed = vec![v1::BoundAcquisition { number: 1, grant: Some(grant_of_both(40)) }];
    let mut stream = setup.stream.reconnect(&mut setup.node, listed).await;
    let second = stream.next_request().await;
    assert_eq!(second.op, first.op);
    stream.respond(&second, released()).await;
    assert!(finished(releasing).await.is_ok());
}

#[tokio::test]
async fn each_guard_of_a_set_is_released_or_lost_on_its_own() {
    let mut setup = Setup::start().await;
    let mut guards = acquire_both(&mut setup).await.into_guards();
    let (second, first) = (guards.pop().expect("a guard of stock"), guards.pop().expect("a guard of orders"));
    let releasing = tokio::spawn(first.release());
    let request = setup.stream.next_request().await;
    assert_eq!(release(&request).lock, "orders");
    setup.stream.respond(&request, released()).await;
    assert!(finished(releasing).await.is_ok());
    assert!(second.check().is_ok());
    // After each reconnect, the node lists what the session holds. The first time, the list has `stock`, so its guard stays
    // valid.
    let left = v1::Grant { parts: vec![part("stock", 0, 40)], ..granted(7, 1, 40) };
    let listed = vec![v1::BoundAcquisition { number: 1, grant: Some(left) }];
    setup.stream = setup.stream.reconnect(&mut setup.node, listed).await;
    setup.sync().await;
    assert!(second.check().is_ok());
    // The second time, `stock` is missing from the list, so its guard is lost.
    let other = v1::Grant { parts: vec![part("orders", 0, 40)], ..granted(7, 1, 40) };
    let listed = vec![v1::BoundAcquisition { number: 1, grant: Some(other) }];
    setup.stream = setup.stream.reconnect(&mut setup.node, listed).await;
    assert_eq!(within_timeout(second.lost()).await, LostReason::Ended(EndReason::Forgotten));
}

#[tokio::test]
async fn a_guard_set_fails_its_check_after_losing_one_lock() {
    let mut setup = Setup::start().await;
    let guards = acquire_both(&mut setup).await;
    let suspended = guards.suspended();
    let ended = v1::HoldEnded {
        number: 1,
        lock: "stock".to_owned(),
        slot: 0,
        token: 40,
        ended: v1::EndReason::Broken.into(),
    };
    setup.stream.send_event(7, Event::HoldEnded(ended)).await;
    let lost = palisade_client::SessionState::Lost(LostReason::Ended(EndReason::Broken));
    assert_eq!(within_timeout(suspended).await, lost);
    assert!(guards.check().is_err());
    assert_eq!(guards.remaining(), None);
    assert!(guards.of(&orders()).is_some_and(|guard| guard.check().is_ok()));
    drop(guards);
    assert_eq!(
        release(&setup.stream.next_request().await).lock,
        "orders",
        "only the lock that is still held is released"
    );
}

#[tokio::test]
async fn each_guard_of_a_semaphore_has_its_own_slot() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).capacity(5).slots(2).acquire());
    let request = setup.stream.next_request().await;
    assert_eq!((acquire(&request).locks[0].capacity, acquire(&request).locks[0].slots), (5, 2));
    let parts = vec![part("orders", 1, 40), part("orders", 4, 40)];
    let grant = v1::Grant { parts, ..granted(7, 1, 40) };
    setup.stream.respond_renewed(&request, ResponseBody::Acquire(grant), true).await;
    let guards = finished(acquiring).await.expect("the locks are granted");
    let slots: Vec<u32> = guards.guards().map(|guard| guard.slot().0).collect();
    assert_eq!(slots, [1, 4]);
}

#[tokio::test]
async fn a_request_contains_the_task_metadata_and_mode() {
    let mut setup = Setup::start().await;
    let task = TaskName::new("task-3").expect("a valid name");
    let parts = [Part::new(orders()).shared(), Part::new(stock())];
    let acquiring = setup.session.lock_all(parts).task(task).metadata("10.0.0.3:80");
    let acquiring = tokio::spawn(acquiring.acquire());
    let request = setup.stream.next_request().await;
    let sent = acquire(&request);
    assert_eq!((sent.task.as_str(), sent.metadata.as_str()), ("task-3", "10.0.0.3:80"));
    assert_eq!(sent.locks[0].mode, i32::from(v1::Mode::Shared));
    acquiring.abort();
}

#[tokio::test]
async fn a_request_that_would_deadlock_fails_with_the_deadlock() {
    let mut setup = Setup::start().await;
    let acquiring = tokio::spawn(setup.session.lock(orders()).acquire());
    let request = setup.stream.next_request().await;
    let step = |task: &str, lock: &str| v1::DeadlockStep {
        task: task.to_owned(),
        lock: lock.to_owned(),
        ..v1::DeadlockStep::default()
    };
    let error = v1::Error {
        name: "WOULD_DEADLOCK".to_owned(),
        deadlock: vec![step("a", "orders"), step("b", "stock")],
        ..v1::Error::default()
    };
    setup.stream.respond(&request, ResponseBody::Error(error)).await;
    match finished(acquiring).await {
        Err(AcquireError::WouldDeadlock { deadlock, .. }) => assert_eq!(deadlock.len(), 2),
        other => panic!("{other:?}"),
    }
}
