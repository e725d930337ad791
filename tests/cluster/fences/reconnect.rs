//! Tests floor watches that reconnect. If its node is killed, a watch continues at another node and misses nothing. If a node
//! can't resume from the requested log position, it sends a snapshot.

use std::collections::BTreeMap;

use palisade_client::LockGuard;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, resync::Reason, watch_floors_response::Event};
use palisade_testkit::live::{Live, hold, soon};

use super::{floor, prefix};

const TTL: std::time::Duration = std::time::Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_floor_watch_continues_at_another_node() {
    let mut live = Live::start(3).await;
    let client = live.client(TTL);
    let floor_watch = client.watch_floors(&prefix("move/"));
    let session = client.open_session().await.unwrap();
    let mut held: BTreeMap<String, LockGuard> = BTreeMap::new();
    let mut ended: BTreeMap<String, u64> = BTreeMap::new();
    // Kill each node in turn, so that the node of the watch is among them.
    for node in 0..3 {
        live.cluster.kill(node);
        // The floors change while the watch looks for another node. In the end, some locks are held and
        // others are free.
        for at in 0..12 {
            let lock = format!("move/{}", at % 4);
            if let Some(guard) = held.remove(&lock) {
                ended.insert(lock.clone(), guard.token().get());
                guard.release().await.unwrap();
            }
            if at % 3 != 0 {
                held.insert(lock.clone(), hold(&session, &lock).await);
            }
        }
        let last = hold(&session, "move/last").await;
        soon("the watch is up to date", floor_watch.reached(last.token().get())).await.unwrap();
        last.release().await.unwrap();
        for (lock, guard) in &held {
            assert_eq!(floor(&floor_watch, lock), Some(guard.token().get()), "{lock} is held");
        }
        for (lock, token) in &ended {
            assert!(floor(&floor_watch, lock) > Some(*token), "token {token} of {lock} was released");
        }
        live.cluster.start_node(node).unwrap();
        live.node_ready(node).await;
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_or_foreign_log_position_gets_a_snapshot() {
    let mut live = Live::prepare(1);
    live.cluster = live.cluster.with_arguments(&["--watch-history", "10"]);
    live.cluster.start_all().unwrap();
    live.init().await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    for _ in 0..10 {
        hold(&session, "l").await.release().await.unwrap();
    }
    let guard = hold(&session, "l").await;
    let other = v1::LogPosition { incarnation: "a5".repeat(16), index: 1_000_000 };
    // An empty incarnation stands for the current one.
    let old = v1::LogPosition { incarnation: String::new(), index: 1 };
    for (after, reason) in [(other, Reason::Incarnation), (old, Reason::TooOld)] {
        let asked = v1::WatchFloorsRequest { after: Some(after), ..v1::WatchFloorsRequest::default() };
        let mut service = LockServiceClient::new(live.channel(0));
        let mut stream = service.watch_floors(asked).await.unwrap().into_inner();
        let mut next = async || soon("the watch continues", stream.message()).await.unwrap().unwrap().event;
        let Some(Event::Resync(why)) = next().await else { panic!("expected a resync") };
        assert_eq!(why.reason(), reason);
        let Some(Event::Snapshot(part)) = next().await else { panic!("expected a snapshot") };
        let [slot] = &part.slots[..] else { panic!("{part:?}") };
        assert_eq!((slot.lock.as_str(), slot.held, part.last), ("l", guard.token().get(), true));
        let Some(Event::Progress(progress)) = next().await else {
            panic!("expected a progress notification")
        };
        assert!(progress.position.unwrap().index >= part.position.unwrap().index && !progress.disconnected);
    }
    client.close().await;
}
