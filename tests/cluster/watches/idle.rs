//! Tests watches of a lock that has no events.

use palisade_client::watch::{From, WatchUpdate};
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_testkit::live::{Live, hold, soon};

use super::{TTL, first_position, next_update, of_lock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b100_an_idle_watch_gets_progress_notifications() {
    let live = Live::start(3).await;
    let client = live.client(TTL);
    let session = client.open_session().await.unwrap();
    for node in 0..3 {
        let mut watch = live.client_of(node).watch(of_lock("idle"), From::Now);
        first_position(&mut watch).await;
        // Only another lock has events.
        let guard = hold(&session, "busy").await;
        // A token and the position of a watch are both a log index plus the token base, so they can be compared.
        let index = guard.token().get();
        guard.release().await.unwrap();
        let passed = async {
            loop {
                assert_eq!(next_update(&mut watch).await, WatchUpdate::Progress);
                if watch.position().unwrap().index > index {
                    return;
                }
            }
        };
        soon("the watch reports progress past the events of the other lock", passed).await;
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_majority_ends_its_watches() {
    let mut live = Live::start(3).await;
    let leader = live.leader().await;
    let mut service = LockServiceClient::new(live.channel(leader));
    let request = v1::WatchRequest { lock: "idle".to_owned(), ..v1::WatchRequest::default() };
    let mut watch = service.watch(request).await.unwrap().into_inner();
    for node in (0..3).filter(|node| *node != leader) {
        live.cluster.kill(node);
    }
    let ended = async {
        loop {
            match watch.message().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("the watch ended without an error"),
                Err(status) => return status,
            }
        }
    };
    let status = soon("the watch ends", ended).await;
    assert_eq!(palisade_proto::convert::error::error_of(&status).unwrap().name, "NO_QUORUM");
}
