//! Stops nodes with SIGTERM and starts them again. Sessions and locks are still there, and no node reports an error.

use std::time::Duration;

use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, hold, holder};

use super::load::Load;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_and_locks_survive_a_restart_of_all_nodes() {
    let mut live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders").await;
    let waiter = client.open_session().await.unwrap();
    let waiting = tokio::spawn(waiter.lock(guard.lock().clone()).acquire());
    eventually("the session waits", async || {
        let view = client.get_lock(guard.lock()).await.unwrap();
        (view.queue.len() == 1).then_some(())
    })
    .await;

    for node in 0..3 {
        assert_eq!(live.cluster.terminate(node, WAIT_TIMEOUT), Some(0), "node {node}");
    }
    live.cluster.start_all().unwrap();
    live.ready().await;

    session.renew_now().await.unwrap();
    guard.check().unwrap();
    let view = client.get_lock(guard.lock()).await.unwrap();
    let (acquisition, token) = holder(&view).unwrap();
    assert_eq!((acquisition.session, acquisition.number), (session.id().0, guard.acquisition().number.0));
    assert_eq!(token, guard.token().get());
    assert_eq!(view.queue.len(), 1, "the waiter is still in the queue");
    let before = guard.token();
    guard.release().await.unwrap();
    let next = palisade_testkit::live::soon("the waiter is granted", waiting).await.unwrap().unwrap();
    assert!(next.token() > before);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_under_load_logs_no_error() {
    let mut live = Live::start(3).await;
    let load = Load::start(&live, 16, 1).await;

    for node in 0..3 {
        assert_eq!(live.cluster.terminate(node, WAIT_TIMEOUT), Some(0), "node {node}");
        let log = live.cluster.log(node);
        assert!(!log.contains(" ERROR "), "node {node}:\n{log}");
        live.cluster.start_node(node).unwrap();
        live.ready().await;
        load.wait_for_progress().await;
    }
    load.finish().await;
}
