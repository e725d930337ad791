//! Tests how fast a client that is connected to the leader continues with the next leader. The old one is paused with SIGSTOP
//! ("stopped"), killed, or shut down with SIGTERM.

use std::time::{Duration, Instant};

use palisade_client::Session;
use palisade_testkit::live::{Live, assert_in_time, eventually, hold, name, soon};
use rustix::process::Signal;

/// With this TTL, the client sends a keepalive only every 20 s, and it probes its connection after 10 s. Both come too late for
/// these tests, so the client must notice the stopped leader in another way.
const TTL: Duration = Duration::from_secs(60);
/// The time limit after the leader was stopped or killed. Normally, another node becomes the leader within 0.6 s, and the
/// client moves to it within 0.1 s.
const FAILOVER_MAX: Duration = Duration::from_secs(7);
/// The time limit while the leader shuts down. Normally, it transfers its leadership within 0.1 s.
const TRANSFER_MAX: Duration = Duration::from_secs(1);
const ROUNDS: usize = 3;

/// Acquires and releases a lock, and returns the time for both.
async fn time_to_acquire(session: &Session) -> Duration {
    let start = Instant::now();
    hold(session, "orders").await.release().await.unwrap();
    start.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_leaves_a_stopped_leader_before_its_lease_ends() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    for _ in 0..ROUNDS {
        let (leader, term) = live.leader_and_term().await;
        time_to_acquire(&session).await;
        live.pause(leader).await;
        let took = time_to_acquire(&session).await;
        assert_in_time("acquiring the lock", took, FAILOVER_MAX);
        assert_ne!(live.leader_after(term).await, leader);
        live.cluster.wake(leader);
        live.ready().await;
    }
    session.renew_now().await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_at_a_stopped_leader_gets_the_next_grant() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let (holder, waiter) =
        (client.open_session().await.unwrap(), live.client(TTL).open_session().await.unwrap());
    let guard = hold(&holder, "orders").await;
    let waiting = tokio::spawn(waiter.lock(name("orders")).acquire());
    eventually("the request is in the queue", async || {
        let lock = client.get_lock(&name("orders")).await.unwrap();
        (lock.queue.len() == 1).then_some(())
    })
    .await;
    live.pause(live.leader().await).await;
    guard.release().await.unwrap();
    let released = Instant::now();
    soon("the waiter gets the lock", waiting).await.unwrap().unwrap().release().await.unwrap();
    assert_in_time("the next grant", released.elapsed(), FAILOVER_MAX);
}

/// If a leader is only silent, the followers wait until Raft's leader lease has ended. If it was killed, they don't.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_before_its_raft_lease_ends() {
    let mut live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    for _ in 0..ROUNDS {
        let (leader, term) = live.leader_and_term().await;
        time_to_acquire(&session).await;
        live.cluster.kill(leader);
        let took = time_to_acquire(&session).await;
        assert_in_time("acquiring the lock", took, FAILOVER_MAX);
        let next = live.leader_after(term).await;
        // The followers notice that the leader's port is closed. So they don't wait for the election timeout.
        let reason = format!("the leader's process has ended; starting an election term={term}");
        eventually("the next leader logs the reason", async || {
            live.cluster.log(next).contains(&reason).then_some(())
        })
        .await;
        live.cluster.start_node(leader).unwrap();
        live.ready().await;
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_shuts_down_hands_over_within_1_s() {
    let mut live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    for _ in 0..ROUNDS {
        let (leader, term) = live.leader_and_term().await;
        time_to_acquire(&session).await;
        let logged = live.cluster.log(leader).len();
        live.cluster.signal(leader, Signal::TERM);
        let mut longest = Duration::ZERO;
        while live.cluster.ended(leader).is_none() {
            longest = longest.max(time_to_acquire(&session).await);
        }
        assert_in_time("acquiring the lock", longest, TRANSFER_MAX);
        let log = live.cluster.log(leader);
        assert!(log[logged..].contains("transferred the leadership"), "{log}");
        assert_ne!(live.leader_after(term).await, leader);
        live.cluster.start_node(leader).unwrap();
        live.ready().await;
    }
    client.close().await;
}
