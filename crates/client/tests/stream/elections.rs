//! Tests the election API, with which an application chooses its own leader: the holder of a lock. "Leader" means that holder
//! here, not the Raft leader. The leader publishes (*proclaims*) a value as the metadata of its lock, and observers follow the
//! leaders with a watch. The client is real, and the test responds in place of the nodes.

use palisade_client::{HoldError, Leader, Leadership};
use palisade_core::reply::EndReason;
use palisade_proto::v1;
use palisade_proto::v1::lock_event::Kind;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_proto::v1::watch_response::Event;

use crate::fake::{Node, Setup, acquire, client, finished, orders, release, released, within_timeout};
use crate::service::Watcher;

/// Lets the client win the election, with token 40.
async fn win_election(setup: &mut Setup) -> Leadership {
    let election = setup.client.election(orders());
    let session = setup.session.clone();
    let campaign = tokio::spawn(async move { election.campaign(&session, "10.0.0.3:80").await });
    let request = setup.stream.next_request().await;
    assert_eq!(acquire(&request).metadata, "10.0.0.3:80");
    setup.stream.grant(&request, 40).await;
    finished(campaign).await.expect("the candidate is elected")
}

#[tokio::test]
async fn a_leader_proclaims_and_resigns() {
    let mut setup = Setup::start().await;
    let leadership = win_election(&mut setup).await;
    let proclaiming = tokio::spawn(async move { (leadership.proclaim("elsewhere").await, leadership) });
    let request = setup.stream.next_request().await;
    assert!(matches!(&request.op, Some(Op::SetMetadata(sent)) if sent.metadata == "elsewhere"));
    setup.stream.respond(&request, ResponseBody::SetMetadata(v1::SetMetadataResponse { revision: 1 })).await;
    let (outcome, leadership) = finished(proclaiming).await;
    assert_eq!(outcome, Ok(()));
    let resigning = tokio::spawn(leadership.resign());
    let request = setup.stream.next_request().await;
    assert_eq!(release(&request).token, 40);
    setup.stream.respond(&request, released()).await;
    assert!(finished(resigning).await.is_ok());
}

#[tokio::test]
async fn a_replaced_leader_cannot_proclaim_a_value() {
    let mut setup = Setup::start().await;
    let leadership = win_election(&mut setup).await;
    let proclaiming = tokio::spawn(async move { (leadership.proclaim("late").await, leadership) });
    let request = setup.stream.next_request().await;
    setup.stream.refuse(&request, "NOT_HELD").await;
    let (outcome, leadership) = finished(proclaiming).await;
    assert!(matches!(outcome, Err(HoldError::NotHeld { .. })), "{outcome:?}");
    assert!(leadership.check().is_err());
    // The response doesn't say how the hold ended.
    assert_eq!(
        within_timeout(leadership.lost()).await,
        palisade_client::LostReason::Ended(EndReason::Forgotten)
    );
}

/// Returns the state of the lock `orders` while this session holds it.
fn held_lock(session: u64, token: u64) -> v1::Lock {
    let holder = v1::Holder { session, number: 1, ..v1::Holder::default() };
    let mode = v1::Mode::Exclusive.into();
    let held = Some(v1::HeldSlot { token, mode, holders: vec![holder], ..v1::HeldSlot::default() });
    let slots = vec![v1::Slot { held, ..v1::Slot::default() }];
    v1::Lock { name: orders().as_str().to_owned(), slots, ..v1::Lock::default() }
}

const INCARNATION: &str = "0123456789abcdef0123456789abcdef";

fn snapshot(view: v1::Lock, index: u64) -> Event {
    let position = Some(v1::LogPosition { incarnation: INCARNATION.to_owned(), index });
    Event::Snapshot(v1::LockSnapshot { locks: vec![view], position, last: true })
}

fn entry(index: u64, events: Vec<v1::LockEvent>) -> Event {
    let entries = vec![v1::LockEntry { index, wall_us: 0, events }];
    Event::Entries(v1::LockEntries { incarnation: INCARNATION.to_owned(), entries })
}

fn event(kind: Kind, session: u64, token: u64) -> v1::LockEvent {
    v1::LockEvent {
        kind: kind.into(),
        lock: orders().as_str().to_owned(),
        session,
        number: 1,
        token,
        mode: v1::Mode::Exclusive.into(),
        ..v1::LockEvent::default()
    }
}

/// Waits for the next watch at either of the two nodes.
async fn next_watch(one: &mut Node, other: &mut Node) -> Watcher {
    let watcher = within_timeout(async {
        tokio::select! {
            watcher = one.watches.recv() => watcher,
            watcher = other.watches.recv() => watcher,
        }
    });
    watcher.await.expect("a watch")
}

/// The watch breaks twice while the leader changes from token 40 to 60, to nobody, and to 95. The observer must return each of
/// these once, although a snapshot repeats the leader with token 60.
#[tokio::test]
async fn an_observer_returns_each_leader_once_after_lost_watches() {
    let (mut one, mut other) = (Node::start().await, Node::start().await);
    let client = client(&[&one, &other], &std::sync::Arc::default());
    let mut observer = client.election(orders()).observe();
    let (sender, mut tokens) = tokio::sync::mpsc::channel(16);
    let observing = tokio::spawn(async move {
        loop {
            let leader = observer.next().await.expect("a node responds");
            // 0 means that there is no leader.
            sender.send(leader.map_or(0, |leader: Leader| leader.token.get())).await.expect("the test runs");
        }
    });

    let watcher = next_watch(&mut one, &mut other).await;
    assert_eq!((watcher.request.snapshot, watcher.request.after.is_none()), (true, true));
    watcher.send(snapshot(held_lock(3, 40), 50)).await;
    assert_eq!(within_timeout(tokens.recv()).await, Some(40));
    drop(watcher);

    // The watch continues at the other node from the same position.
    let watcher = next_watch(&mut one, &mut other).await;
    assert!(watcher.request.after.as_ref().is_some_and(|after| after.index == 50));
    watcher.send(entry(60, vec![event(Kind::HoldEnded, 3, 40), event(Kind::Granted, 4, 60)])).await;
    assert_eq!(within_timeout(tokens.recv()).await, Some(60));
    drop(watcher);

    // This node no longer has the events, so it sends a snapshot.
    let watcher = next_watch(&mut one, &mut other).await;
    let reason = v1::resync::Reason::TooOld.into();
    watcher.send(Event::Resync(v1::Resync { reason })).await;
    watcher.send(snapshot(held_lock(4, 60), 80)).await;
    watcher.send(entry(90, vec![event(Kind::HoldEnded, 4, 60)])).await;
    assert_eq!(
        within_timeout(tokens.recv()).await,
        Some(0),
        "the observer returns the same leader only once"
    );
    watcher.send(entry(95, vec![event(Kind::Granted, 5, 95)])).await;
    assert_eq!(within_timeout(tokens.recv()).await, Some(95));
    observing.abort();
}
