//! Tests that a dead waiter doesn't keep the lock from the next waiter.

use std::time::Duration;

use palisade_proto::v1;
use palisade_proto::v1::event::Event as Kind;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{
    Live, Received, WAIT, acquire, eventually, hold, holder, name, open_session, soon,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_whose_session_expired_is_skipped() {
    let live = Live::start(3).await;
    let node = live.leader().await;
    let client = live.client(Duration::from_secs(60));
    let first = client.open_session().await.unwrap();
    let guard = hold(&first, "orders").await;

    let dying = open_session(live.channel(node), Duration::from_secs(2), "dying").await;
    let mut raw = live.raw(node).await;
    raw.bind(&dying).await;
    let queued = raw.ask(dying.id, Op::Acquire(acquire(1, "orders", WAIT))).await;
    assert!(
        matches!(&queued.result, Some(ResponseBody::Queued(queued)) if queued.queue_position == 1),
        "{queued:?}"
    );
    let next = client.open_session().await.unwrap();
    let waiting = tokio::spawn(next.lock(name("orders")).acquire());
    eventually("both requests are in the queue", async || {
        let view = client.get_lock(&name("orders")).await.unwrap();
        (view.queue.len() == 2).then_some(())
    })
    .await;

    let ended = raw
        .find("the session expires", |seen| match seen {
            Received::Event(v1::Event { session, event: Some(Kind::SessionEnded(ended)), .. }) => {
                Some((*session, ended.ended()))
            }
            Received::Event(v1::Event { event: Some(Kind::Granted(grant)), .. }) => {
                panic!("the expired waiter got a grant: {grant:?}")
            }
            Received::Event(_) | Received::Response(_) | Received::Renewed(_) | Received::Leader(_) => None,
        })
        .await;
    assert_eq!(ended, (dying.id, v1::EndReason::Expired));
    let view = client.get_lock(&name("orders")).await.unwrap();
    assert_eq!(view.queue.len(), 1, "the expired waiter must leave the queue: {view:?}");

    guard.release().await.unwrap();
    let guard = soon("the next waiter gets the lock", waiting).await.unwrap().unwrap();
    let view = client.get_lock(&name("orders")).await.unwrap();
    assert_eq!(holder(&view).unwrap().0.session, next.id().0);
    guard.release().await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_to_a_killed_waiter_causes_no_lock_delay() {
    let live = Live::start(3).await;
    let node = live.leader().await;
    let client = live.client(Duration::from_secs(60));
    let first = client.open_session().await.unwrap();
    let guard = hold(&first, "orders").await;

    let dying = open_session(live.channel(node), Duration::from_secs(5), "dying").await;
    // The leader has one stream, that of `client`, before `raw` connects and after it is closed.
    let only_client_is_connected = async || {
        let metrics = live.http(node).get("/metrics").await?.body;
        metrics.contains("\npalisade_streams 1\n").then_some(())
    };
    eventually("the client is connected to the leader", only_client_is_connected).await;
    let mut raw = live.raw(node).await;
    raw.bind(&dying).await;
    let mut request = acquire(1, "orders", WAIT);
    // If this lock-delay applied, the next waiter wouldn't get the lock before the test times out.
    request.locks[0].lock_delay_ms = Some(60_000);
    let queued = raw.ask(dying.id, Op::Acquire(request)).await;
    assert!(matches!(&queued.result, Some(ResponseBody::Queued(_))), "{queued:?}");
    let next = client.open_session().await.unwrap();
    let waiting = tokio::spawn(next.lock(name("orders")).acquire());
    eventually("both requests are in the queue", async || {
        let view = client.get_lock(&name("orders")).await.unwrap();
        (view.queue.len() == 2).then_some(())
    })
    .await;

    // Closing the stream stands for killing the waiter. Its lease hasn't ended yet, so the cluster grants it the lock first.
    // The leader knows that it couldn't deliver this grant. So nobody can have used the lock, and the leader skips the
    // lock-delay when the session expires.
    drop(raw);
    eventually("the stream is closed", only_client_is_connected).await;
    guard.release().await.unwrap();
    soon("the next waiter gets the lock", waiting).await.unwrap().unwrap().release().await.unwrap();
    let history = client.history(&name("orders"), 0, 0).await.unwrap();
    let ended: Vec<_> = history.holds.iter().map(|hold| (hold.session, hold.ended())).collect();
    assert!(
        ended.contains(&(dying.id, v1::EndReason::Expired)),
        "the killed waiter must have had a grant: {ended:?}"
    );
    client.close().await;
}
