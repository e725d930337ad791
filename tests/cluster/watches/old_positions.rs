//! Starts watches at log positions that a node doesn't have.
//!
//! If the position is too old or from another incarnation, the watch starts with a snapshot. If it is ahead of the node, the
//! node catches up first or rejects the watch. Tokens and the indexes in log positions both include the token base, so the
//! tests compare them directly.

use palisade_client::watch::{From, Position, WatchUpdate};
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::resync::Reason;
use palisade_testkit::live::{Live, eventually, hold, holder};

use super::{TTL, first_position, next_entry, next_update, of_lock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_too_old_log_position_gets_a_snapshot() {
    let mut live = Live::prepare(1);
    live.cluster = live.cluster.with_arguments(&["--watch-history", "10"]);
    live.cluster.start_all().unwrap();
    live.init().await;
    let client = live.client(TTL);
    let mut watch = client.watch(of_lock("l"), From::Now);
    let old = first_position(&mut watch).await;
    let session = client.open_session().await.unwrap();
    for _ in 0..10 {
        hold(&session, "l").await.release().await.unwrap();
    }
    let guard = hold(&session, "l").await;
    // The node keeps only the last 10 of the 21 events, and the newest one is this grant.
    let mut oldest = client.watch(of_lock("l"), From::Oldest);
    assert!(first_position(&mut oldest).await.index > old.index);
    for _ in 0..9 {
        next_entry(&mut oldest).await;
    }
    assert_eq!(next_entry(&mut oldest).await.index, guard.token().get());
    let mut late = client.watch(of_lock("l"), From::After(old));
    let WatchUpdate::Snapshot { missing: Some(Reason::TooOld), locks } = next_update(&mut late).await else {
        panic!("expected a snapshot")
    };
    assert_eq!(holder(&locks[0]).unwrap().1, guard.token().get());
    let position = late.position().unwrap();
    assert!(position.index >= guard.token().get() && position.incarnation == old.incarnation);
    guard.release().await.unwrap();
    let released = next_entry(&mut late).await;
    assert!(released.index > position.index);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b73_a_log_position_of_another_incarnation_gets_a_snapshot() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let other = "a5".repeat(16).parse().unwrap();
    // The index is arbitrary, because indexes of different incarnations can't be compared.
    let position = Position { incarnation: Some(other), index: 1_000_000 };
    let mut watch = client.watch(of_lock("l"), From::After(position));
    let WatchUpdate::Snapshot { missing: Some(Reason::Incarnation), locks } = next_update(&mut watch).await
    else {
        panic!("expected a snapshot")
    };
    assert_eq!(locks.len(), 1, "the snapshot must list the watched lock, although it is free");
    assert!(watch.position().unwrap().incarnation.is_some_and(|current| current != other));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_behind_catches_up_or_rejects_the_watch() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let mut first_watch = client.watch(of_lock("l"), From::Now);
    first_position(&mut first_watch).await;
    let [behind, _] = live.followers().await;
    live.pause(behind).await;
    let guard = hold(&session, "l").await;
    let granted = next_entry(&mut first_watch).await;
    // The paused node hasn't applied this grant. When it continues, it must catch up before it serves a watch from there.
    let incarnation = first_watch.position().unwrap().incarnation;
    let mut watch = live
        .client_of(behind)
        .watch(of_lock("l"), From::After(Position { incarnation, index: granted.index }));
    live.cluster.wake(behind);
    guard.release().await.unwrap();
    let released = next_entry(&mut watch).await;
    assert!(released.index > granted.index, "log positions must increase");

    // Each node rejects a position that no node has reached.
    let ahead = Position { incarnation, index: released.index + 1_000_000 };
    for node in 0..3 {
        let after = palisade_proto::convert::watch::position(ahead.incarnation, ahead.index);
        let request =
            v1::WatchRequest { lock: "l".to_owned(), after: Some(after), ..v1::WatchRequest::default() };
        let mut service = LockServiceClient::new(live.channel(node));
        let status = eventually("the node responds", async || {
            let mut stream = service.watch(request.clone()).await.ok()?.into_inner();
            stream.message().await.err()
        })
        .await;
        let error = palisade_proto::convert::error::error_of(&status).unwrap();
        assert_eq!(error.name, "NODE_BEHIND", "{error:?}");
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_misses_nothing_while_its_node_restarts() {
    let mut live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let [node, _] = live.followers().await;
    let mut watch = live.client_of(node).watch(of_lock("l"), From::Now);
    first_position(&mut watch).await;
    live.cluster.kill(node);
    let guard = hold(&session, "l").await;
    let token = guard.token().get();
    guard.release().await.unwrap();
    live.cluster.start_node(node).unwrap();
    live.node_ready(node).await;
    // A watch from the first entry also works, because the node has applied its whole log again.
    let beginning = From::After(Position { incarnation: None, index: 0 });
    let mut all = live.client_of(node).watch(of_lock("l"), beginning);
    assert_eq!((first_position(&mut all).await.index, next_entry(&mut all).await.index), (0, token));
    let (granted, released) = (next_entry(&mut watch).await, next_entry(&mut watch).await);
    assert_eq!((granted.index, granted.events[0].token), (token, token));
    assert!(released.index > granted.index && released.events[0].token == token);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_crosses_an_epoch_unless_its_position_was_skipped() {
    let mut live = Live::start(1).await;
    let client = live.client(TTL);
    let mut watch = client.watch(of_lock("l"), From::Now);
    first_position(&mut watch).await;
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "l").await;
    let granted = next_entry(&mut watch).await;
    live.cluster.kill(0);
    live.cluster.start_node(0).unwrap();
    guard.release().await.unwrap();
    let released = next_entry(&mut watch).await;
    assert!(released.index > granted.index + 10_000, "the new leader has started no epoch");
    assert_eq!(released.events[0].token, granted.index);

    // Only a watcher that has seen entries which a rollback erased can have this position.
    let erased = Position { index: granted.index + 1_000, ..watch.position().unwrap() };
    let update = next_update(&mut client.watch(of_lock("l"), From::After(erased))).await;
    assert!(matches!(update, WatchUpdate::Snapshot { missing: Some(Reason::Gap), .. }), "{update:?}");
    client.close().await;
}
