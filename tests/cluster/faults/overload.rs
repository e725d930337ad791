//! Sends more requests than the cluster can handle. Queues stay within their limits, each request gets a result in the end,
//! and no session expires.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use palisade_client::{Client, Session, SessionState};
use palisade_testkit::live::{Live, hold, name, time_limit};
use tokio::task::JoinSet;

/// Number of clients that flood the cluster, distributed over the nodes.
const FLOOD_CLIENTS: usize = 9;
/// Number of tasks of each client.
const TASKS: usize = 1_000;
/// Number of locks that each task acquires and releases.
const CYCLES: usize = 3;
/// Number of sessions at each node that only send keepalives. They must survive the flood.
const IDLE_SESSIONS: usize = 20;
/// Their keepalives must get through the flood within this TTL, which depends on the speed of the machine.
const IDLE_TTL: Duration = Duration::from_secs(10);
/// The longest time for one request, and the TTL of the flooding clients. A request may be refused many times.
const FLOOD_TIMEOUT: Duration = Duration::from_secs(60);
/// At some point, at least this many bytes (about 200 commands) must wait for the log. Otherwise, the flood was too weak to
/// prove anything.
const PENDING_BYTES_MIN: u64 = 128 << 10;
/// The limit of a node for bytes that wait for the log.
const PENDING_BYTES_MAX: u64 = 64 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_expires_no_session_and_fills_no_queue() {
    let live = Live::start_busy(3, &[]).await;
    let client_at = |node: usize, ttl| {
        let mut settings = live.client_config();
        settings.endpoints.rotate_left(node);
        settings.follow_leader = false;
        settings.ttl = ttl;
        settings.request_timeout = time_limit(FLOOD_TIMEOUT);
        Client::new(settings).unwrap()
    };
    let clients: Vec<Client> = (0..3).map(|node| client_at(node, time_limit(IDLE_TTL))).collect();
    let mut idle: Vec<Session> = Vec::new();
    for client in &clients {
        for _ in 0..IDLE_SESSIONS {
            idle.push(client.open_session().await.unwrap());
        }
    }

    let ended = AtomicBool::new(false);
    let mut floods = JoinSet::new();
    // The thousands of tasks need their own runtime. Otherwise the renewals of the idle clients would queue behind them.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    for number in 0..FLOOD_CLIENTS {
        let _entered = runtime.enter();
        floods.spawn(flood(client_at(number % 3, time_limit(FLOOD_TIMEOUT)), number));
    }
    let watched = async {
        let mut pending_peak = 0;
        while !ended.load(Ordering::Relaxed) {
            for node in 0..3 {
                pending_peak =
                    pending_peak.max(metric(&live, node, "palisade_proposals_pending_bytes").await);
            }
            let lost = idle.iter().filter(|one| matches!(one.state(), SessionState::Lost(_))).count();
            assert_eq!(lost, 0, "idle sessions must not expire");
        }
        pending_peak
    };
    let flooded = async {
        while let Some(flood) = floods.join_next().await {
            flood.unwrap();
        }
        ended.store(true, Ordering::Relaxed);
    };
    let (pending_peak, ()) = tokio::join!(watched, flooded);
    runtime.shutdown_background();

    assert!(
        (PENDING_BYTES_MIN..PENDING_BYTES_MAX).contains(&pending_peak),
        "the peak was {pending_peak} pending bytes"
    );
    for node in 0..3 {
        assert_eq!(metric(&live, node, "palisade_session_expirations_total").await, 0);
    }
    let session = clients[0].open_session().await.unwrap();
    hold(&session, "afterwards").await.release().await.unwrap();
    for client in clients {
        client.close().await;
    }
}

/// Sends more requests than a stream accepts at the same time. Each one succeeds in the end.
async fn flood(client: Client, number: usize) {
    let session = client.open_session().await.unwrap();
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let (session, lock) = (session.clone(), name(&format!("flood/{number}/{task}")));
        tasks.spawn(async move {
            for _ in 0..CYCLES {
                session.lock(lock.clone()).acquire().await.unwrap().release().await.unwrap();
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap();
    }
    client.close().await;
}

async fn metric(live: &Live, node: usize, name: &str) -> u64 {
    let page = live.http(node).get("/metrics").await.expect("a response").body;
    let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    // A counter that is still 0 may have no line.
    line.map_or(0, |value| value.parse::<f64>().unwrap() as u64)
}
