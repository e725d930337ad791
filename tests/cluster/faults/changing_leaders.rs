//! Moves the leader again and again while a unary call waits for a lock. Each leader starts the timer of the wait anew.

use std::time::Duration;

use palisade_proto::v1;
use palisade_testkit::live::{Caller, Live, TRY, acquire, hold, open_session, soon};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_wait_ends_while_leaders_change() {
    let live = Live::start(3).await;
    let client = live.client(Duration::from_secs(60));
    let holder = client.open_session().await.unwrap();
    let _guard = hold(&holder, "orders").await;
    let session = open_session(live.channel(0), Duration::from_secs(60), "waiter").await;
    let request = v1::AcquireRequest { wait_ms: 2_000, ..acquire(1, "orders", TRY) };
    let move_leaders = async {
        for node in live.cluster.nodes().iter().cycle() {
            let _ = client.move_leader(&node.name).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    tokio::select! {
        ended = soon("the call ends", Caller::new(live.channel(0), &session).wait_for(request)) => assert!(ended.is_err()),
        () = move_leaders => unreachable!(),
    }
}
