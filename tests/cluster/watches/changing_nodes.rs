//! Checks that a watch gets each event exactly once: while it moves between nodes and the leader changes, on every node, and
//! after a snapshot.
//!
//! The name of a test can start with the number of a case in `tests/CASES.md`, for example `b98`.

use std::collections::{BTreeMap, BTreeSet};

use palisade_client::watch::{From, WatchUpdate};
use palisade_proto::v1::{self, lock_event::Kind};
use palisade_testkit::live::{Live, hold};

use super::{TTL, first_position, next_entry, next_update, of_lock, with_prefix};
use crate::cluster::faults::load::Load;

/// The watch moves to another node after this number of events.
const EVENTS_PER_NODE: usize = 10;

/// Returns the minimum number of events that the watch in the test `b98_…` must receive. `.ci/run --long` sets the variable.
fn events_min() -> usize {
    if std::env::var_os("PALISADE_FULL_SCALE").is_some() { 10_000 } else { 1_500 }
}

/// Checks the events of a watch.
#[derive(Default)]
struct EventChecker {
    /// The number of events so far.
    events: usize,
    last_index: u64,
    /// The token of the current holder, by lock.
    held: BTreeMap<String, u64>,
    /// The lock and the token of each grant so far.
    grants: BTreeSet<(String, u64)>,
}

impl EventChecker {
    fn check_entry(&mut self, entry: &v1::LockEntry) {
        assert!(entry.index > self.last_index, "index {} came after {}", entry.index, self.last_index);
        self.last_index = entry.index;
        for event in &entry.events {
            self.events += 1;
            self.check_event(entry.index, event);
        }
    }

    /// Checks that grants and ends of holds alternate for each lock. Otherwise, an event was lost or repeated.
    fn check_event(&mut self, index: u64, event: &v1::LockEvent) {
        let (lock, token) = (event.lock.clone(), event.token);
        match event.kind() {
            Kind::Granted => {
                // In the API, a log index includes the token base.
                assert_eq!(token, index, "the token must be the index of its log entry");
                assert_eq!(self.held.insert(lock.clone(), token), None, "{lock} is granted while it is held");
                assert!(self.grants.insert((lock, token)), "repeated event: {event:?}");
            }
            Kind::HoldEnded => assert_eq!(self.held.remove(&lock), Some(token), "{event:?}"),
            Kind::Queued | Kind::WaitEnded => {}
            Kind::DelayStarted | Kind::DelayEnded | Kind::Unspecified => {
                panic!("unexpected expiry: {event:?}")
            }
            Kind::MetadataSet | Kind::Broken | Kind::CapacitySet | Kind::FloorConfirmed => {
                panic!("unexpected event: {event:?}")
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b98_a_watch_that_changes_nodes_gets_each_event_once() {
    // The watch reconnects all the time, so it can fall far behind. The nodes must keep enough events for it to continue.
    let mut live = Live::start_busy(3, &["--watch-history", "1000000"]).await;
    let client = live.client(TTL);
    let mut watch = client.watch(with_prefix("load/"), From::Now);
    first_position(&mut watch).await;
    // In the background, clients acquire and release locks with the prefix `load/`.
    let load = Load::start(&live, 24, 2).await;
    let (mut checker, mut kills, mut since_move) = (EventChecker::default(), 0, 0);
    let events_min = events_min();
    while checker.events < events_min {
        // The leader is killed after one third of the events, and after two thirds.
        if kills < 2 && checker.events > (kills + 1) * events_min / 3 {
            kills += 1;
            let (leader, term) = live.leader_and_term().await;
            live.cluster.kill(leader);
            live.leader_after(term).await;
            live.cluster.start_node(leader).unwrap();
        }
        let seen = next_entry(&mut watch).await;
        checker.check_entry(&seen);
        since_move += seen.events.len();
        if since_move >= EVENTS_PER_NODE {
            since_move = 0;
            watch.move_on();
        }
    }
    assert_eq!(kills, 2);
    // Read on until the watch has delivered every grant that a client got, and the end of every hold.
    let acknowledged = load.granted();
    load.finish().await;
    while !acknowledged.iter().all(|grant| checker.grants.contains(grant)) || !checker.held.is_empty() {
        checker.check_entry(&next_entry(&mut watch).await);
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b106_acquiring_again_is_a_new_grant_on_every_node() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let mut watches = Vec::new();
    for node in 0..3 {
        let mut watch = live.client_of(node).watch(of_lock("again"), From::Now);
        first_position(&mut watch).await;
        watches.push(watch);
    }
    let session = client.open_session().await.unwrap();
    let mut tokens = Vec::new();
    for _ in 0..2 {
        // These locks have similar names, but the watch must not include them.
        for other in ["aga", "again/b"] {
            hold(&session, other).await.release().await.unwrap();
        }
        let guard = hold(&session, "again").await;
        tokens.push(guard.token().get());
        guard.release().await.unwrap();
    }
    for watch in &mut watches {
        let mut seen = Vec::new();
        for _ in 0..4 {
            let entry = next_entry(watch).await;
            let [event] = &entry.events[..] else { panic!("{entry:?}") };
            assert_eq!(event.lock, "again", "a watch of one lock must not get events of other locks");
            seen.push((event.kind(), event.token));
        }
        let expected = tokens.iter().flat_map(|token| [(Kind::Granted, *token), (Kind::HoldEnded, *token)]);
        assert_eq!(seen, expected.collect::<Vec<_>>());
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b95_no_event_is_missing_after_a_snapshot() {
    let live = Live::start(1).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "state/held").await;
    let mut watch = client.watch(with_prefix("state/"), From::Snapshot);
    let WatchUpdate::Snapshot { missing: None, locks } = next_update(&mut watch).await else {
        panic!("expected a snapshot")
    };
    let [lock] = &locks[..] else { panic!("{locks:?}") };
    assert_eq!(
        (lock.name.as_str(), palisade_testkit::live::holder(lock).unwrap().1),
        ("state/held", guard.token().get())
    );
    // Starting the watch at the log index that `list_locks` returns works in the same way.
    let list = client.list_locks("state/", 0, "").await.unwrap();
    let position = palisade_client::watch::Position { incarnation: None, index: list.index };
    let mut after = client.watch(with_prefix("state/"), From::After(position));
    guard.release().await.unwrap();
    for watch in [&mut watch, &mut after] {
        let entry = next_entry(watch).await;
        assert_eq!(entry.events[0].kind(), Kind::HoldEnded);
    }
    client.close().await;
}
