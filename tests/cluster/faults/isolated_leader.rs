//! Pauses both followers with SIGSTOP. The leader can't know whether they have elected another leader, so it must not
//! acknowledge any request or keepalive.

use std::time::{Duration, Instant};

use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::request::Op;
use palisade_server::Timing;
use palisade_testkit::live::{
    Caller, Live, Received, TRY, WAIT_TIMEOUT, acknowledges, acquire, assert_in_time, error_name, eventually,
    insist, open_session, soon, status_name,
};

/// A request must fail within this time: an election timeout, plus slack for a busy machine.
const FAILS_WITHIN: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_acknowledges_nothing() {
    let live = Live::start(3).await;
    let leader = live.leader().await;
    let followers = live.followers().await;
    let session = open_session(live.channel(leader), Duration::from_secs(60), "cut off").await;
    let mut raw = live.raw(leader).await;
    raw.bind(&session).await;
    assert!(acknowledges(&raw.renew(1, &[session.id]).await, session.id));

    for follower in followers {
        live.pause(follower).await;
    }
    let isolated_at = Instant::now();
    let tag = raw.send_op(session.id, Op::Acquire(acquire(1, "orders", TRY))).await;
    let mut number = 1;
    let mut failed_after = None;
    // Keep sending keepalives until well after the leader has noticed its isolation.
    let isolated = live.cluster.timing().election_timeout() + Duration::from_millis(2_400);
    while failed_after.is_none() || isolated_at.elapsed() < isolated {
        assert!(isolated_at.elapsed() < WAIT_TIMEOUT, "the request got no response");
        number += 1;
        raw.send_renew(number, &[session.id]).await;
        while let Some(received) = raw.next(Duration::from_millis(50)).await {
            match received {
                Received::Renewed(renewed) => assert!(!acknowledges(&renewed, session.id), "{renewed:?}"),
                Received::Response(response) if response.tag == tag => {
                    let name = error_name(&response);
                    assert!(["OUTCOME_UNKNOWN", "NO_QUORUM"].contains(&name), "{response:?}");
                    failed_after.get_or_insert(isolated_at.elapsed());
                }
                // The node has given up its leadership, so the client must repeat the request.
                Received::Leader(_) => {
                    failed_after.get_or_insert(isolated_at.elapsed());
                }
                Received::Response(_) | Received::Event(_) => {}
            }
        }
    }
    assert_in_time("the failure of the request", failed_after.unwrap(), FAILS_WITHIN);

    // New requests fail immediately, and load balancers see that the node is not ready.
    let began = Instant::now();
    let mut service = LockServiceClient::new(live.channel(leader));
    let request = v1::GetLockRequest { lock: "orders".into() };
    let refused = soon("the call fails", service.get_lock(request)).await;
    assert_eq!(refused.unwrap_err().code(), tonic::Code::Unavailable);
    assert_in_time("the failure of a new call", began.elapsed(), FAILS_WITHIN);
    assert_eq!(live.http(leader).get("/readyz").await.unwrap().status, 503);
    assert_eq!(live.http(leader).get("/livez").await.unwrap().status, 200);

    for follower in followers {
        live.cluster.wake(follower);
    }
    live.ready().await;
    let renewed = eventually("the session is renewed again", async || {
        let bound = Op::Bind(v1::BindRequest { key: session.key.clone() });
        // The leader may change once more.
        let mut again = live.raw(leader).await;
        let bound = again.ask(session.id, bound).await;
        if !error_name(&bound).is_empty() {
            return None;
        }
        let renewed = again.renew(1, &[session.id]).await;
        acknowledges(&renewed, session.id).then_some(renewed)
    })
    .await;
    assert_eq!(renewed.error, None);
    // The acquire request from the time of the isolation may or may not have been committed. In both cases, all repetitions of
    // it must return the same grant.
    let grant = async || Caller::new(live.channel(leader), &session).acquire(acquire(1, "orders", TRY)).await;
    let first = insist("the request is repeated", grant).await.unwrap();
    let again = insist("the request is repeated once more", grant).await.unwrap();
    assert_eq!(first, again);
}

/// Only a log entry ends a wait, and an isolated leader commits none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_wait_ends_at_an_isolated_leader() {
    // With slow timers, the node would wait almost as long for that entry as this test waits for the node.
    let live = Live::prepare_with_timing(3, Timing::default()).started().await;
    let (leader, followers) = (live.leader().await, live.followers().await);
    let holder = open_session(live.channel(leader), Duration::from_secs(60), "holder").await;
    Caller::new(live.channel(leader), &holder).acquire(acquire(1, "orders", TRY)).await.unwrap();
    let waiter = open_session(live.channel(leader), Duration::from_secs(60), "waiter").await;
    let request = v1::AcquireRequest { wait_ms: 4_000, ..acquire(1, "orders", TRY) };
    let mut caller = Caller::new(live.channel(leader), &waiter);
    let waiting = tokio::spawn(async move { caller.acquire(request).await });
    eventually("the request waits", async || live.status(leader).await.filter(|status| status.waiters == 1))
        .await;
    for follower in followers {
        live.pause(follower).await;
    }
    let error = soon("the call ends", waiting).await.unwrap().unwrap_err();
    assert_eq!(status_name(&error), "OUTCOME_UNKNOWN");
}
