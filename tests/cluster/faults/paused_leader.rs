//! Pauses the leader with SIGSTOP until another node leads, and then lets it continue.
//!
//! At first, the old leader may still believe that it leads. It must not acknowledge the keepalive that waited in its socket.
//! It also must not expire a session that it hasn't heard from, because that session was renewed at the new leader.

use std::time::{Duration, Instant};

use palisade_proto::v1::request::Op;
use palisade_testkit::live::{
    Live, Received, TRY, WAIT_TIMEOUT, acknowledges, acquire, error_name, hold, holder, open_session,
};

/// The TTL of the session that looks expired to the old leader. It must outlast a failover with slow timers.
const SHORT_TTL: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_leader_neither_renews_nor_expires() {
    let live = Live::start(3).await;
    let (leader, term) = live.leader_and_term().await;
    // The session `pinned` uses a raw gRPC stream without the client library, so its requests always go to the old leader.
    // The session of `client` moves to the new one.
    let pinned = open_session(live.channel(leader), Duration::from_secs(60), "pinned").await;
    let mut raw = live.raw(leader).await;
    raw.bind(&pinned).await;
    assert!(acknowledges(&raw.renew(1, &[pinned.id]).await, pinned.id));
    let client = live.client(SHORT_TTL);
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;

    live.pause(leader).await;
    let paused = Instant::now();
    // This keepalive and the next request wait in the socket until the node wakes up.
    raw.send_renew(2, &[pinned.id]).await;
    let late = raw.send_op(pinned.id, Op::Acquire(acquire(1, "late", TRY))).await;
    let next = live.leader_after(term).await;
    assert_ne!(next, leader);
    session.renew_now().await.unwrap();
    tokio::time::sleep_until((paused + SHORT_TTL * 2).into()).await;

    live.cluster.wake(leader);
    loop {
        match raw.next(WAIT_TIMEOUT).await.expect("the node responds again") {
            Received::Renewed(renewed) => assert!(!acknowledges(&renewed, pinned.id), "{renewed:?}"),
            Received::Response(response) if response.tag == late => {
                assert_ne!(error_name(&response), "", "{response:?}");
            }
            Received::Leader(leader) if !leader.is_self && !leader.client_address.is_empty() => break,
            Received::Leader(_) | Received::Response(_) | Received::Event(_) => {}
        }
    }

    // From now on, the node passes requests on to the leader.
    raw.bind(&pinned).await;
    assert!(acknowledges(&raw.renew(3, &[pinned.id]).await, pinned.id));
    session.renew_now().await.unwrap();
    let view = client.get_lock(guard.lock()).await.unwrap();
    assert_eq!(holder(&view).unwrap().1, guard.token().get());
    guard.check().unwrap();
    for node in 0..3 {
        let ended = format!("\"session\":{}", session.id().0);
        let log = live.cluster.log(node);
        assert!(!log.lines().any(|line| line.contains("session ended") && line.contains(&ended)), "{log}");
    }
    client.close().await;
}
