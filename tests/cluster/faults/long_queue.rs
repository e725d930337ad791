//! Tests that 1,000 waiters at three nodes get a lock in the order of the queue, each once, although the leader is killed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use palisade_client::watch::{Filter, From, WatchUpdate};
use palisade_client::{Client, Session, Watch};
use palisade_core::ids::AcquisitionId;
use palisade_proto::v1;
use palisade_proto::v1::lock_event::Kind;
use palisade_testkit::live::{Live, WAIT_TIMEOUT, hold, name, soon};
use tokio::task::JoinSet;

const WAITERS: usize = 1_000;
/// The leader is killed after this number of grants.
const KILL_AFTER: usize = 300;
/// Long enough that no session expires during the test.
const TTL: Duration = Duration::from_secs(60);
/// Enough time for 1,000 releases, one after the other, on a slow disk.
const ALL_RELEASED: Duration = Duration::from_secs(120);

/// Returns a client that connects to this node first. It stays with its node, even if that isn't the leader.
fn client_at(live: &Live, node: usize) -> Client {
    let mut config = live.client_config();
    config.endpoints.rotate_left(node);
    (config.ttl, config.follow_leader) = (TTL, false);
    Client::new(config).unwrap()
}

/// Returns the events of the next log entry.
async fn next_events(watch: &mut Watch) -> Vec<v1::LockEvent> {
    loop {
        match soon("the watch continues", watch.next()).await.unwrap() {
            WatchUpdate::Entry(entry) => return entry.events,
            WatchUpdate::Progress => {}
            WatchUpdate::Snapshot { missing, .. } => panic!("events are missing: {missing:?}"),
        }
    }
}

/// Collects at least `count` events of one kind. Returns `((session, request number), token)` for each.
async fn collect(watch: &mut Watch, kind: Kind, count: usize) -> Vec<((u64, u64), u64)> {
    let mut found = Vec::new();
    while found.len() < count {
        let events = next_events(watch).await.into_iter().filter(|event| event.kind() == kind);
        found.extend(events.map(|event| ((event.session, event.number), event.token)));
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_keeps_its_order_when_the_leader_is_killed() {
    let mut live = Live::start_busy(3, &[]).await;
    let (leader, term) = live.leader_and_term().await;
    let clients: Vec<Client> = (0..3).map(|node| client_at(&live, node)).collect();
    let mut sessions: Vec<Session> = Vec::new();
    for client in &clients {
        sessions.push(client.open_session().await.unwrap());
    }
    let first = hold(&sessions[0], "long").await;
    let mut watch = clients[(leader + 1) % 3].watch(Filter::Lock(name("long")), From::Now);
    assert_eq!(soon("the watch starts", watch.next()).await.unwrap(), WatchUpdate::Progress);

    let held: Arc<Mutex<Vec<(AcquisitionId, u64)>>> = Arc::default();
    let mut waiting = JoinSet::new();
    for waiter in 0..WAITERS {
        let (request, held) = (sessions[waiter % 3].lock(name("long")), held.clone());
        waiting.spawn(async move {
            let guard = request.acquire().await.unwrap();
            held.lock().unwrap().push((guard.acquisition(), guard.token().get()));
            guard.release().await.unwrap();
        });
    }
    let queued: Vec<_> =
        collect(&mut watch, Kind::Queued, WAITERS).await.into_iter().map(|(id, _)| id).collect();
    first.release().await.unwrap();
    let mut granted = collect(&mut watch, Kind::Granted, KILL_AFTER).await;
    live.cluster.kill(leader);
    live.leader_after(term).await;
    granted.extend(collect(&mut watch, Kind::Granted, WAITERS - granted.len()).await);
    let all = async { while waiting.join_next().await.transpose().unwrap().is_some() {} };
    tokio::time::timeout(ALL_RELEASED, all).await.expect("all waiters release the lock in time");

    let order: Vec<_> = granted.iter().map(|(id, _)| *id).collect();
    assert_eq!(order, queued, "each waiter gets the lock once, in the order of the queue");
    assert!(granted.windows(2).all(|pair| pair[0].1 < pair[1].1), "each token is higher than the last one");
    // The holders must have the same acquisitions and tokens as the log.
    let mut held = std::mem::take(&mut *held.lock().unwrap());
    held.sort_by_key(|(_, token)| *token);
    let held: Vec<_> = held.iter().map(|(id, token)| ((id.session.0, id.number.0), *token)).collect();
    assert_eq!(held, granted);
    for client in clients {
        tokio::time::timeout(WAIT_TIMEOUT, client.close()).await.unwrap();
    }
}
