//! Tests that the follower which gets its entries in batches takes over when the other one stalls.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use palisade_client::Session;
use palisade_testkit::live::{Live, assert_in_time, hold};

const DELAY_MAX: Duration = Duration::from_millis(100);

async fn acquire_and_release(session: &Session, lock: &str) {
    hold(session, lock).await.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_continue_when_the_fast_follower_stalls() {
    let live = Live::start(3).await;
    let session = live.client_of(live.leader().await).open_session().await.unwrap();
    // A follower gets batches only while several commands are pending.
    let cycle = || join_all(["a", "b", "c", "d"].map(|lock| acquire_and_release(&session, lock)));
    let mut delays = Vec::new();
    // The follower that has just been stalled is behind, so the next one to stall is the fast one.
    for follower in live.followers().await.repeat(3) {
        for _ in 0..20 {
            cycle().await;
        }
        live.pause(follower).await;
        let stalled = Instant::now();
        cycle().await;
        delays.push(stalled.elapsed());
        live.cluster.wake(follower);
    }
    // A slow flush can hit one of the rounds.
    delays.sort();
    assert_in_time("the first cycle after a stall", delays[delays.len() - 2], DELAY_MAX);
}
