//! Kills the leader ten times under load. No acknowledged grant or release may be lost.

use palisade_testkit::live::{Live, WAIT_TIMEOUT};

use super::load::Load;

const KILLS: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_leaders_loses_nothing_acknowledged() {
    let mut live = Live::start_busy(3, &[]).await;
    let load = Load::start(&live, 6, 3).await;
    for _ in 0..KILLS {
        let (leader, term) = live.leader_and_term().await;
        live.cluster.kill(leader);
        let next = live.leader_after(term).await;
        assert_ne!(next, leader, "the killed node can't lead");
        load.wait_for_progress().await;
        load.check().await;
        live.cluster.start_node(leader).unwrap();
        live.node_ready(leader).await;
    }
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_gets_sigterm_transfers_its_leadership() {
    let mut live = Live::start(3).await;
    let load = Load::start(&live, 3, 1).await;
    let (leader, term) = live.leader_and_term().await;
    assert_eq!(live.cluster.terminate(leader, WAIT_TIMEOUT), Some(0));
    assert_ne!(live.leader_after(term).await, leader);
    load.wait_for_progress().await;
    load.check().await;
    load.finish().await;
}
