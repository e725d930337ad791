//! Releases a lock after the lease has expired and another client has acquired the lock.

use std::time::Duration;

use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use palisade_testkit::live::{Live, WAIT, acquire, error_name, hold, holder, open_session, release};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_release_fails_and_names_the_new_holder() {
    let live = Live::start(3).await;
    let node = live.leader().await;
    let stale = open_session(live.channel(node), Duration::from_secs(2), "stale").await;
    let mut raw = live.raw(node).await;
    raw.bind(&stale).await;
    let grant = raw.granted(stale.id, acquire(1, "orders", WAIT)).await;

    // The stale session gets no keepalives, so it expires after 2 s. Then the next client gets the lock.
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    assert!(guard.token().get() > grant.parts[0].token);

    let response = raw.ask(stale.id, Op::Release(release(&grant))).await;
    assert_eq!(error_name(&response), "SESSION_EXPIRED", "{response:?}");
    let Some(ResponseBody::Error(error)) = response.result else { panic!("no error") };
    assert_eq!(error.superseded_by, guard.token().get());
    let named = error.holder.unwrap();
    assert_eq!(named.token, guard.token().get());
    assert_eq!(named.session, session.id().0);

    // A release also fails if a live session uses the token of another session.
    let other = open_session(live.channel(node), Duration::from_secs(60), "live").await;
    raw.bind(&other).await;
    let response = raw.ask(other.id, Op::Release(release(&grant))).await;
    assert_eq!(error_name(&response), "NOT_HELD", "{response:?}");

    let view = client.get_lock(guard.lock()).await.unwrap();
    assert_eq!(holder(&view).unwrap().1, guard.token().get(), "the lock is still held");
    guard.release().await.unwrap();
    client.close().await;
}
